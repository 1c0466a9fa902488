"""Keys, and the parts of a transaction."""

import json
from dataclasses import KW_ONLY, dataclass
from typing import Any, Protocol

from ._wire import Value, decode_field, duration, encode_field, without_none


class Fence(Protocol):
    """A lock or a job."""

    @property
    def fence(self) -> str: ...


@dataclass(frozen=True)
class Entry:
    """A key and its value."""

    key: str
    """As in file names, surrogate escapes represent bytes that are not UTF-8."""
    value: bytes
    mod_revision: int
    """The revision of the last change."""
    create_revision: int
    version: int
    """The number of writes since the key was created."""
    lease: str | None
    ttl: float | None
    """The remaining seconds of the key's own TTL."""

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()

    def json(self) -> Any:
        """Return the value, decoded as JSON."""
        return json.loads(self.value)


@dataclass(frozen=True)
class Reading:
    """The state of a key, with the times that an update needs."""

    entry: Entry | None
    expires: int | None
    """The cluster time of the expiry. Members state it only if all of them accept it in a put."""
    sent_at: float
    """When the request was sent, by the clock of this process."""

    def lifetime(self, now: float) -> dict[str, Any]:
        """Return the parameters with which a put keeps the lease and the expiry time. Members of 0.8.0 can need the TTL."""
        if self.entry is None:
            return {}
        if self.entry.ttl is None:
            return {"lease": self.entry.lease}
        left = max(self.entry.ttl - (now - self.sent_at), 0.001)
        return {"lease": self.entry.lease, "expires": self.expires, "ttl": duration(left)}


@dataclass(frozen=True)
class Condition:
    """True if the key has all the given properties. The revisions and the version of a missing key are 0."""

    key: str
    _: KW_ONLY
    exists: bool | None = None
    value: Value | None = None
    mod_revision: int | None = None
    create_revision: int | None = None
    version: int | None = None


@dataclass(frozen=True)
class Put:
    """Writes a key in a transaction."""

    key: str
    value: Value
    _: KW_ONLY
    ttl: float | None = None
    lease: str | None = None


@dataclass(frozen=True)
class Get:
    """Reads a key in a transaction, or all keys that start with it."""

    key: str
    _: KW_ONLY
    prefix: bool = False


@dataclass(frozen=True)
class Delete:
    """Deletes a key in a transaction, or all keys that start with it."""

    key: str
    _: KW_ONLY
    prefix: bool = False


Operation = Put | Get | Delete


@dataclass(frozen=True)
class OperationResult:
    """The keys that a Get has found, or the number of keys that a Delete has removed."""

    entries: list[Entry]
    deleted: int


@dataclass(frozen=True)
class TxnResult:
    """The result of a transaction. It is true if all conditions were true."""

    succeeded: bool
    revision: int
    """0 if a condition was false, and ``otherwise`` is empty."""
    results: list[OperationResult]

    def __bool__(self) -> bool:
        return self.succeeded


def entry_fields(body: Any) -> dict[str, Any]:
    return {
        "key": decode_field(body, "key").decode(errors="surrogateescape"),
        "value": decode_field(body, "value"),
        "lease": body.get("lease"),
        "ttl": body["ttl_ms"] / 1000 if "ttl_ms" in body else None,
        **{name: body.get(name, 0) for name in ("mod_revision", "create_revision", "version")},
    }


def decode_entries(body: Any) -> list[Entry]:
    return [Entry(**entry_fields(key)) for key in body.get("keys", ())]


def encode_condition(c: Condition) -> dict[str, Any]:
    properties = without_none(exists=c.exists, mod_revision=c.mod_revision, create_revision=c.create_revision, version=c.version)
    return encode_field("key", c.key) | properties | ({} if c.value is None else encode_field("value", c.value))


def encode_operation(op: Operation) -> dict[str, Any]:
    match op:
        case Put():
            return encode_field("put", op.key) | encode_field("value", op.value) | without_none(ttl=duration(op.ttl), lease=op.lease)
        case Get():
            return encode_field("get_prefix" if op.prefix else "get", op.key)
        case Delete():
            return encode_field("delete_prefix" if op.prefix else "delete", op.key)
    raise TypeError(f"expected Put, Get or Delete, not {type(op).__name__}")


def write_headers(fence: Fence | None, if_revision: int | None = None) -> dict[str, str]:
    headers = {} if fence is None else {"Concord-Fence": fence.fence}
    if if_revision == 0:
        headers["If-None-Match"] = "*"
    elif if_revision is not None:
        headers["If-Match"] = f'"{if_revision:d}"'
    return headers
