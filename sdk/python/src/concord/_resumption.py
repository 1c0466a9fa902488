"""The order of work after a failover: first the renewals, and then one stream after another."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

_RENEWAL_WAIT_SECONDS = 8
_WAITING_PER_TURN = 16
"""For each such number of waiting streams, one more resumes at the same time."""


class Resumption:
    def __init__(self) -> None:
        self._renewals: set[asyncio.Future[None]] = set()
        self._waiting: dict[object, asyncio.Event] = {}
        self._resuming: set[object] = set()

    @contextmanager
    def renewal(self) -> Iterator[None]:
        """Mark a renewal as in progress."""
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._renewals.add(ended)
        try:
            yield
        finally:
            self._renewals.remove(ended)
            ended.cancel()

    async def await_turn(self, stream: object) -> None:
        """Return when the stream may send a request. The caller must call ``end_turn``, also after a cancellation."""
        if self._renewals:
            await asyncio.wait(self._renewals, timeout=_RENEWAL_WAIT_SECONDS)
        admitted = self._waiting[stream] = asyncio.Event()
        self._admit()
        await admitted.wait()

    def end_turn(self, stream: object) -> None:
        self._waiting.pop(stream, None)
        self._resuming.discard(stream)
        self._admit()

    def _admit(self) -> None:
        while self._waiting and len(self._resuming) < 1 + len(self._waiting) // _WAITING_PER_TURN:
            stream = next(iter(self._waiting))
            self._resuming.add(stream)
            self._waiting.pop(stream).set()
