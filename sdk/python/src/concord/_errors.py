"""The exceptions of the library."""

from http import HTTPStatus
from typing import Any


class ConcordError(Exception):
    """The base class of the errors that a cluster or its connection causes.

    Attributes:
        code: The class of the error in the HTTP API, such as ``"invalid_argument"``.
        reason: A constant that identifies the error, such as ``"LEASE_NOT_FOUND"``.
        outcome_unknown: Whether the write may have happened, or may still happen. If false, nothing was changed.
    """

    def __init__(self, message: str, *, code: str = "", reason: str = "OTHER", outcome_unknown: bool = False) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason
        self.outcome_unknown = outcome_unknown


class SettingsError(ConcordError):
    """The profile, the variables or the arguments do not describe a valid connection."""


class UnavailableError(ConcordError):
    """No member has completed the request before the timeout. See ``outcome_unknown``."""


class AccessError(ConcordError):
    """The credentials are missing or invalid, or lack a permission."""


class ConditionFailedError(ConcordError):
    """The key does not have the expected revision. Nothing was changed."""


class LockHeldError(ConcordError):
    """Another client still held the lock at the end of the wait."""


class LostError(ConcordError):
    """This process no longer owns a lock, a job or a lease."""


class PositionLostError(ConcordError):
    """A watch cannot continue: its next changes were compacted, or the cluster was replaced."""


class QuotaError(ConcordError):
    """The write would exceed a quota. Nothing was changed."""


class SchemaError(ConcordError):
    """The write violates the schema of its prefix. Nothing was changed."""


class ClosedError(ConcordError):
    """The client or the object is closed, or belongs to the parent of a forked process."""


class NoResponseError(UnavailableError):
    """The timeout of one attempt. The program receives it only as the cause of an UnavailableError."""

    def __init__(self, message: str = "no response", *, outcome_unknown: bool = False) -> None:
        super().__init__(message, code="unavailable", outcome_unknown=outcome_unknown)


_CLASSES: dict[str, type[ConcordError]] = {
    "CONDITION_FAILED": ConditionFailedError,
    "QUOTA_EXCEEDED": QuotaError,
    "SCHEMA_VIOLATION": SchemaError,
    "LOCK_HELD": LockHeldError,
    "LOCK_LOST": LostError,
    "LEASE_NOT_FOUND": LostError,
    "PERMISSION_DENIED": AccessError,
    "USER_EMPTY": AccessError,
    "AUTH_FAILED": AccessError,
    "permission_denied": AccessError,
    "unauthenticated": AccessError,
    "unavailable": UnavailableError,
    "canceled": UnavailableError,
}


def from_json(body: Any) -> ConcordError:
    """Convert the body of an error response."""
    code, reason = body["code"], body["reason"]
    kind = _CLASSES.get(reason) or _CLASSES.get(code, ConcordError)
    message = "; ".join(filter(None, [body["message"], body.get("next")]))
    return kind(message, code=code, reason=reason, outcome_unknown=body["outcome"] == "unknown")


def unavailable(message: str, *, outcome_unknown: bool = False) -> UnavailableError:
    return UnavailableError(message, code="unavailable", outcome_unknown=outcome_unknown)


def is_temporary(error: ConcordError) -> bool:
    """Report whether the same request can succeed later, or at another member."""
    if error.reason in ("REQUEST_TOO_OLD", "NO_SPACE", "QUOTA_EXCEEDED"):
        return False
    return error.code in ("unavailable", "canceled", "resource_exhausted", "data_loss") or error.reason == "AUTH_OLD_REVISION"


def is_out_of_service(status: int, error: ConcordError) -> bool:
    """Report whether a response shows that its member cannot serve now, and not that the cluster is busy or rejects the caller."""
    return status == HTTPStatus.SERVICE_UNAVAILABLE and error.reason not in ("TIMEOUT", "TOKEN_SUSPENDED")


def is_timeout(error: Exception) -> bool:
    """Report whether a call has failed while a member was silent, and not only with definite errors."""
    return isinstance(error.__cause__, NoResponseError)


def is_orderly_stop(error: BaseException | None) -> bool:
    """Report whether an exception ends the program without a failure. 130 and 143 are the exit codes after SIGINT and SIGTERM."""
    return isinstance(error, KeyboardInterrupt) or (isinstance(error, SystemExit) and error.code in (None, 0, 130, 143))
