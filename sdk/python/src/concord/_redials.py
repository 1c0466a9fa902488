"""Spaces repeated handshakes during an overload.

An overload begins when handshakes have been late for some time without progress. A handshake is late if it times out
although TCP has connected, and progress is a finished handshake or any response. One handshake per token can be the
load that keeps a cluster from finishing any.
"""

import math
from collections.abc import Sequence

from ._settings import Endpoint
from ._time import now

_OVERLOAD_SECONDS = 10.0
"""A proxy that has not yet noticed the failure of one member makes handshakes late for a shorter time."""
_PAUSE_SECONDS = 20.0
_QUIET_SECONDS = 30.0
"""Without a handshake, the client then forgets an overload."""


class Redials:
    def __init__(self) -> None:
        self._progress_at = self._last_late = self._last_redial = -math.inf
        self._first_late = math.inf
        self._turns: dict[Endpoint, float] = {}
        """The last turn of each endpoint during the overload."""

    @property
    def is_overloaded(self) -> bool:
        return self._last_late - self._first_late >= _OVERLOAD_SECONDS

    def record_progress(self) -> None:
        self._progress_at = now()
        self._forget()

    def record_late_handshake(self, began: float) -> None:
        if began < self._progress_at:
            return
        self._forget_if_quiet()
        self._last_late = now()
        self._first_late = min(self._first_late, self._last_late)

    def overload_left(self) -> float:
        """Return the seconds after which the client forgets the overload unless a handshake begins, or 0."""
        return max(0, self._quiet_at() - now()) if self.is_overloaded else 0

    def turn_delay(self) -> float:
        """Return the seconds until the next turn. Only an overload has turns."""
        return max(0, self._last_redial + _PAUSE_SECONDS - now()) if self.overload_left() > 0 else math.inf

    def take_turn(self, endpoints: Sequence[Endpoint]) -> Endpoint:
        """Return the endpoint that has waited longest. Without turns, a member that keeps failing could hide one that works."""
        endpoint = min(endpoints, key=lambda endpoint: self._turns.get(endpoint, -math.inf))
        self._turns[endpoint] = self._last_redial = now()
        return endpoint

    def record(self) -> None:
        """Record a repeated handshake outside an overload."""
        self._forget_if_quiet()
        self._last_redial = now()

    def _quiet_at(self) -> float:
        return max(self._last_late, self._last_redial) + _QUIET_SECONDS

    def _forget_if_quiet(self) -> None:
        if now() >= self._quiet_at():
            self._forget()

    def _forget(self) -> None:
        self._first_late = math.inf
        self._turns.clear()
