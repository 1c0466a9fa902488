"""Prints the public names of the library with their parameters, for the comparison with released versions."""

import inspect
from collections.abc import Iterator

import concord


def describe(name: str, value: object) -> Iterator[str]:
    yield name
    if inspect.isfunction(value):
        for position, parameter in enumerate(inspect.signature(value).parameters.values()):
            yield f"{name}({parameter.name})"
            if parameter.kind <= parameter.POSITIONAL_OR_KEYWORD:
                yield f"{name}({parameter.name}) at {position}"
    if inspect.isclass(value):
        for base in value.__mro__:
            if base.__module__.startswith("concord"):
                for member in [*vars(base), *inspect.get_annotations(base)]:
                    found = getattr(value, member, None)
                    if not member.startswith("_") or (member.endswith("__") and is_promised(value, member)):
                        yield from describe(f"{name}.{member}", found)


def is_promised(owner: type, method: str) -> bool:
    if method == "__init__":  # the library creates all other objects
        return owner.__name__.endswith("Client") or hasattr(owner, "__dataclass_fields__")
    return method.strip("_").removeprefix("a") in {"enter", "exit", "iter", "next"}


for export in concord.__all__:
    print(*describe(export, getattr(concord, export)), sep="\n")
