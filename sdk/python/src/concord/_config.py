"""Converts the keys of a prefix to the value of a configuration."""

import hashlib
import json
import math
import re
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, TypeVar

from ._cachefile import Saved
from ._keys import Entry, entry_fields
from ._wire import to_bytes

T = TypeVar("T")
_OTHER_NUMBER = re.compile(r"0x[0-9a-fA-F_]+|0o[0-7_]+|[1-9][0-9]*(_[0-9]+)+|\+[0-9.]+|-?\.[0-9]+")  # of YAML and TOML
_QUEUE_ENTRY = r"[0-9a-fA-F]{16}-[^-/]*-[0-9]+"
_JOB = re.compile(rf"/((jobs|claims|dead)/{_QUEUE_ENTRY}|dead/{_QUEUE_ENTRY}/reason)\Z")
_RESERVED = "_concord/"


class ConfigKeys:
    """The settings below a prefix."""

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        self.texts: dict[str, str] = {}
        self.revision = 0
        """The last change of a setting. Locks and jobs do not advance it, because each of them would cause a report."""
        self.accepted = 0
        """The revision of the settings that the program uses."""
        self.lost = False
        """The last settings have vanished at once, or together with their cluster."""
        self.cluster = ""
        self._hashes: dict[bytes, bytes] = {}  # of all keys, not only of the settings

    def digest(self) -> str:
        """Return the parameter ``digest`` of /v1/watch."""
        return hashlib.sha256(b"".join(self._hashes[key] for key in sorted(self._hashes))).hexdigest()

    def restore(self, saved: Saved) -> dict[str, str]:
        """Replace the settings by those of a cache. The next event must contain all keys."""
        self.texts, self.cluster, self.revision = dict(saved.settings), saved.cluster, saved.revision
        return dict(self.texts)

    async def update(self, data: Any) -> dict[str, str]:
        cluster, before = data["position"].partition("@")[2], len(self.texts)
        replaced = cluster != self.cluster or data["revision"] <= self.revision
        self.cluster = cluster
        if data.get("reset"):
            self.texts.clear()
            self._hashes.clear()
        changed = data.get("reset") or not self.revision
        for event in data["events"]:
            entry = Entry(**entry_fields(event))
            name = entry.key.removeprefix(self.prefix)
            if event["type"] == "delete":
                self._hashes.pop(to_bytes(entry.key), None)
            else:
                self._hashes[to_bytes(entry.key)] = _hash(entry)
            if event["type"] != "delete" and _is_setting(self.prefix, entry):
                self.texts[name] = entry.value.decode("utf-8-sig", "surrogateescape")
                changed = True
            elif name in self.texts:
                del self.texts[name]
                changed = True
        if before:
            self.lost = before > 1 or replaced
        if changed:
            self.revision = data["revision"]
        return dict(self.texts)


def _hash(entry: Entry) -> bytes:
    key = to_bytes(entry.key)
    numbers = struct.pack(">4Q", len(key), entry.create_revision, entry.mod_revision, int(entry.lease or "0", 16))
    return hashlib.sha256(numbers + key + entry.value).digest()


def _is_setting(prefix: str, entry: Entry) -> bool:
    """The rule of the Go package keyclass: locks, queues and folders of Consul are no settings."""
    if entry.key.endswith("/") and not entry.value:
        return False
    if entry.key.startswith(_RESERVED):
        return prefix.startswith(_RESERVED)
    if entry.key.endswith(".once-per"):
        return False
    parent, _, last = entry.key.rpartition("/")
    if entry.lease:
        lease = int(entry.lease, 16)
        is_lock = bool(parent) and last.lstrip("0").lower() in (f"{lease:x}", str(lease))
        is_worker = parent.endswith("/workers") and last == f"lease-{entry.lease}"
        if is_lock or is_worker:
            return False
    is_job_id = parent.endswith("/job-ids") and not entry.value  # a watch does not show its TTL
    return not is_job_id and not _JOB.search(entry.key)


def parse_nested(parse: Callable[[dict[str, Any]], T], texts: dict[str, str]) -> T:
    """Keys have no types. If the model rejects the type of a value, it receives the other reading of the text."""
    second: set[str] = set()
    while True:
        readings = {name: _readings(text) for name, text in sorted(texts.items())}
        try:
            return parse(_nest({name: both[name in second] for name, both in readings.items()}))
        except Exception as error:
            rejected = list(_rejected_keys(error, texts))
            mistyped = {name for name, kind in rejected if kind.endswith(("_type", "_parsing", "literal_error", "enum"))}
            mistyped -= {name for name, kind in rejected if kind == "item"}  # a list with a wrong item is no text
            if isinstance(error, AttributeError) and hasattr(str, error.name or ""):  # a validator has expected text
                mistyped |= {name for name, both in readings.items() if both[0] is error.obj}
            if not (changed := {name for name in mistyped - second if len(readings.get(name, [])) > 1}):
                raise
            second |= changed


def _rejected_keys(error: BaseException, texts: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the keys in a ValidationError of pydantic, each with the kind of its problem."""
    if not type(error).__module__.startswith("pydantic") or not (errors := getattr(error, "errors", None)):
        return
    paths = {name[:end] for name in texts for end, character in enumerate(name + "/") if character == "/"}
    for problem in errors():
        name, inside = "", False
        location, kind = problem["loc"], problem["type"]
        if kind == "union_tag_invalid":  # the location is that of the map
            location, kind = (*location, problem["ctx"]["discriminator"].split(" | ")[-1].strip("'")), "literal_error"
        for part in location:  # it also contains the alternatives of unions, and the indexes of lists
            if (longer := f"{name}/{part}" if name else str(part)) in paths:
                name = longer
            else:
                inside |= name in texts and isinstance(part, int)
        if name in texts:
            yield name, "item" if inside else kind


def _readings(text: str) -> list[Any]:
    """Return the values that a text can mean. A number or boolean is first only if it converts back to the same text."""
    with suppress(ValueError, RecursionError):
        if _OTHER_NUMBER.fullmatch(text):
            return [text, float(text) if "." in text else int(text, 0)]
        value = json.loads(text.lower() if text.isalpha() else text or "null")
        if not isinstance(value, str) and not (isinstance(value, float) and not math.isfinite(value)):
            return [value, text] if _has_own_type(value, text) else [text, value]
    return [text]


def _has_own_type(value: object, text: str) -> bool:
    if value is None:
        return not text
    has_exponent = isinstance(value, float) and "e" in text
    return isinstance(value, list | dict) or (json.dumps(value) == text and not has_exponent)


def _nest(values: dict[str, Any]) -> dict[str, Any]:
    root: dict[str, Any] = {}
    for name, value in values.items():
        *parents, last = name.split("/")
        if "" in parents:
            raise ValueError(f"the key {name!r} has an empty level; names cannot contain a slash")
        node, path = root, ""
        for parent in parents:
            if path + parent in values:
                raise ValueError(f"the key {path + parent!r} has a value and also keys below it")
            node, path = node.setdefault(parent, {}), f"{path}{parent}/"
        node[last] = value
    return root
