"""The fixtures, which pytest finds through an entry point."""

import os
from collections.abc import Iterator

import pytest

from ._blocking import Client
from .testing import Member


@pytest.fixture
def concord_member(monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    """An empty member. The variables lead each new client without arguments to it, also in a child process."""
    for name in list(os.environ):
        if name.startswith("CONCORD_"):
            monkeypatch.delenv(name)
    with Member() as member:
        monkeypatch.setenv("CONCORD_ENDPOINTS", member.endpoint)
        yield member


@pytest.fixture
def concord_client(concord_member: Member) -> Client:
    """A client of concord_member."""
    return concord_member.client
