"""Members without a store, whose responses a test controls."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import Self

from concord._time import now

REFUSAL = '{"code": "resource_exhausted", "reason": "RATE_LIMITED", "message": "too many", "outcome": "none"}'


@dataclass
class Received:
    """A request that can still wait for its response."""

    target: str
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

    def received(self, path: str) -> list[Received]:
        return [request for request in self.requests if request.target.startswith(path)]

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        request = None
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                await reader.readexactly(int(head.partition("Content-Length: ")[2].partition("\r")[0]))
                request = Received(head.split()[1], now(), writer)
                self.requests.append(request)
                if self.hangs:
                    continue
                if "heartbeat" in request.target:
                    request.start_stream()
                else:
                    request.respond()
        if request:
            request.is_open = False
        writer.close()
