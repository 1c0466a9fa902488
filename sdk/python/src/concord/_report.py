"""Tells the cluster which revision of a configuration this process uses. A failure never affects the program."""

import asyncio
import os
import random
import secrets
import socket
from contextlib import suppress
from dataclasses import dataclass, replace
from time import monotonic
from typing import Any

from ._config import ConfigKeys, rejected_keys
from ._errors import ConcordError
from ._failures import Failures, sleep
from ._transport import PATIENCE, Transport
from ._wire import Request

_RENEWAL_SECONDS = 5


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
        if error:  # its message can contain values
            keys = ", ".join(sorted({name for name, _ in rejected_keys(error, settings.texts)}))
            reason = type(error).__name__ + (f" for {keys[:150]!a}" if keys else "")
            self._state |= {"rejected": settings.revision, "reason": reason}
        else:
            self._state |= {"revision": settings.revision, "rejected": 0, "reason": ""}
        if self._state != before:
            self._changed.set()
        self._task = self._task or asyncio.create_task(self._run())

    def abandon(self) -> bool:
        """Let the report expire. Return whether there was one."""
        return bool(self._task and self._task.cancel())

    async def close(self) -> None:
        if self.abandon():
            with suppress(ConcordError):  # the report expires instead
                await self._transport.send(replace(self._request, method="DELETE", body=b""), timeout=PATIENCE)

    async def _run(self) -> None:
        failures = Failures("cannot report the state of the configuration", "can report the state of the configuration again")
        # The renewals have a random phase, which a change does not move. One change reaches all
        # programs at once, and would otherwise synchronize their renewals.
        phase = random.uniform(0, _RENEWAL_SECONDS)
        while True:
            self._changed.clear()
            try:
                await self._transport.send(replace(self._request, body=dict(self._state)), timeout=_RENEWAL_SECONDS)
                failures.end()
            except Exception as error:
                failures.record(error)
            await sleep(_RENEWAL_SECONDS - (monotonic() + phase) % _RENEWAL_SECONDS, unless=self._changed)
