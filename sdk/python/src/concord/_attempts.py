"""One request of a call at one member."""

import math
from dataclasses import dataclass, field

from ._connection import Connection
from ._settings import Endpoint
from ._time import now

PATIENCE = 2.0
"""The seconds without data after which a call tries another member too."""
LINGER = 10.0
"""The seconds in which a handshake, or a request whose call has ended, can finish."""


@dataclass(eq=False)
class Attempt:
    endpoint: Endpoint
    patience: float = PATIENCE
    is_renewal: bool = False
    is_first: bool = True
    is_paid: bool = False
    """A token of the budget has paid for the attempt, and for its connection."""
    is_redial: bool = False
    """The attempt has the turn to repeat a handshake during an overload."""
    needs_new_connection: bool = False
    """Another connection to the endpoint is silent, and the idle ones can lead to the same member."""
    is_replaced: bool = False
    """Another connection to the endpoint has completed the call, so the loss of this one costs no token."""
    may_linger: bool = True
    """The request can finish after the end of its call, which saves its connection."""
    token: str = ""
    delay: float = 0
    """See ``Request.delay``."""
    started_at: float = field(default_factory=now)
    progressed_at: float = field(default_factory=now)
    """The start, or the end of the login or the handshake."""
    connection: Connection | None = None
    """Is None while another attempt can use the connection."""
    is_sent: bool = False
    is_settled: bool = False
    """The call has received the result, or has ended."""
    status: int = 0
    """The HTTP status, or 0 before the response."""
    retry_at: float = -math.inf
    """The end of the time in the header Retry-After."""

    @property
    def heard_at(self) -> float:
        """The time since which the member is silent."""
        return max(self.progressed_at, self.connection.received_at) if self.connection else self.progressed_at

    @property
    def silence(self) -> float:
        """The seconds without data, beyond those that the request itself needs."""
        return now() - self.heard_at - self.delay

    @property
    def is_overdue(self) -> bool:
        return self.silence >= self.patience
