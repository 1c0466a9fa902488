"""The fixtures, which pytest finds through an entry point."""

import os
from contextlib import ExitStack

import pytest

from ._blocking import Client
from ._client import AsyncClient, TestMember
from ._errors import SettingsError
from ._settings import resolve
from .testing import Member

_running: dict[object, tuple[Member, ExitStack]] = {}


def _member_of(test: object) -> Member:
    if test not in _running:
        with ExitStack() as stack:
            member, patch = stack.enter_context(Member()), stack.enter_context(pytest.MonkeyPatch.context())
            pytest_unconfigure()  # ends the previous member
            for name in [name for name in os.environ if name.startswith("CONCORD_")]:
                patch.delenv(name)
            patch.setenv("CONCORD_ENDPOINTS", member.endpoint)
            patch.setattr(AsyncClient, "_test_member", TestMember(resolve(None, {})))
            _running[test] = member, stack.pop_all()
    return _running[test][0]


def _needs_member(item: pytest.Item) -> bool:
    return "concord_member" in getattr(item, "fixturenames", ())


def _start_early(test: object) -> None:
    try:
        _member_of(test)
    except SettingsError as error:
        raise pytest.UsageError(error) from None


def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """If all tests use a temporary member, so does the code that runs at their import."""
    if {"concord_member", "concord_client"} & set(early_config.getini("usefixtures")):
        _start_early(None)


def pytest_collection_finish(session: pytest.Session) -> None:
    """Tests share fixtures, so a run that uses a temporary member must reach no real cluster until its end."""
    if not session.config.option.collectonly and any(map(_needs_member, session.items)):
        _start_early(session.items[0])


def pytest_runtest_setup(item: pytest.Item) -> None:
    if _needs_member(item):  # before its other fixtures
        _member_of(item)


def pytest_unconfigure() -> None:
    while _running:
        _running.popitem()[1][1].close()


@pytest.fixture
def concord_member(request: pytest.FixtureRequest) -> Member:
    """An empty member. Each client without endpoints and profile uses it, also an older one, and one in a child process."""
    return _member_of(request.node)


@pytest.fixture
def concord_client(concord_member: Member) -> Client:
    """A client of concord_member."""
    return concord_member.client
