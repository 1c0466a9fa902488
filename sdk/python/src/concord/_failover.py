"""What the calls of a client know together: which member responds, and where a copy of a request is open."""

import asyncio
import math
from collections.abc import Coroutine, Sequence
from typing import Any, TypeVar

from ._attempts import LINGER, Attempt
from ._budget import Budget
from ._errors import ConcordError
from ._failures import log
from ._members import Members
from ._pool import Pool
from ._resumption import Resumption
from ._settings import Endpoint, Settings
from ._time import now

T = TypeVar("T")

_MAX_LINGERING = 32
STALE_AFTER = 3
"""A new copy can replace one that has been silent for this multiple of the patience. Its connection may be dead."""
SLOW_AFTER = 2
"""For this multiple of the patience, other calls take a silent attempt for a slow one, and leave its member to it."""


class Failover:
    def __init__(self, settings: Settings) -> None:
        self.members = Members(settings)
        self.budget = Budget()
        self.pool = Pool(self.members, self.budget)
        self.resumption = Resumption()
        self.closed = False
        self.calls: set[asyncio.Event] = set()
        """The event that wakes each running call."""
        self._open: dict[Attempt, asyncio.Task[Any]] = {}
        self._lingering: dict[Attempt, asyncio.TimerHandle] = {}
        self._copies: dict[Endpoint, Attempt] = {}
        """The last copy that a timeout has caused at each member."""
        self._responded_at: dict[Endpoint, float] = {}
        self._moved_at = -math.inf

    def close(self) -> None:
        self.closed = True
        self.members.close()
        self.pool.close()
        for task in self._open.values():
            task.cancel()
        for woken in self.calls:
            woken.set()

    def start(self, attempt: Attempt, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        def forget(task: asyncio.Task[T]) -> None:
            del self._open[attempt]
            if timer := self._lingering.pop(attempt, None):
                timer.cancel()
            if not task.cancelled():
                task.exception()  # asyncio would log the error of an attempt that its call has left
            self.budget.wake()

        task = self._open[attempt] = asyncio.create_task(work)
        task.add_done_callback(forget)
        return task

    def settle(self, attempt: Attempt) -> None:
        attempt.is_settled = True
        self.budget.wake()

    def leave(self, attempt: Attempt) -> None:
        """Let an attempt finish without its call, so that its connection remains."""
        can_finish = attempt.may_linger and attempt.is_sent and attempt in self._open
        if can_finish and len(self._lingering) < _MAX_LINGERING:
            self._lingering[attempt] = asyncio.get_running_loop().call_later(LINGER, self.give_up, attempt)
        else:
            self.give_up(attempt)

    def give_up(self, attempt: Attempt) -> None:
        self.pool.give_up(attempt)
        if task := self._open.get(attempt):
            task.cancel()

    def plan_copy(
        self, endpoints: Sequence[Endpoint], patience: float, own: Sequence[Attempt], *, is_urgent: bool
    ) -> tuple[Endpoint, float]:
        """Return the member for the next copy, and the seconds for which the open copies delay it.

        ``own`` are the silent attempts of the call. An urgent call waits for no copy longer than its patience.
        """
        # All calls await the result of one copy, so that they need one token together.
        shared = max([0, *(copy.started_at + patience - now() for copy in self._copies.values() if not copy.is_settled)])

        def delay_at(endpoint: Endpoint) -> float:
            copy = self._copies.get(endpoint)
            if is_urgent or not copy or not self._is_unanswered(copy):
                return shared
            multiple = STALE_AFTER if copy in own else SLOW_AFTER  # a request that hangs everywhere must not take each token
            return max(shared, multiple * patience - copy.silence)

        def ignored_at(endpoint: Endpoint) -> float:
            copy = self._copies.get(endpoint)
            return copy.started_at if copy and not copy.status else -math.inf

        best = min(endpoints, key=lambda endpoint: (delay_at(endpoint), ignored_at(endpoint)))
        return best, delay_at(best)

    def record_copy(self, copy: Attempt) -> None:
        """Register a paid attempt before its start. It replaces a stale one."""
        last = self._copies.get(copy.endpoint)
        if last and self._is_unanswered(last):
            copy.needs_new_connection = True
            if last.silence >= STALE_AFTER * copy.patience:
                self.give_up(last)
        self._copies[copy.endpoint] = copy

    def may_follow(self, best: Endpoint, silent: Sequence[Attempt]) -> bool:
        """Report whether the best member has responded to another call while these attempts were silent."""
        at_best = [attempt.heard_at for attempt in silent if attempt.endpoint == best]
        if at_best:
            return self._moved_at > max(at_best)
        return self._responded_at.get(best, -math.inf) > min(attempt.heard_at for attempt in silent)

    def record_response(self, winner: Attempt, silent: Sequence[Attempt]) -> None:
        """Record the attempt that has ended a call. The client moves to it if the current member has let this call wait."""
        overtaken = [attempt for attempt in silent if attempt.started_at < winner.started_at and attempt.is_overdue]
        for attempt in overtaken:
            is_at_current = attempt.endpoint in self.members.ranked()[:1] and attempt.heard_at > self._moved_at
            if is_at_current:
                self._move(attempt, winner)
        for attempt in silent:
            attempt.is_replaced = attempt.endpoint == winner.endpoint
        self.members.failures[winner.endpoint] = 0
        self._responded_at[winner.endpoint] = now()

    def record_failure(self, endpoint: Endpoint, error: ConcordError) -> None:
        """Record a definite error of a member."""
        log.debug("request to %s failed: %s", endpoint, error)
        self.members.record_failure(endpoint)

    def _move(self, overtaken: Attempt, winner: Attempt) -> None:
        if winner.endpoint != overtaken.endpoint:
            log.debug("moving from %s to %s, which has responded first", overtaken.endpoint, winner.endpoint)
            self.members.record_failure(overtaken.endpoint)
            self.members.chosen = winner.endpoint
            self._moved_at = now()
        elif now() - winner.started_at < winner.patience:
            # The address works, so a load balancer or a firewall has lost the older connections.
            self.pool.distrust(winner.endpoint, before=winner.started_at)
            self._moved_at = now()

    def _is_unanswered(self, copy: Attempt) -> bool:
        return copy in self._open and not copy.status
