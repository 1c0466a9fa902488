"""Tells the cluster which revision of a configuration this process uses. A failure never affects the program."""

import asyncio
import atexit
import os
import random
import secrets
import socket
from contextlib import suppress
from dataclasses import dataclass, replace
from queue import Empty
from time import monotonic
from typing import Any
from weakref import WeakSet

from ._attempts import PATIENCE
from ._config import ConfigKeys
from ._errors import ConcordError, is_timeout
from ._failures import Failures
from ._threads import original
from ._time import sleep
from ._transport import Transport
from ._wire import Request

_RENEWAL_SECONDS = 5
_TIMEOUT = 10
"""A slow member needs time for a handshake and a response. A report expires after 20 s."""

_running: dict[asyncio.Task[None], int] = {}
"""The tasks that send reports, each with the ID of its process. A forked child must not withdraw the reports of its parent."""
_withdrawing: WeakSet[asyncio.Task[None]] = WeakSet()
"""Task.cancelling cannot identify these tasks, because it also counts the expiry of a timeout."""


@dataclass(frozen=True)
class Report:
    name: str
    keys: ConfigKeys


class Reporter:
    """Without a report, it does nothing."""

    def __init__(self, transport: Transport, report: Report | None) -> None:
        self._transport, self._report = transport, report
        self._request = Request("PUT", "/v1/readers", {"id": secrets.token_hex(8)})
        self._state: dict[str, Any] = {"instance": f"{socket.gethostname()}, pid {os.getpid()}"}
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def record(self, error: Exception | None) -> None:
        if not self._report:
            return
        before, settings = dict(self._state), self._report.keys
        self._state |= {"name": self._report.name, "prefixes": [settings.prefix]}
        if error:
            # The reason omits values and key names, because a reader of only one of the keys
            # sees it.
            self._state |= {"revision": settings.accepted, "rejected": settings.revision, "reason": type(error).__name__}
        else:
            settings.accepted = settings.revision
            self._state |= {"revision": settings.revision, "rejected": 0, "reason": ""}
        if self._state != before:
            self._changed.set()
        if not self._task:
            self._task = asyncio.create_task(self._run())
            _running[self._task] = os.getpid()
            self._task.add_done_callback(_running.pop)

    def stop(self) -> None:
        """Start to withdraw the report."""
        if self._task:
            _cancel_once(self._task)

    async def close(self) -> None:
        self.stop()
        if self._task:
            await asyncio.wait([self._task])

    async def _run(self) -> None:
        """A cancellation withdraws the report. asyncio.run cancels all tasks at its end."""
        try:
            await self._renew()
        except asyncio.CancelledError:
            assert self._task
            _withdrawing.add(self._task)
            with suppress(ConcordError):  # the report expires instead
                await self._transport.send(replace(self._request, method="DELETE", body=b""), timeout=PATIENCE)
            raise

    async def _renew(self) -> None:
        failures = Failures("cannot report the state of the configuration", "can report the state of the configuration again")
        # The renewals have a random phase, which a change does not move. One change reaches all
        # programs at once, and would otherwise synchronize their renewals.
        phase = random.uniform(0, _RENEWAL_SECONDS)
        has_timed_out = False
        while True:
            if has_timed_out:
                await self._transport.failover.budget.spend()
            has_timed_out = False
            self._changed.clear()
            try:
                await self._transport.send(replace(self._request, body=dict(self._state)), timeout=_TIMEOUT)
                failures.end()
            except Exception as error:
                has_timed_out = is_timeout(error)
                failures.record(error)
            await sleep(_RENEWAL_SECONDS - (monotonic() + phase) % _RENEWAL_SECONDS, unless=self._changed)


def _cancel_once(task: asyncio.Task[None]) -> None:
    if task not in _withdrawing:  # a second cancellation would interrupt the withdrawal
        task.cancel()


@atexit.register
def _withdraw_all() -> None:
    """Withdraw the reports of clients that are still open. 'concord apply --wait' would otherwise wait for their expiry."""
    ended = original("queue", "SimpleQueue")()

    def withdraw(task: asyncio.Task[None]) -> None:
        task.add_done_callback(ended.put)
        _cancel_once(task)

    tasks = [task for task, pid in _running.copy().items() if pid == os.getpid() and task.get_loop().is_running()]
    for task in tasks:
        task.get_loop().call_soon_threadsafe(withdraw, task)
    with suppress(Empty):
        for _ in tasks:
            ended.get(timeout=PATIENCE)
