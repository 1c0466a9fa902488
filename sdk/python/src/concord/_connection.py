"""One HTTP connection to a member.

h11 implements the protocol. A complete HTTP client would hide whether a request was sent, remove dot segments from
the names of locks, and send credentials to the proxy in HTTP_PROXY.
"""

import asyncio
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Self, cast

import h11

from ._errors import NoResponseError, unavailable
from ._settings import Endpoint
from ._time import now, time_limit

_MAX_UNREAD_BYTES = 256 << 10


class Connection(asyncio.Protocol):
    """The methods raise UnavailableError if the connection fails, and NoResponseError after ``patience`` seconds without data."""

    _socket: asyncio.Transport

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self._http = h11.Connection(h11.CLIENT)
        self._readable = asyncio.Event()
        self._unread = 0
        self.closed = False
        self.received_at = now()
        self.worked_at = now()
        """The end of the handshake, or the last response that was not a failure of the member."""

    @classmethod
    async def open(
        cls, endpoint: Endpoint, tls: ssl.SSLContext | None, server_name: str, patience: float, has_socket: asyncio.Event
    ) -> Self:
        """Connect, and set ``has_socket`` between the handshakes of TCP and TLS."""
        connection = cls(endpoint)

        def get_protocol() -> Connection:
            has_socket.set()
            return connection

        name = (server_name or endpoint.host) if tls else None
        with connection._failures(sent=False):
            async with time_limit(patience):
                await asyncio.get_running_loop().create_connection(
                    get_protocol, endpoint.address or endpoint.host, endpoint.port, ssl=tls, server_hostname=name
                )
        connection.received_at = connection.worked_at = now()
        return connection

    async def request(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> h11.Response:
        """Send a request, and return the status and the headers of its response."""
        fields = [("Host", self.endpoint.authority), ("Content-Length", str(len(body))), *headers.items()]
        events = (h11.Request(method=method, target=target, headers=fields), h11.Data(body), h11.EndOfMessage())
        self._socket.write(b"".join(self._http.send(event) or b"" for event in events))
        while not isinstance(event := await self._next_event(None), h11.Response):
            pass  # an informational response
        return event

    async def read(self, patience: float | None = None) -> bytes:
        """Return the next part of the response body, or no bytes at its end."""
        event = await self._next_event(patience)
        return bytes(event.data) if isinstance(event, h11.Data) else b""

    async def read_all(self) -> bytes:
        parts = []
        while part := await self.read():
            parts.append(part)
        return b"".join(parts)

    def recycle(self) -> bool:
        """Prepare the connection for another request, if that is possible."""
        if self.closed or self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            return False
        self._http.start_next_cycle()
        self._socket.resume_reading()
        return True

    def close(self) -> None:
        if not self.closed:
            self.closed = True
            self._socket.abort()  # an orderly TLS shutdown would wait for a paused member

    async def _next_event(self, patience: float | None) -> object:
        with self._failures(sent=True):
            while (event := self._http.next_event()) is h11.NEED_DATA:
                self._unread = 0
                self._readable.clear()
                if not self.closed:
                    self._socket.resume_reading()
                async with time_limit(patience):
                    await self._readable.wait()
            return event

    @contextmanager
    def _failures(self, *, sent: bool) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            raise NoResponseError(outcome_unknown=sent) from None
        except h11.RemoteProtocolError as error:
            raise unavailable("the connection ended without a complete HTTP response", outcome_unknown=sent) from error
        except OSError as error:
            raise unavailable(str(error) or "the connection was closed", outcome_unknown=sent) from error

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.received_at = now()
        self._http.receive_data(data)
        self._readable.set()
        self._unread += len(data)
        if self._unread > _MAX_UNREAD_BYTES:
            self._socket.pause_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed = True
        self._http.receive_data(b"")
        self._readable.set()
