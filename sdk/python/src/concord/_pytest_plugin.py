"""The fixtures, which pytest finds through an entry point."""

import os
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from ._blocking import Client
from ._client import AsyncClient, TestMember
from ._settings import resolve
from .testing import Member

_running: dict[object, tuple[Member, ExitStack]] = {}


def _member_of(test: object) -> Member:
    if test not in _running:
        with ExitStack() as stack:
            member, patch = stack.enter_context(Member()), stack.enter_context(pytest.MonkeyPatch.context())
            for name in [name for name in os.environ if name.startswith("CONCORD_")]:
                patch.delenv(name)
            patch.setenv("CONCORD_ENDPOINTS", member.endpoint)
            patch.setattr(AsyncClient, "_test_member", TestMember(resolve(None, {})))
            _running[test] = member, stack.pop_all()
    return _running[test][0]


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Start the member before the other fixtures of the test, which must not reach a real cluster either."""
    if "concord_member" in getattr(item, "fixturenames", ()):
        _member_of(item)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    outcome = yield
    if item in _running and not getattr(outcome, "excinfo", None):  # after Ctrl-C, the teardown is still to come
        _running.pop(item)[1].close()


@pytest.fixture
def concord_member(request: pytest.FixtureRequest) -> Member:
    """An empty member. Each client without endpoints and profile uses it, also an older one, and one in a child process."""
    return _member_of(request.node)


@pytest.fixture
def concord_client(concord_member: Member) -> Client:
    """A client of concord_member."""
    return concord_member.client
