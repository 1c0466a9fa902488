"""Converts the keys of a prefix to the value of a configuration."""

import json
import math
import re
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Any, TypeVar

from ._keys import entry_fields

T = TypeVar("T")
_OTHER_NUMBER = re.compile(r"0x[0-9a-fA-F_]+|0o[0-7_]+|[1-9][0-9]*(_[0-9]+)+|\+[0-9.]+|-?\.[0-9]+")  # of YAML and TOML


def config_state(prefix: str) -> Callable[[Any], Awaitable[dict[str, str]]]:
    values: dict[str, str] = {}

    async def update(data: Any) -> dict[str, str]:
        if data.get("reset"):
            values.clear()
        for event in data["events"]:
            entry = entry_fields(event)
            name = entry["key"].removeprefix(prefix)
            if event["type"] == "delete":
                values.pop(name, None)
            else:
                values[name] = entry["value"].decode("utf-8-sig", "surrogateescape")
        return dict(values)

    return update


def parse_nested(parse: Callable[[dict[str, Any]], T], texts: dict[str, str]) -> T:
    """Keys have no types. If the model rejects the type of a value, it receives the other reading of the text."""
    second: set[str] = set()
    while True:
        readings = {name: _readings(text) for name, text in sorted(texts.items()) if name or text}
        try:
            return parse(_nest({name: both[name in second] for name, both in readings.items()}))
        except Exception as error:
            mistyped = {name for name, kind in rejected_keys(error, texts) if kind.endswith(("_type", "_parsing", "literal_error", "enum"))}
            mistyped -= {name for name, kind in rejected_keys(error, texts) if kind == "item"}  # a list with a wrong item is no text
            if not (changed := {name for name in mistyped - second if len(readings.get(name, [])) > 1}):
                raise
            second |= changed


def rejected_keys(error: BaseException, texts: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the keys in a ValidationError of pydantic, each with the kind of its problem."""
    if not type(error).__module__.startswith("pydantic") or not (errors := getattr(error, "errors", None)):
        return
    paths = {name[:end] for name in texts for end, character in enumerate(name + "/") if character == "/"}
    for problem in errors():
        name, inside = "", False
        for part in problem["loc"]:  # it also contains the alternatives of unions, and the indexes of lists
            if (longer := f"{name}/{part}" if name else str(part)) in paths:
                name = longer
            else:
                inside |= name in texts and isinstance(part, int)
        if name in texts:
            yield name, "item" if inside else problem["type"]


def _readings(text: str) -> list[Any]:
    """Return the values that a text can mean. The text itself is first if a float may lack some of its digits."""
    with suppress(ValueError, RecursionError):
        if _OTHER_NUMBER.fullmatch(text):
            return [text, float(text) if "." in text else int(text, 0)]
        value = json.loads(text.lower() if text.isalpha() else text or "null")
        if not isinstance(value, str) and not (isinstance(value, float) and not math.isfinite(value)):
            exact = len(text) <= sys.float_info.dig or repr(value) == text or not isinstance(value, float)
            return [value, text] if exact and text.lower() != "null" else [text, value]
    return [text]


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
