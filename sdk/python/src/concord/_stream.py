"""Server-sent events that continue at another member."""

import asyncio
import json
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ._connection import Connection
from ._errors import AccessError, ClosedError, ConcordError, from_json, is_temporary, unavailable
from ._settings import Endpoint
from ._transport import Transport, now
from ._wire import Request

_HEARTBEAT, _SILENCE_SECONDS = "1s", 3.0
_OPTIONAL = ("differences", "digest")
"""These parameters only save data. Members of 0.6.0 and earlier reject them."""
_DOWNLOAD = {"digest": None, "after": None}
"""Requests the whole state. A position without a digest would hide a restore."""

Digest = Callable[[], str | None]
"""Returns the digest of the state that the events so far have built."""


class _Reader:
    """Reads the events of one connection. A cancelled read loses no data."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._rest = bytearray()
        self._lines: deque[bytearray] = deque()
        self._fields: dict[str, str] = {}
        self._parts: list[Any] = []

    async def read(self) -> tuple[str | None, Any]:
        """Return the ID and the data of the next event. The parts of a large state are joined."""
        while True:
            try:
                fields = await self._read_fields()
                data = json.loads(fields["data"]) if "data" in fields else None
            except ValueError as error:  # the stream must not continue behind the event
                raise unavailable(f"the stream contains a damaged event: {error}") from error
            if fields.get("event") == "failed":
                raise from_json(data)
            if data and data.get("more"):
                self._parts.append(data)
            elif data and self._parts:
                parts, self._parts = [*self._parts, data], []
                return fields["id"], {**parts[0], "events": [event for part in parts for event in part["events"]]}
            elif data or "id" in fields:
                return fields.get("id"), data

    async def _read_fields(self) -> dict[str, str]:
        while line := await self._read_line():
            name, _, value = line.partition(":")
            self._fields[name] = self._fields.get(name, "") + value.removeprefix(" ")
        fields, self._fields = self._fields, {}
        return fields

    async def _read_line(self) -> str:
        while not self._lines:
            part = await self.connection.read(_SILENCE_SECONDS)
            if not part:
                raise unavailable("the member has ended the stream")
            self._rest += part
            if b"\n" in part:
                self._lines.extend(self._rest.split(b"\n"))
                self._rest = self._lines.pop()
        return self._lines.popleft().decode()


class Stream:
    def __init__(self, transport: Transport, request: Request, position: str | None = None, digest: Digest | None = None) -> None:
        self.position = position
        self._transport = transport
        self._request = request
        self._digest = digest
        self._reader: _Reader | None = None
        self._closed = False
        self._slow_digests: set[Endpoint] = set()
        """The members that have not compared the digest in time. The next attempt there downloads the state."""
        self.interruption: tuple[float, ConcordError] | None = None
        """Since when and why the stream has no connection."""

    async def read(self, timeout: float | None = None) -> Any:
        """Return the data of the next event, or None if it has only a position. The stream remains usable after an error.

        ``timeout`` limits the attempts to connect. The default is that of the client.
        """
        position, data = await self._read_event(timeout or self._transport.timeout)
        self.position = position or self.position
        return data

    def close(self) -> None:
        self._closed = True
        if self._reader:
            self._reader.connection.close()

    def _check_open(self) -> None:
        self._transport.check_open()
        if self._closed:
            raise ClosedError("the stream is closed")

    async def _read_event(self, timeout: float) -> tuple[str | None, Any]:
        self._check_open()
        if reader := self._reader:
            try:
                return await reader.read()
            except ConcordError as error:
                reader.connection.close()
                # Only the next request shows whether the access has ended, or just one login.
                cause = unavailable("the member has ended the stream, and no new login has succeeded yet")
                self._reader, self.interruption = None, (now(), cause if isinstance(error, AccessError) else error)
                self._check_open()
                if is_temporary(error):
                    self._transport.record_failure(reader.connection.endpoint, error)
                elif not (isinstance(error, AccessError) or error.reason == "COMPACTED"):  # a login or a reset can help
                    raise
            await asyncio.sleep(0.05)
        return await self._transport.retry(self._open, timeout=timeout)

    async def _open(self, endpoint: Endpoint, patience: float) -> tuple[str | None, Any]:
        self._check_open()
        digest = self._digest() if self._digest and self.interruption else None
        query = {**self._request.query, "heartbeat": _HEARTBEAT, "after": self.position, "digest": digest}
        if endpoint in self._slow_digests:
            self._slow_digests.remove(endpoint)  # if the download fails too, the digest was not the cause
            query |= _DOWNLOAD
        started = now()
        try:
            return await self._connect(endpoint, query, patience)
        except ConcordError as error:
            has_digest = bool(query["digest"])
            is_slow = error.outcome_unknown and now() - started > patience / 2
            is_refused = not is_temporary(error) and not isinstance(error, AccessError | ClosedError)
            if has_digest and is_slow:
                self._slow_digests.add(endpoint)
            if error.code == "invalid_argument" and any(query.get(name) for name in _OPTIONAL):
                query |= dict.fromkeys(_OPTIONAL) | _DOWNLOAD
            elif has_digest and is_refused:
                query |= _DOWNLOAD
            else:
                raise
        return await self._connect(endpoint, query, patience)

    async def _connect(self, endpoint: Endpoint, query: dict[str, Any], patience: float) -> tuple[str | None, Any]:
        request = replace(self._request, query=query)
        async with self._transport.exchange(endpoint, request, patience) as (connection, _):
            reader = _Reader(connection)
            first = await reader.read()
            self._check_open()
        self._reader, self.interruption = reader, None
        self._slow_digests.clear()
        return first
