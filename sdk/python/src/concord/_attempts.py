"""Keeps a slow attempt of a renewal open. If the whole cluster is slow, no later attempt would end earlier."""

import asyncio
from collections.abc import Coroutine
from typing import Any, Generic, TypeVar

from ._errors import LostError, unavailable

T = TypeVar("T")


class OpenAttempts(Generic[T]):
    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[T]] = set()

    def __len__(self) -> int:
        return len(self._tasks)

    async def add(self, attempt: Coroutine[Any, Any, T], patience: float) -> T:
        """Start an attempt, and return the first result of any attempt. An older one can raise only LostError."""
        newest = asyncio.create_task(attempt)
        self._tasks.add(newest)
        try:
            async with asyncio.timeout(patience):
                while True:
                    done, _ = await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
                    task = done.pop()
                    self._tasks.remove(task)
                    if task is newest or isinstance(task.exception(), LostError | None):
                        return task.result()
        except TimeoutError:
            raise unavailable("no response", outcome_unknown=True) from None

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
