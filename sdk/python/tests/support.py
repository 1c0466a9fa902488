"""Shared parts of the tests, which run below sdk/with-member."""

import os
import select
import socket
import socketserver
import subprocess
import threading
import time
import unittest
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import concord

T = TypeVar("T")
ADDRESS, KEYS = os.environ["MEMBER_ADDR"], Path(os.environ["MEMBER_KEYS"])
LONG = 120
"""The limit of each wait, which is sufficient on a busy machine."""


def command(*args: str) -> str:
    return subprocess.run([os.environ["CONCORD"], *args, "--timeout=2m"], check=True, capture_output=True, text=True).stdout.strip()


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + LONG
    while not condition():
        assert time.monotonic() < deadline, "the condition has remained false"
        time.sleep(0.02)


def some(value: T | None) -> T:
    assert value is not None
    return value


class Relay(socketserver.ThreadingTCPServer):
    """Forwards connections to the member. It can discard or delay data, or close a connection instead of forwarding a response."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.silent = self.loses_responses = False
        self.delay = 0.0
        self.connections = 0
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *error: object) -> None:
        self.shutdown()
        self.server_close()

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        self.connections += 1
        with suppress(OSError), socket.create_connection(("127.0.0.1", int(ADDRESS.split(":")[1]))) as member:
            while True:
                source = select.select([request, member], [], [])[0][0]
                data = source.recv(1 << 16)
                if not data or (source is member and self.loses_responses):
                    return
                if source is request:
                    time.sleep(self.delay)
                if not self.silent:
                    (request if source is member else member).sendall(data)


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.client = self.enterContext(concord.Client(timeout=LONG))
        self.name = self._testMethodName.replace("_", "-")[:60]

    def relayed(self, *others: str, timeout: float = LONG) -> tuple[Relay, concord.Client]:
        """Return a client that has an open connection through a relay."""
        relay = self.enterContext(Relay())
        client = self.enterContext(concord.Client([relay.address, *others], profile="test", timeout=timeout))
        client.get(self.name)
        return relay, client
