"""Decides when and where a call sends its attempts.

A timeout ends no attempt. It lets the call send a copy, which costs a token of the budget, and the first response
counts. An attempt after a definite error is free.
"""

import asyncio
import math
import random
from collections.abc import Callable, Coroutine
from enum import Enum, auto
from http import HTTPStatus
from typing import Any, Generic, TypeVar

from ._attempts import Attempt
from ._errors import ConcordError, NoResponseError
from ._failover import SLOW_AFTER, STALE_AFTER, Failover
from ._settings import Endpoint
from ._time import now, sleep

T = TypeVar("T")


class Kind(Enum):
    PLAIN = auto()
    RENEWAL = auto()
    STREAM = auto()
    """A new stream, or a wait for a lock or job. Each attempt but the first needs a turn."""
    RESUMED_STREAM = auto()


class Call(Generic[T]):
    def __init__(
        self, failover: Failover, run: Callable[[Attempt], Coroutine[Any, Any, T]], kind: Kind, timeout: float, patience: float
    ) -> None:
        self.failures: dict[Endpoint, ConcordError] = {}
        self.silent: list[Attempt] = []
        """The attempts without a response or a definite error, also those that were given up."""
        self._failover = failover
        self._run = run
        self._kind = kind
        self._timeout, self._patience = timeout, patience
        self._deadline = now() + timeout
        self._open: dict[Attempt, asyncio.Task[T]] = {}
        self._woken = asyncio.Event()
        self._turn: asyncio.Task[None] | None = None
        self._turn_attempt: Attempt | None = None
        """The first attempt in the turn. Further ones do not extend the turn."""
        self._tries = 0
        self._is_free = True
        """The next attempt is the first, or follows a definite error."""
        self._awaited: set[Endpoint] = set()
        """The members whose last attempt is silent."""
        self._refused: set[Endpoint] = set()
        """The members with a definite error in this round. The failures of other calls must not keep this call from a member."""
        self._down: set[Endpoint] = set()
        """The members to which this call could not connect."""
        self._next_round_at = math.inf
        self._retry_at: dict[Endpoint, float] = {}
        failover.calls.add(self._woken)

    @property
    def has_timed_out(self) -> bool:
        """Whether a silent member has used up the time, and not a series of definite errors."""
        return any(attempt.is_overdue or not self.failures for attempt in self.silent)

    def adopt(self, attempt: Attempt, work: Coroutine[Any, Any, T]) -> None:
        """Continue an open attempt as the first one."""
        self._is_free = False
        self._add(attempt, work)

    async def next_ended(self) -> Attempt | None:
        """Send attempts until one has ended. Return None after the timeout, or if the client is closed."""
        while not self._failover.closed:
            self._woken.clear()
            if ended := next((attempt for attempt, task in self._open.items() if task.done()), None):
                return ended
            if self._turn_left() <= 0:
                self._end_turn()
            left = self._deadline - now()
            if left <= 0:
                receiving = self._patience_left([attempt for attempt in self._open if attempt.status])
                if receiving <= 0:
                    break
                await sleep(receiving, unless=self._woken)
            elif (patience := self._patience_left(list(self._open))) > 0:
                await sleep(min(left, patience, self._turn_left()), unless=self._woken)
            elif not self._has_turn():
                await sleep(left, unless=self._woken)
            else:
                await self._send_or_wait()
        return None

    def result(self, ended: Attempt) -> T:
        task = self._open.pop(ended)
        self._failover.settle(ended)
        if task.cancelled():  # a newer copy has replaced it
            raise NoResponseError(outcome_unknown=ended.is_sent)
        return task.result()

    def record_response(self, attempt: Attempt) -> None:
        """Record the attempt whose result ends the call."""
        self.silent.remove(attempt)
        self._failover.record_response(attempt, self.silent)

    def repeat(self, attempt: Attempt) -> None:
        """Permit another attempt for free."""
        self.silent.remove(attempt)
        self._awaited.discard(attempt.endpoint)
        self._is_free = True

    def record_failure(self, attempt: Attempt, error: ConcordError) -> None:
        self.failures[attempt.endpoint] = error
        self._end_turn()
        if isinstance(error, NoResponseError):
            return
        if not attempt.is_sent and not attempt.status:
            self._down.add(attempt.endpoint)
        self.repeat(attempt)
        self._refused.add(attempt.endpoint)
        self._retry_at[attempt.endpoint] = attempt.retry_at
        if attempt.status != HTTPStatus.TOO_MANY_REQUESTS:  # such a member works, and enforces a limit
            self._failover.record_failure(attempt.endpoint, error)

    def end(self, *, is_cancelled: bool) -> None:
        self._failover.calls.discard(self._woken)
        self._end_turn()
        for attempt in self._open:
            self._failover.settle(attempt)
            if is_cancelled:
                self._failover.give_up(attempt)
            else:
                self._failover.leave(attempt)

    def _patience_left(self, attempts: list[Attempt]) -> float:
        return max((attempt.patience - attempt.silence for attempt in attempts), default=0)

    def _has_turn(self) -> bool:
        needs_turn = self._kind is Kind.RESUMED_STREAM or (self._kind is Kind.STREAM and self._tries > 0)
        if not needs_turn:
            return True
        if not self._turn:
            self._turn = asyncio.create_task(self._failover.resumption.await_turn(self))
            self._turn.add_done_callback(lambda _: self._woken.set())
        return self._turn.done()

    def _turn_left(self) -> float:
        attempt = self._turn_attempt
        if not attempt:
            return math.inf
        multiple = 1 if attempt.is_paid else SLOW_AFTER  # ``plan_copy`` already keeps other copies from a slow member
        return multiple * attempt.patience - attempt.silence

    def _end_turn(self) -> None:
        if self._turn:
            self._turn.cancel()
            self._turn = self._turn_attempt = None
            self._failover.resumption.end_turn(self)

    async def _send_or_wait(self) -> None:
        members = self._failover.members
        if self.silent:
            members.refresh()  # the cluster may have other addresses now
        endpoints = await members.best_first(self._deadline - now())
        is_outdated = self._woken.is_set() or now() >= self._deadline
        if not is_outdated and (delay := self._send(endpoints)) > 0:
            if not self._turn_attempt:
                self._end_turn()
            await self._failover.budget.wait(min(delay, self._deadline - now(), self._turn_left()), self._woken)

    def _send(self, endpoints: list[Endpoint]) -> float:
        """Start an attempt and return 0, or return the seconds after which that may be possible."""
        if not self._is_free or now() >= self._next_round_at:
            self._refused.clear()
            self._next_round_at = math.inf
        usable = [endpoint for endpoint in endpoints if self._is_usable(endpoint)]
        timed_out = [endpoint for endpoint in usable if self._failover.pool.has_timed_out(endpoint)]
        redial_delay = self._failover.budget.redials.turn_delay() if timed_out else math.inf
        if redial_delay == 0:
            return self._send_redial(timed_out, endpoints)
        return min(self._send_among(usable, endpoints), redial_delay)

    def _send_redial(self, candidates: list[Endpoint], endpoints: list[Endpoint]) -> float:
        """The turn of an overload costs no token, because copies can take each one."""
        redial = self._attempt(self._failover.budget.redials.take_turn(candidates), endpoints)
        redial.is_redial = redial.is_paid = redial.needs_new_connection = True
        return self._start(redial)

    def _send_among(self, usable: list[Endpoint], endpoints: list[Endpoint]) -> float:
        untried = [endpoint for endpoint in usable if endpoint not in self._awaited]
        if self._is_free and untried:
            self._is_free = False
            return self._start(self._attempt(untried[0], endpoints))
        if self._is_free or not usable:
            self._plan_round()
        if not self.silent or not usable:
            return self._next_round_at - now()
        if usable[0] == endpoints[0] and self._failover.may_follow(usable[0], self.silent):
            return self._start(self._attempt(usable[0], endpoints))
        # While the other members refuse, as in an election, one of them will probably be first.
        is_stale = all(attempt.silence >= STALE_AFTER * attempt.patience for attempt in self.silent)
        awaits_election = self._is_free and not is_stale
        if awaits_election and not self._is_urgent(endpoints):
            return self._next_round_at - now()
        return min(self._send_copy(untried or usable, endpoints), self._next_round_at - now())

    def _send_copy(self, candidates: list[Endpoint], endpoints: list[Endpoint]) -> float:
        budget, is_renewal = self._failover.budget, self._kind is Kind.RENEWAL
        is_urgent = self._is_urgent(endpoints)
        endpoint, delay = self._failover.plan_copy(candidates, self._patience_among(endpoints), self.silent, is_urgent=is_urgent)
        if delay > 0 or not budget.take(is_renewal=is_renewal):
            return max(delay, budget.delay(is_renewal=is_renewal))
        copy = self._attempt(endpoint, endpoints)
        copy.is_paid = True
        copy.needs_new_connection = any(attempt.endpoint == endpoint for attempt in self.silent)
        self._failover.record_copy(copy)
        return self._start(copy)

    def _is_urgent(self, endpoints: list[Endpoint]) -> bool:
        """Whether a renewal has no second endpoint, so that only another connection can reach another member."""
        return self._kind is Kind.RENEWAL and len(set(endpoints) - self._down) <= 1

    def _is_usable(self, endpoint: Endpoint) -> bool:
        return endpoint not in self._refused and self._retry_at.get(endpoint, -math.inf) <= now()

    def _plan_round(self) -> None:
        if self._next_round_at == math.inf:
            self._tries += 1
            self._next_round_at = now() + min(0.02 * self._tries, self._patience / 2) * random.uniform(0.5, 1)

    def _patience_among(self, endpoints: list[Endpoint]) -> float:
        """A call with a short timeout must still have time for three members."""
        return min(self._patience, self._timeout / min(3, len(endpoints)))

    def _attempt(self, endpoint: Endpoint, endpoints: list[Endpoint]) -> Attempt:
        return Attempt(endpoint, self._patience_among(endpoints), is_renewal=self._kind is Kind.RENEWAL, is_first=self._tries == 0)

    def _start(self, attempt: Attempt) -> float:
        self._add(attempt, self._run(attempt))
        if self._turn and not self._turn_attempt:
            self._turn_attempt = attempt
        return 0

    def _add(self, attempt: Attempt, work: Coroutine[Any, Any, T]) -> None:
        task = self._open[attempt] = self._failover.start(attempt, work)
        task.add_done_callback(lambda _: self._woken.set())
        self.silent.append(attempt)
        self._awaited.add(attempt.endpoint)
        self._tries += 1
