"""Members without a store, whose responses a test controls."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import Literal, Self

from concord._time import now

REFUSAL = '{"code": "resource_exhausted", "reason": "RATE_LIMITED", "message": "too many", "outcome": "none"}'
NO_LEADER = '{"code": "unavailable", "reason": "NO_LEADER", "message": "no leader", "outcome": "none"}'
TIMEOUT = '{"code": "unavailable", "reason": "TIMEOUT", "message": "too slow", "outcome": "unknown"}'
DENIAL = '{"code": "permission_denied", "reason": "PERMISSION_DENIED", "message": "denied", "outcome": "none"}'

Fault = Literal["hangs", "no leader"]


@dataclass
class Received:
    """A request that can still wait for its response."""

    target: str
    token: str
    at: float
    writer: asyncio.StreamWriter
    is_open: bool = True

    def respond(self, status: int = 200, body: str = "{}", headers: str = "") -> None:
        self.is_open = False
        self.writer.write(f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\n{headers}Content-Length: {len(body)}\r\n\r\n{body}".encode())

    def start_stream(self) -> None:
        self.writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        self.send_event(1)

    def send_event(self, revision: int) -> None:
        self.writer.write(f'id: {revision}\ndata: {{"revision": {revision}, "events": []}}\n\n'.encode())


class FakeMember:
    def __init__(self) -> None:
        self.hangs = False
        """The test responds to each request itself, or never."""
        self.requests: list[Received] = []
        self.writers: list[asyncio.StreamWriter] = []
        self.faults: dict[int, Fault] = {}
        """The faults of single connections by their index, as behind a proxy."""

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *error: object) -> None:
        self.kill()

    def kill(self) -> None:
        self._server.close()
        for writer in self.writers:
            writer.transport.abort()

    async def restart(self) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", int(self.address.partition(":")[2]))

    def fail_connections(self, fault: Fault, future: int = 0) -> None:
        """Give a fault to the existing connections, and to a number of future ones."""
        self.faults = dict.fromkeys(range(len(self.writers) + future), fault)

    def received(self, path: str) -> list[Received]:
        return [request for request in self.requests if request.target.startswith(path)]

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        index = len(self.writers)
        self.writers.append(writer)
        request = None
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                await reader.readexactly(int(head.partition("Content-Length: ")[2].partition("\r")[0]))
                token = head.partition("Bearer ")[2].partition("\r")[0]
                request = Received(head.split()[1], token, now(), writer)
                self.requests.append(request)
                if self.hangs or self.faults.get(index) == "hangs":
                    continue
                if self.faults.get(index) == "no leader":
                    request.respond(503, NO_LEADER)
                elif "heartbeat" in request.target:
                    request.start_stream()
                else:
                    request.respond()
        if request:
            request.is_open = False
        writer.close()
