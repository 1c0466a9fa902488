"""Prints the page docs/reference/python-api.md from the signatures and docstrings of the library."""

import ast
import inspect
import re
import sys
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import concord
import concord.testing

INTRODUCTION = """\
# Python library
<!-- '.ci/sdk generate' writes this page from the source in sdk/python. -->

This page lists the classes, methods and errors of the package `concord`. The [guide](../guides/python.md) has examples, and \
[Libraries](libraries.md) describes the settings and the behaviour during failures.

A class whose name begins with `Async` has the methods of the class without that prefix, for use with `await`, `async with` and \
`async for`. Its section lists only what it adds.
"""


@dataclass(frozen=True)
class Member:
    name: str
    declaration: str
    doc: str


def markdown(doc: str) -> str:
    """Join the lines of each paragraph, and turn the sections Args and Attributes into lists."""
    blocks = []
    for paragraph in doc.replace("``", "`").split("\n\n"):
        title, _, body = paragraph.partition("\n")
        if title in ("Args:", "Attributes:"):
            items = re.findall(r"^(\w+):(.*(?:\n +.*)*)", textwrap.dedent(body), re.MULTILINE)
            blocks.append("\n".join(f"- `{name}`: {' '.join(text.split())}" for name, text in items))
        else:
            blocks.append(" ".join(paragraph.split()))
    return "\n\n".join(blocks)


def parse(source_of: Any) -> ast.stmt:
    return ast.parse(textwrap.dedent(inspect.getsource(source_of))).body[0]


def parse_function(function: Any) -> ast.FunctionDef | ast.AsyncFunctionDef:
    node = parse(function)
    assert isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    return node


def call(name: str, function: Any) -> str:
    """Return the signature as the source spells it, because the text of evaluated types depends on the version of Python."""
    node = parse_function(function)
    parameters = re.sub(r"^self(, )?", "", ast.unparse(node.args)).replace("=", " = ")
    result = ast.unparse(node.returns) if node.returns else "None"
    return f"{name}({parameters})" + ("" if result == "None" else f" -> {result}")


def fields(owner: type) -> Iterator[Member]:
    node = parse(owner)
    assert isinstance(node, ast.ClassDef)
    for statement, following in pairwise([*node.body, None]):
        if isinstance(statement, ast.AnnAssign):
            doc = str(ast.literal_eval(following.value)) if isinstance(following, ast.Expr) else ""
            yield Member(ast.unparse(statement.target), ast.unparse(statement), inspect.cleandoc(doc))


def methods(owner: type) -> Iterator[Member]:
    for name, value in vars(owner).items():
        if isinstance(value, property):
            result = parse_function(value.fget).returns
            assert result
            yield Member(name, f"{name}: {ast.unparse(result)}", inspect.getdoc(value) or "")
        elif inspect.isfunction(value) and not name.startswith("_"):
            doc = inspect.getdoc(value) or ""
            if f"See AsyncClient.{name}." in doc:
                doc = inspect.getdoc(getattr(concord.AsyncClient, name)) or ""
            declaration = call(name, value)
            if not owner.__name__.startswith("Async"):  # a blocking method has the source of its counterpart
                declaration = declaration.replace("-> Async", "-> ")
            yield Member(name, declaration, doc)


def members(cls: type) -> dict[str, Member]:
    """Return the public members, including the inherited ones."""
    found: dict[str, Member] = {}
    for owner in cls.__mro__:
        if owner.__module__.startswith("concord"):
            for member in [*fields(owner), *methods(owner)]:
                if not member.name.startswith("_"):
                    found.setdefault(member.name, member)
    return found


def constructor(name: str, cls: type) -> str:
    """Return how a program creates an object, or "" if only the library does."""
    if cls in (concord.Client, concord.AsyncClient, concord.testing.Member):
        return call(name, vars(cls)["__init__"])
    if cls in (concord.Condition, concord.Put, concord.Get, concord.Delete):
        parameters = ["*" if field.name == "_" else field.declaration for field in fields(cls)]
        return f"{name}({', '.join(parameters)})"
    return ""


def section(name: str, cls: type) -> Iterator[str]:
    yield f"## {name}"
    creation = constructor(name, cls)
    if creation:
        yield f"`{creation}`"
    yield markdown(inspect.getdoc(cls) or "")
    described = members(getattr(concord, name.removeprefix("Async"))) if name.startswith("Async") else {}
    items = []
    for member in members(cls).values():
        is_parameter = member.declaration in creation and not member.doc
        if member.name not in described and not is_parameter:
            text = f"**`{member.declaration}`** {markdown(member.doc)}".strip()
            items.append("- " + textwrap.indent(text.replace("\n\n- ", "\n- "), "  ").lstrip())
    yield "\n".join(items)


def page() -> Iterator[str]:
    yield INTRODUCTION.strip()
    exports = {name: getattr(concord, name) for name in concord.__all__}
    classes = {name: value for name, value in exports.items() if inspect.isclass(value)}
    errors = {name: cls for name, cls in classes.items() if issubclass(cls, Exception)}
    for name in sorted(classes.keys() - errors.keys(), key=lambda n: (not n.endswith("Client"), n.removeprefix("Async"), len(n))):
        yield from section(name, classes[name])
    yield from section("testing.Member", concord.testing.Member)
    yield "## Errors"
    yield "`ConcordError`: " + markdown(inspect.getdoc(errors.pop("ConcordError")) or "")
    rows = [f"| `{name}` | {markdown(inspect.getdoc(cls) or '')} |" for name, cls in errors.items()]
    yield "\n".join(["| subclass | meaning |", "|---|---|", *rows])


sys.stdout.write("\n\n".join(filter(None, page())) + "\n")
