"""The clock of the library, and waits with a time limit."""

import asyncio
import math
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

_CLOCK_BOOTTIME = 7
"""The number is the same on each Linux. Some builds of Python lack the name, such as conda-forge's 3.11.0."""


def now() -> float:
    """Read a monotonic clock. On Linux, it also runs while the machine is suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(_CLOCK_BOOTTIME)
    return time.monotonic()


@asynccontextmanager
async def time_limit(seconds: float | None) -> AsyncIterator[asyncio.Timeout]:
    """Like ``asyncio.timeout``, which before Python 3.11.3 raises CancelledError in a task that was ever cancelled."""
    task = asyncio.current_task()
    assert task is not None
    earlier_cancellations = task.cancelling()
    limit = asyncio.timeout(seconds)  # noqa: TID251
    try:
        async with limit:
            yield limit
    except asyncio.CancelledError as error:
        if limit.expired() and task.cancelling() <= earlier_cancellations:
            raise TimeoutError from error
        raise


async def sleep(seconds: float, unless: asyncio.Event) -> None:
    """Return after a time, or as soon as the event is set."""
    with suppress(TimeoutError):
        async with time_limit(None if seconds == math.inf else seconds):
            await unless.wait()
