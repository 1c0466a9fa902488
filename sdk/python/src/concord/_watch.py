"""The changes of keys."""

import asyncio
from dataclasses import dataclass
from typing import Self

from ._errors import ClosedError, ConcordError, PositionLostError, UnavailableError
from ._failures import Failures
from ._keys import Entry, entry_fields
from ._resource import Resource, close_after
from ._stream import Stream
from ._time import time_limit


@dataclass(frozen=True)
class Change(Entry):
    """A key after a change. A deleted key has an empty value."""

    deleted: bool


@dataclass(frozen=True)
class Batch:
    """All changes of one revision."""

    changes: list[Change]
    revision: int
    reset: bool
    """The batch contains the complete state, which replaces all earlier keys. This happens only with ``initial``."""
    position: str
    """A new watch continues after this batch if it receives the position as ``after``."""


class AsyncWatch(Resource):
    """An iterator over batches of changes, for one reader. It waits while the cluster is unavailable, and ends when it is closed."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._pending: asyncio.Task[Batch | None] | None = None
        self._reading = asyncio.Lock()
        self._batch: Batch | None = None
        self._failures = Failures("a watch waits for the cluster", "a watch continues")
        close_after(self, stream.close)

    async def _start(self) -> Self:
        self._pending = _start_read(self._stream)
        await self._pending
        return self

    async def next(self, timeout: float | None = None) -> Batch:
        """Return the next batch. After ``timeout`` seconds, raise TimeoutError; the watch remains usable."""
        while not (batch := self._take()):
            await self._receive(timeout)
        return batch

    def _take(self) -> Batch | None:
        """Remove the received batch. The reader's own thread does this, so that an interrupted wait loses no batch."""
        batch, self._batch = self._batch, None
        return batch

    async def _receive(self, timeout: float | None) -> None:
        async with time_limit(timeout), self._reading:
            while not self._batch:
                # The read outlives a timeout. Otherwise, a caller with short timeouts would never
                # notice a paused member.
                read = self._pending = self._pending or _start_read(self._stream)
                if not read.done():
                    await asyncio.wait([read])
                self._pending = None
                try:
                    self._batch = read.result()
                    self._failures.end()
                except UnavailableError as error:
                    self._failures.record(error)

    async def close(self) -> None:
        """End the watch."""
        self._stream.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Batch:
        try:
            return await self.next()
        except ClosedError:
            raise StopAsyncIteration from None


def _start_read(stream: Stream) -> asyncio.Task[Batch | None]:
    task = asyncio.create_task(_read(stream))
    task.add_done_callback(lambda task: task.cancelled() or task.exception())  # the error of a closed watch needs no log entry
    return task


async def _read(stream: Stream) -> Batch | None:
    try:
        data = await stream.read()
    except ConcordError as error:
        if error.reason in ("COMPACTED", "FUTURE_REVISION", "OTHER_CLUSTER"):
            raise PositionLostError(str(error), code=error.code, reason=error.reason) from None
        raise
    if data is None:
        return None
    changes = [Change(**entry_fields(event), deleted=event["type"] == "delete") for event in data["events"]]
    return Batch(changes, data["revision"], data.get("reset", False), stream.position or "")
