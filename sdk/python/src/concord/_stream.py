"""Server-sent events that continue at another member."""

import asyncio
import json
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple

from ._attempts import Attempt
from ._call import Kind
from ._connection import Connection
from ._errors import AccessError, ClosedError, ConcordError, NoResponseError, from_json, is_temporary, unavailable
from ._settings import Endpoint
from ._time import now, time_limit
from ._transport import Transport
from ._wire import Request

_HEARTBEAT, _SILENCE_SECONDS = "1s", 3.0
_DOWNLOAD = {"digest": None, "after": None}
"""Requests the whole state. A position without a digest would hide a restore."""

Digest = Callable[[], str | None]
"""Returns the digest of the state that the events so far have built."""


class _Event(NamedTuple):
    reader: "_Reader"
    id: str | None
    data: Any


class _Reader:
    """Reads the events of one connection. A read that is cancelled or times out loses no data."""

    def __init__(self, attempt: Attempt) -> None:
        assert attempt.connection
        self.attempt = attempt
        self.connection: Connection = attempt.connection
        self._rest = bytearray()
        self._lines: deque[bytearray] = deque()
        self._fields: dict[str, str] = {}
        self._parts: list[Any] = []

    async def read(self, patience: float | None = None) -> _Event:
        """Return the next event. The parts of a large state are joined."""
        while True:
            try:
                fields = await self._read_fields(patience)
                data = json.loads(fields["data"]) if "data" in fields else None
            except ValueError as error:  # the stream must not continue behind the event
                raise unavailable(f"the stream contains a damaged event: {error}") from error
            if fields.get("event") == "failed":
                raise from_json(data)
            if data and data.get("more"):
                self._parts.append(data)
            elif data and self._parts:
                parts, self._parts = [*self._parts, data], []
                return _Event(self, fields["id"], {**parts[0], "events": [event for part in parts for event in part["events"]]})
            elif data or "id" in fields:
                return _Event(self, fields.get("id"), data)

    async def _read_fields(self, patience: float | None) -> dict[str, str]:
        while line := await self._read_line(patience):
            name, _, value = line.partition(":")
            self._fields[name] = self._fields.get(name, "") + value.removeprefix(" ")
        fields, self._fields = self._fields, {}
        return fields

    async def _read_line(self, patience: float | None) -> str:
        while not self._lines:
            part = await self.connection.read(patience)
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
        self._connecting: asyncio.Timeout | None = None
        self._digest_attempts: dict[Endpoint, Attempt] = {}
        """The last attempt with a digest at each member. If it was too slow, the next one there downloads the state."""
        self.interruption: tuple[float, ConcordError] | None = None
        """Since when and why the stream has no connection."""

    async def read(self, timeout: float | None = None) -> Any:
        """Return the data of the next event, or None if it has only a position. The stream remains usable after an error.

        ``timeout`` limits the attempts to connect. The default is that of the client.
        """
        event = await self._read_event(timeout or self._transport.timeout)
        self.position = event.id or self.position
        return event.data

    def close(self) -> None:
        self._closed = True
        if self._reader:
            self._reader.connection.close()
        if self._connecting and not self._connecting.expired():
            self._connecting.reschedule(0)

    def _check_open(self) -> None:
        self._transport.check_open()
        if self._closed:
            raise ClosedError("the stream is closed")

    async def _read_event(self, timeout: float) -> _Event:
        self._check_open()
        if reader := self._reader:
            try:
                return await reader.read(_SILENCE_SECONDS)
            except NoResponseError as error:
                self.interruption = (now(), unavailable(str(error)))
                return await self._reconnect(timeout, stalled=reader)
            except ConcordError as error:
                reader.connection.close()
                # Only the next request shows whether the access has ended, or just one login.
                cause = unavailable("the member has ended the stream, and no new login has succeeded yet")
                self._reader, self.interruption = None, (now(), cause if isinstance(error, AccessError) else error)
                self._check_open()
                if is_temporary(error):
                    self._transport.failover.record_failure(reader.connection.endpoint, error)
                elif not _is_curable(error):
                    raise
            await asyncio.sleep(0.05)
        return await self._reconnect(timeout)

    async def _reconnect(self, timeout: float, stalled: _Reader | None = None) -> _Event:
        """Return the first event of a new connection, or the next one of the stalled connection if that is faster."""
        self._check_open()
        kind = Kind.RESUMED_STREAM if self.interruption else Kind.STREAM
        old = (stalled.attempt, self._continue(stalled)) if stalled else None
        try:
            async with time_limit(None) as self._connecting:
                event = await self._transport.retry(self._open, timeout=timeout, kind=kind, stalled=old)
        except TimeoutError:
            raise ClosedError("the stream is closed") from None
        finally:
            self._reader = self._connecting = None
        if self._closed:
            event.reader.connection.close()
        self._check_open()
        self._reader, self.interruption = event.reader, None
        self._digest_attempts.clear()
        return event

    async def _continue(self, stalled: _Reader) -> _Event:
        try:
            return await stalled.read()
        except ConcordError as error:
            stalled.connection.close()
            self._check_open()
            if _is_curable(error):
                raise unavailable(str(error)) from error
            raise

    async def _open(self, attempt: Attempt) -> _Event:
        self._check_open()
        attempt.may_linger = False
        digest = self._digest() if self._digest and self.interruption else None
        query = {**self._request.query, "heartbeat": _HEARTBEAT, "after": self.position, "digest": digest}
        earlier = self._digest_attempts.pop(attempt.endpoint, None)  # if the download fails too, the digest was not the cause
        if earlier and earlier.is_sent:
            query |= _DOWNLOAD
        elif digest:
            self._digest_attempts[attempt.endpoint] = attempt
        try:
            return await self._connect(attempt, query)
        except ConcordError as error:
            has_digest = bool(query["digest"])
            is_slow = error.outcome_unknown and now() - attempt.started_at > attempt.patience / 2
            is_refused = not is_temporary(error) and not isinstance(error, AccessError | ClosedError)
            if not is_slow:
                self._digest_attempts.pop(attempt.endpoint, None)
            if not (has_digest and is_refused):
                raise
        return await self._connect(attempt, query | _DOWNLOAD)

    async def _connect(self, attempt: Attempt, query: dict[str, Any]) -> _Event:
        async with self._transport.exchange(attempt, replace(self._request, query=query)):
            return await _Reader(attempt).read()


def _is_curable(error: ConcordError) -> bool:
    """Report whether a login or a reset can help after this end of a stream."""
    return isinstance(error, AccessError) or error.reason == "COMPACTED"
