"""Requests, and the encodings of the HTTP API."""

import base64
import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any
from urllib.parse import quote, urlencode

Value = str | bytes | bytearray | memoryview


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    query: Mapping[str, Any] = field(default_factory=dict)
    """Parameters with the value None or False are omitted."""
    body: bytes | Mapping[str, Any] = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    once: bool = False
    """The request needs an ID, because a second execution would have an effect."""
    wait: float = 0
    """The seconds for which the member may delay its response."""

    def target(self) -> str:
        query = {name: "true" if value is True else value for name, value in self.query.items() if value is not None and value is not False}
        if self.wait:
            query["wait"] = duration(self.wait)
        return f"{self.path}?{urlencode(query, doseq=True, errors='surrogateescape')}" if query else self.path

    @property
    def delay(self) -> float:
        """The seconds by which the request can take longer than others. A large body gets one second per MiB."""
        return self.wait + len(self.content) / (1 << 20)

    @cached_property
    def content(self) -> bytes:
        return self.body if isinstance(self.body, bytes) else json.dumps(self.body, ensure_ascii=False).encode()


def route(collection: str, name: str) -> str:
    if not name:
        raise ValueError("the name is empty")
    return f"/v1/{collection}/{quote(to_bytes(name), safe='')}"


def seconds(time: float) -> float:
    if not hasattr(time, "__float__"):
        raise TypeError(f"a time must be a number of seconds, not {type(time).__name__}")
    return time


def duration(time: float | None) -> str | None:
    return None if time is None else f"{math.ceil(seconds(time) * 1000)}ms"


def without_none(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


def to_bytes(value: Value) -> bytes:
    if not isinstance(value, Value):
        raise TypeError(f"expected str or bytes, not {type(value).__name__}; convert it with str() or json.dumps()")
    return value.encode(errors="surrogateescape") if isinstance(value, str) else bytes(value)


def encode_field(name: str, value: Value) -> dict[str, str]:
    data = to_bytes(value)
    return {f"{name}_base64": base64.b64encode(data).decode()} if data else {name: ""}


def decode_field(body: Mapping[str, Any], name: str) -> bytes:
    return to_bytes(body[name]) if name in body else base64.b64decode(body.get(f"{name}_base64", ""))
