"""Limits the work that timeouts cause, so that a slower cluster gets no more work."""

import asyncio

from ._redials import Redials
from ._time import now, sleep

PROMPT_SECONDS = 1.0
"""A response within this time shows that its member is not overloaded."""
_CAPACITY = 6
_RESERVE = 3
"""Only renewals can take these last tokens."""
_REFILL_SECONDS = 5.0
_TOKENS_PER_RESPONSE = 0.1


class Budget:
    """The tokens of one client. Each piece of work that a timeout causes costs one."""

    def __init__(self) -> None:
        self._tokens: float = _CAPACITY
        self._counted_at = now()
        self.redials = Redials()
        self._waiting: set[asyncio.Event] = set()

    def delay(self, *, is_renewal: bool) -> float:
        """Return the seconds until a token is available at the latest, or 0."""
        self._add(0)
        needed = 1 if is_renewal else 1 + _RESERVE
        return max(0, needed - self._tokens) * _REFILL_SECONDS

    def take(self, *, is_renewal: bool) -> bool:
        if self.delay(is_renewal=is_renewal) > 0:
            return False
        self._tokens -= 1
        return True

    async def spend(self) -> None:
        """Wait for a token outside the reserve, and take it."""
        while not self.take(is_renewal=False):
            await self.wait(self.delay(is_renewal=False), asyncio.Event())

    def record_prompt_response(self) -> None:
        self._add(_TOKENS_PER_RESPONSE)

    def record_progress(self) -> None:
        if self.redials.is_overloaded:
            self.wake()
        self.redials.record_progress()

    async def wait(self, seconds: float, woken: asyncio.Event) -> None:
        """Return after a time, or when ``woken`` is set. ``wake`` sets it too."""
        self._waiting.add(woken)
        try:
            await sleep(seconds, unless=woken)
        finally:
            self._waiting.discard(woken)

    def wake(self) -> None:
        """Let the waiting work ask again. It may find a token, or no longer need one."""
        for woken in self._waiting:
            woken.set()

    def _add(self, tokens: float) -> None:
        counted_at = now()
        refill = (counted_at - self._counted_at) / _REFILL_SECONDS
        self._tokens = min(_CAPACITY, self._tokens + refill + tokens)
        self._counted_at = counted_at
