"""Leases, locks and elections."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from types import TracebackType
from typing import Any, Self

from ._keeper import Keeper, with_lease
from ._resource import Resource
from ._time import time_limit
from ._wire import Request


class AsyncOwned(Resource):
    """A lease, a lock or a job, which a background task renews.

    After a loss, ``async with`` cancels its block and raises LostError, in the same way as ``asyncio.timeout``.
    """

    def __init__(self, keeper: Keeper) -> None:
        self._keeper = keeper
        self._cancelled: asyncio.Task[Any] | None = None

    @property
    def held(self) -> bool:
        """Whether this process is still the owner. It becomes false a fifth of the TTL before the lease can expire."""
        return self._keeper.remaining > 0

    def check(self) -> None:
        """Raise LostError unless this process is still the owner."""
        if not self.held:
            raise self._keeper.lost_error()

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until ``held`` is false. Return False if ``timeout`` seconds pass first."""
        with suppress(TimeoutError):
            async with time_limit(timeout):
                await self._keeper.ended.wait()
        return not self.held

    async def release(self) -> None:
        """Give up the ownership. If no member is available, it ends after the TTL."""
        await self._keeper.release()

    async def close(self) -> None:
        """The same as ``release``."""
        await self.release()

    async def __aenter__(self) -> Self:
        self.check()
        task = asyncio.current_task()
        assert task is not None
        self._earlier_cancellations = task.cancelling()

        def cancel() -> None:
            self._cancelled = task
            task.cancel()

        self._keeper.on_loss = cancel
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._keeper.on_loss = None
        only_by_loss = self._cancelled is not None and self._cancelled.uncancel() <= self._earlier_cancellations
        await self._finish(error)
        if not self._keeper.released and (error is None or (only_by_loss and isinstance(error, asyncio.CancelledError))):
            raise self._keeper.lost_error() from error

    async def _finish(self, error: BaseException | None) -> None:
        await self.release()


class AsyncLease(AsyncOwned):
    """A lease. Its end deletes the keys that were written with ``lease=lease.id``."""

    @property
    def id(self) -> str:
        return self._keeper.id


class AsyncLock(AsyncOwned):
    """A lock that this process holds. A write with ``fence=lock`` happens only while the lock exists."""

    token: int
    """The fencing token for other systems. Each later holder has a higher one."""
    fence: str
    """The value of the HTTP header Concord-Fence."""

    def __init__(self, keeper: Keeper, body: Any) -> None:
        super().__init__(keeper)
        self.token, self.fence = body["token"], body["fence"]


class AsyncLeadership(AsyncLock):
    """The lock of an election's leader."""

    async def publish(self, value: str) -> None:
        """Replace the value that other clients read."""
        request = Request("PUT", self._keeper.renewal.path, {"value": value}, once=True)
        await self._keeper.transport.call(with_lease(request, self._keeper))


@dataclass(frozen=True)
class Leader:
    """The value that the leader of an election has published, and its fencing token."""

    value: str
    token: int


async def decode_leader(body: Any) -> Leader | None:
    return next((Leader(client.get("value", ""), client["token"]) for client in body["locks"] if client["held"]), None)
