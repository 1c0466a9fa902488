"""The fixtures, which pytest finds through an entry point."""

import os
from collections.abc import Iterator

import pytest

from ._blocking import Client
from ._client import AsyncClient, TestMember
from ._settings import resolve
from .testing import Member


@pytest.fixture
def concord_member(monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    """An empty member. Each client without endpoints and profile uses it, also an older one, and one in a child process."""
    for name in list(os.environ):
        if name.startswith("CONCORD_"):
            monkeypatch.delenv(name)
    with Member() as member:
        monkeypatch.setenv("CONCORD_ENDPOINTS", member.endpoint)
        monkeypatch.setattr(AsyncClient, "_test_member", TestMember(resolve(None, {})))
        yield member


@pytest.fixture
def concord_client(concord_member: Member) -> Client:
    """A client of concord_member."""
    return concord_member.client
