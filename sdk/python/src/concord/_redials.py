"""Spaces repeated handshakes during an overload.

An overload begins when handshakes have been late for some time without progress. A handshake is late if it times out
although TCP has connected, and progress is a finished handshake or any response. One handshake per token can be the
load that keeps a cluster from finishing any.
"""

import math

from ._settings import Endpoint
from ._time import now

_OVERLOAD_SECONDS = 10.0
"""A proxy that has not yet noticed the failure of one member makes handshakes late for a shorter time."""
_PAUSE_SECONDS = 20.0
_QUIET_SECONDS = 30.0
"""Without a handshake, the client then forgets an overload. The endpoint whose turn it is may no longer ask."""


class Redials:
    def __init__(self) -> None:
        self._progress_at = self._last_late = self._last_redial = -math.inf
        self._first_late = math.inf
        self._turns: dict[Endpoint, float] = {}
        """The last redial of each endpoint that has asked for one during the overload."""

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

    def ask_for_turn(self, endpoint: Endpoint) -> float:
        """Return the seconds until the next try, or 0. Without turns, a member that keeps failing could hide one that works."""
        self._forget_if_quiet()
        if not self.is_overloaded:
            return 0
        own = self._turns.setdefault(endpoint, -math.inf)
        is_next = own == min(self._turns.values())
        due = self._last_redial + _PAUSE_SECONDS if is_next else self._quiet_at()
        return max(0, due - now())

    def record(self, endpoint: Endpoint) -> None:
        self._last_redial = now()
        if self.is_overloaded:
            self._turns[endpoint] = self._last_redial

    def _quiet_at(self) -> float:
        return max(self._last_late, self._last_redial) + _QUIET_SECONDS

    def _forget_if_quiet(self) -> None:
        if now() >= self._quiet_at():
            self._forget()

    def _forget(self) -> None:
        self._first_late = math.inf
        self._turns.clear()
