"""The endpoints of a client, and their order. Each address of a host name is an endpoint."""

import asyncio
import ipaddress
import math
import random
import socket
from collections import Counter
from dataclasses import replace
from time import monotonic

from ._settings import Endpoint, Settings
from ._threads import in_thread, original

_REFRESH_PAUSE, _MAX_AGE = 1, 30
_LOOKUP_GRACE = 0.25
"""The seconds for which a call waits for a lookup before it uses the addresses that it has."""


class Members:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.failures: Counter[Endpoint] = Counter()  # since the last success
        self.chosen: Endpoint | None = None
        """The member that has responded while its predecessor was silent. It is the best one until it fails."""
        self._configured: list[Endpoint] = []
        self._configure()
        self._resolved: dict[Endpoint, list[Endpoint]] = {}
        self._lookups: dict[Endpoint, asyncio.Task[None]] = {}
        self._errors: dict[Endpoint, str] = {}
        self._refreshed_at = self._started_at = -math.inf

    async def best_first(self, timeout: float) -> list[Endpoint]:
        """Return the endpoints. If none has an address yet, wait for a lookup."""
        deadline = monotonic() + timeout
        if monotonic() - self._refreshed_at > _MAX_AGE or not self._known():
            self.refresh()
        while self._lookups:
            left = min(deadline, self._started_at + _LOOKUP_GRACE if self._known() else deadline) - monotonic()
            if left <= 0:
                break
            await asyncio.wait(self._lookups.values(), timeout=left, return_when=asyncio.FIRST_COMPLETED)
        return self.ranked()

    def ranked(self) -> list[Endpoint]:
        return sorted(self._known(), key=lambda endpoint: (endpoint != self.chosen, self.failures[endpoint]))

    def record_failure(self, endpoint: Endpoint) -> None:
        self.failures[endpoint] += 1
        if endpoint == self.chosen:
            self.chosen = None
        self.refresh()

    def refresh(self) -> None:
        """Read the profile again, and start lookups. They outlive the call, because a dead name server delays each by seconds."""
        if monotonic() - self._refreshed_at < _REFRESH_PAUSE:
            return
        self._refreshed_at, self.settings = monotonic(), self.settings.reloaded()
        self._configure()
        for name in self._configured:
            if _is_address(name.host):
                self._resolved[name] = [name]
            elif name not in self._lookups:
                self._lookups[name], self._started_at = asyncio.create_task(self._look_up(name)), monotonic()
        self.failures = Counter({endpoint: self.failures[endpoint] for endpoint in self._known()})

    def problems(self) -> dict[Endpoint, str]:
        """Return why names have no address."""
        missing = (name for name in self._configured if name not in self._resolved)
        return {name: self._errors.get(name, "the lookup of the name has not finished") for name in missing}

    def close(self) -> None:
        self._refreshed_at = math.inf
        for lookup in self._lookups.values():
            lookup.cancel()
        self._lookups.clear()

    def _configure(self) -> None:
        listed = self.settings.members()
        preferred = {"random": 0, "prefer-first": 1}.get(self.settings.endpoint_order, len(listed))
        self._configured = listed[:preferred] + _shuffled(listed[preferred:], self._configured)

    def _known(self) -> list[Endpoint]:
        return [endpoint for name in self._configured for endpoint in self._resolved.get(name, [])]

    async def _look_up(self, name: Endpoint) -> None:
        look_up = original("socket", "getaddrinfo")
        try:
            found = await in_thread(lambda: look_up(name.host, name.port, type=socket.SOCK_STREAM))
            addresses = list(dict.fromkeys(replace(name, address=info[4][0]) for info in found))
            is_fixed = self.settings.endpoint_order == "fixed"
            self._resolved[name] = addresses if is_fixed else _shuffled(addresses, self._resolved.get(name, []))
        except (OSError, RuntimeError) as error:  # a process that exits cannot start a thread
            self._errors[name] = f"the lookup of the name has failed: {error}"
        finally:
            self._lookups.pop(name, None)


def _shuffled(endpoints: list[Endpoint], before: list[Endpoint]) -> list[Endpoint]:
    """Return the endpoints in random order. Those that are known from before stay in front, so that no working connection moves."""
    kept = [endpoint for endpoint in before if endpoint in endpoints]
    added = [endpoint for endpoint in endpoints if endpoint not in kept]
    random.shuffle(added)
    # The resolver knows whether this machine has a route for IPv6, so its first family stays first.
    added.sort(key=lambda endpoint: (":" in endpoint.address) != (":" in endpoints[0].address))
    return kept + added


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
