"""Decides which connections to an endpoint to replace after a member has refused to serve.

Behind a proxy, a new connection can lead to another member. If all members refuse, new connections only add work, so they
become rarer.
"""

import math

from ._connection import Connection
from ._time import now

_MIN_PAUSE, _MAX_PAUSE = 0.5, 5.0


class Refusals:
    def __init__(self) -> None:
        self._suspect_until = -math.inf
        self._first_replaced_at = math.inf
        self._last_replaced_at = -math.inf

    def record(self, connection: Connection) -> None:
        """Suspect this connection, and all that have not worked more recently. They can lead to the same member."""
        self._suspect_until = max(self._suspect_until, connection.worked_at)

    def record_success(self) -> None:
        self._first_replaced_at = math.inf

    def suspects(self, connection: Connection) -> bool:
        return connection.worked_at <= self._suspect_until

    def take_replacement(self) -> bool:
        """Report whether a new connection may replace a suspect one now, and count it."""
        futile_seconds = self._last_replaced_at - self._first_replaced_at
        pause = min(max(futile_seconds / 2, _MIN_PAUSE), _MAX_PAUSE)
        if now() < self._last_replaced_at + pause:
            return False
        self._last_replaced_at = now()
        self._first_replaced_at = min(self._first_replaced_at, self._last_replaced_at)
        return True
