"""The fixtures, which pytest finds through an entry point."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from ._blocking import Client
from .testing import Member


@pytest.fixture
def concord_member(monkeypatch: pytest.MonkeyPatch, pytestconfig: pytest.Config) -> Iterator[Member]:
    """An empty member. The variables lead each new client without arguments to it, also in a child process."""
    for name in list(os.environ):
        if name.startswith("CONCORD_"):
            monkeypatch.delenv(name)
    with Member() as member:
        monkeypatch.setenv("CONCORD_ENDPOINTS", member.endpoint)
        imported = set(sys.modules)
        yield member
        _forget(sys.modules.keys() - imported, pytestconfig.rootpath)


def _forget(names: set[str], project: Path) -> None:
    """Let the next test import the modules of the project again, if one of them is connected to the member of this test."""
    files = {name: Path(getattr(sys.modules[name], "__file__", None) or "") for name in names}
    own = [name for name, file in files.items() if project in file.parents and "site-packages" not in file.parts]
    values = [value for name in own for value in vars(sys.modules[name]).values() if type(value).__module__.startswith("concord.")]
    for value in values:
        if isinstance(value, Client):
            value.close()
    for name in own if values else []:
        del sys.modules[name]
        package, _, attribute = name.rpartition(".")
        getattr(sys.modules.get(package), "__dict__", {}).pop(attribute, None)


@pytest.fixture
def concord_client(concord_member: Member) -> Client:
    """A client of concord_member."""
    return concord_member.client
