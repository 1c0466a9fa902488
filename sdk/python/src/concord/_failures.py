"""What a loop logs, and how long it pauses, while its attempts fail."""

import logging
import random
from time import monotonic

from ._errors import UnavailableError

log = logging.getLogger("concord")

_FIRST_PAUSE, _MAX_PAUSE = 1.0, 10.0
_REMINDER_SECONDS = 600


class Failures:
    """The consecutive failed attempts of one loop. It logs the first one, a reminder every ten minutes, and the next success."""

    def __init__(self, failing: str, recovered: str) -> None:
        self._failing, self._recovered = failing, recovered
        self._attempts = 0
        self._began = self._logged_at = 0.0
        self._pause_limit = _FIRST_PAUSE

    def record(self, error: Exception) -> None:
        self._attempts += 1
        if self._attempts == 1:
            self._began = self._logged_at = monotonic()
            log.warning("%s: %s", self._failing, error)
        elif monotonic() - self._logged_at >= _REMINDER_SECONDS:
            self._logged_at = monotonic()
            log.warning("%s (%s): %s", self._failing, self._summary(), error)
        # During an outage, the transport has paused already, and the loop must resume promptly.
        starts_again = self._attempts == 1 or isinstance(error, UnavailableError)
        self._pause_limit = _FIRST_PAUSE if starts_again else min(2 * self._pause_limit, _MAX_PAUSE)

    def end(self) -> None:
        """Record a success."""
        if self._attempts:  # by default, Python would show the start of the failure, but no info
            log.warning("%s (%s)", self._recovered, self._summary())
        self._attempts = 0

    def pause(self) -> float:
        """Return the seconds until the next attempt. Clients that have failed together get different results."""
        return self._pause_limit * random.uniform(0.5, 1)

    def _summary(self) -> str:
        return f"failed attempts: {self._attempts} in {monotonic() - self._began:.0f} s"
