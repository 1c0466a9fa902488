"""Prints the public names of the library with their parameters, for the comparison with the last release."""

import inspect
from collections.abc import Iterator

import concord
import concord.testing


def describe(name: str, value: object) -> Iterator[str]:
    yield name
    is_called_by_python = name.endswith("__") and not name.endswith(".__init__")
    if inspect.isfunction(value) and not is_called_by_python:
        parameters = [parameter for parameter in inspect.signature(value).parameters.values() if parameter.name != "self"]
        for position, parameter in enumerate(parameters):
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
        return owner.__name__.endswith(("Client", "Member")) or hasattr(owner, "__dataclass_fields__")
    return method.strip("_").removeprefix("a") in {"enter", "exit", "iter", "next"}


for export in concord.__all__:
    print(*describe(export, getattr(concord, export)), sep="\n")
print(*describe("testing.Member", concord.testing.Member), sep="\n")
