"""Decides when a configuration starts from its cache, and when the cache is saved or erased. A failure of the file is only logged."""

import asyncio
import hashlib
import math
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

from ._cachefile import CacheFile, Saved
from ._config import ConfigKeys
from ._errors import AccessError, UnavailableError
from ._failures import Failures, log
from ._settings import Settings
from ._stream import Stream
from ._threads import in_thread
from ._time import time_limit
from ._transport import Transport
from ._wire import to_bytes

T = TypeVar("T")

_START_SECONDS = 5
"""How long a start with a usable cache waits for the cluster. It is longer than an election takes."""
_CHECK_SECONDS = 2
"""The pause before a failed save is repeated, and between the checks for a file that is gone."""
_DISK_SECONDS = 5
"""How long a start or an update waits for the file."""
_PASSWORD_ROUNDS = 100_000

Adopt = Callable[[dict[str, str]], Awaitable[object]]
"""Makes settings the value of the configuration, or raises the reason why they are invalid."""


@dataclass(frozen=True)
class Start:
    """Why a configuration has started from its cache. Both fields are None if it has not."""

    disconnected: Exception | None = None
    invalid: Exception | None = None


class Cache:
    def __init__(self, file: CacheFile, keys: ConfigKeys) -> None:
        self.in_use = False
        """The value of the configuration is from the file."""
        self._file, self._keys = file, keys
        self._accepted: Saved | None = None
        self._written: Saved | None = None
        self._checked_at = -math.inf
        self._busy_pid: int | None = None
        """The process in which a thread is using the file. A forked child does not inherit this thread."""
        self._credentials: dict[str, str] = {}
        """The hashes of all credentials that this configuration has used, by their secrets."""
        self._failures = Failures(f"cannot update the cache {file.path}", f"the cache {file.path} is up to date again")

    async def start(self, transport: Transport, stream: Stream, adopt: Adopt) -> Start:
        """Adopt the first settings: those of the cluster, or else the saved ones."""
        await self._credential(transport)  # before a rejection replaces the token
        saved = await self._read()
        can_fall_back = saved is not None and not self._mismatch(saved, transport.settings)
        timeout = min(_START_SECONDS, transport.timeout) if can_fall_back else transport.timeout
        while True:
            try:
                data = await stream.read(timeout)
                break
            except (AccessError, UnavailableError) as error:
                is_outage = isinstance(error, UnavailableError) or await self.review_denial(transport)
                if is_outage and await self._fall_back(transport, adopt):
                    self._announce(error)
                    transport.has_worked = True  # a worker must wait for its jobs, instead of failing at once
                    return Start(disconnected=error)
                if not is_outage or timeout == transport.timeout:
                    raise
                timeout = transport.timeout  # the program has rejected the saved values, so it waits as without them
        return await self._start_with({**data, "position": stream.position or ""}, transport, adopt)

    async def _start_with(self, data: Any, transport: Transport, adopt: Adopt) -> Start:
        # Empty keys are judged after the saved ones, as in a program that was running. Otherwise a
        # deleted prefix would replace the good values in the file by defaults.
        if texts := await self._keys.update(data):
            try:
                await adopt(texts)
                return Start()
            except Exception:
                if not await self._fall_back(transport, adopt, self._keys.cluster):
                    raise
        else:
            await self._fall_back(transport, adopt, self._keys.cluster)
        try:
            await adopt(await self._keys.update(data))
        except Exception as error:
            if not self.in_use:
                raise
            self._announce(error)
            return Start(invalid=error)
        self.in_use = False
        return Start()

    async def _fall_back(self, transport: Transport, adopt: Adopt, responding: str = "") -> bool:
        """Adopt the saved settings, and report whether that was possible. ``responding`` is the ID of a cluster that has responded."""
        try:
            if not (saved := await self._on_disk(self._file.read)):
                return False
            if problem := self._mismatch(saved, transport.settings, responding):
                raise ValueError(problem)
            await adopt(self._keys.restore(saved))
        except Exception as error:
            log.warning("the cache %s is not used: %s", self._file.path, error)
            return False
        self._keys.accepted = saved.revision
        self.in_use = True
        return True

    def _announce(self, cause: Exception) -> None:
        log.warning("using the cache %s (revision %d): %s", self._file.path, self._keys.accepted, cause)

    def _mismatch(self, saved: Saved, settings: Settings, responding: str = "") -> str:
        """Return why the saved settings are for other keys or another cluster, or an empty text."""
        if saved.prefix != self._keys.prefix:
            return f"it was saved for the prefix {saved.prefix!r}"
        if saved.cluster == responding:
            return ""
        if expected := settings.expected_cluster():
            matches = expected in (saved.cluster, saved.profile_cluster)
            return "" if matches else f"it belongs to the cluster {saved.cluster}, not {expected}"
        if set(saved.endpoints).isdisjoint(_endpoints(settings)):
            return f"it belongs to the cluster {saved.cluster} with other endpoints ({','.join(saved.endpoints)})"
        return ""

    def accept(self) -> None:
        """Note that the program has accepted the current settings of the cluster."""
        keys, last = self._keys, self._accepted
        if self.in_use:
            self.in_use = False
            log.warning("switched from the cache %s to the values of the cluster at revision %d", self._file.path, keys.revision)
        if last and (last.cluster, last.revision, last.settings) == (keys.cluster, keys.revision, keys.texts):
            return
        self._accepted = Saved(
            prefix=keys.prefix,
            cluster=keys.cluster,
            revision=keys.revision,
            time_ms=_now_ms(),
            profile_cluster="",
            endpoints=[],
            credential="",
            settings=dict(keys.texts),
        )
        self._checked_at = -math.inf

    async def save(self, transport: Transport) -> None:
        """Write the accepted settings if the file lacks them. Call it after each event, which proves that the access still exists."""
        if not self._accepted or time.monotonic() - self._checked_at < _CHECK_SECONDS:
            return
        saved = replace(self._accepted, profile_cluster=transport.settings.expected_cluster(), endpoints=_endpoints(transport.settings))
        try:
            saved = replace(saved, credential=await self._credential(transport))
            await self._on_disk(lambda: self._write(saved))
            self._failures.end()
        except Exception as error:
            self._failures.record(error)
        self._checked_at = time.monotonic()

    def _write(self, saved: Saved) -> None:
        if saved == self._written and not self._file.is_empty():
            return
        old = None
        with suppress(OSError, ValueError):
            old = self._file.read()
        if not (old and _is_newer(old, saved)):
            try:
                self._file.write(saved)
            except OSError:
                if old and old.prefix == saved.prefix and old.settings != saved.settings:
                    self._file.erase()  # the next start must not return to outdated values
                raise
        self._written = saved

    async def review_denial(self, transport: Transport) -> bool:
        """Erase the file if its own cluster has rejected its credentials. Report whether the denial is from another cluster."""
        saved = await self._read()
        if not saved or saved.prefix != self._keys.prefix:
            return False
        is_own_cluster = await transport.was_denied_by(saved.cluster)
        await self._credential(transport)
        if is_own_cluster and saved.credential in self._credentials.values():
            try:
                await self._on_disk(self._file.erase)
                log.warning("the cache %s was erased, because the cluster has denied access", self._file.path)
            except Exception as error:
                self._failures.record(error)
        return is_own_cluster is False

    async def _read(self) -> Saved | None:
        with suppress(Exception):  # a fallback logs the cause
            return await self._on_disk(self._file.read)
        return None

    async def _on_disk(self, operation: Callable[[], T]) -> T:
        """Wait a limited time for an operation. One that takes longer continues, and all others fail until its end."""
        loop, ended = asyncio.get_running_loop(), asyncio.Event()

        def run() -> T:
            self._busy_pid = os.getpid()
            try:
                return operation()
            finally:
                self._busy_pid = None
                with suppress(RuntimeError):  # the loop is closed
                    loop.call_soon_threadsafe(ended.set)

        if self._busy_pid != os.getpid():
            with suppress(TimeoutError):
                async with time_limit(_DISK_SECONDS) as limit:
                    try:
                        return await in_thread(run)
                    except asyncio.CancelledError:
                        # An exit after the close would leave a temporary file.
                        while not (ended.is_set() or limit.expired()):
                            with suppress(asyncio.CancelledError):  # each close cancels the task
                                await ended.wait()
                        raise
        raise TimeoutError("the disk does not respond")

    async def _credential(self, transport: Transport) -> str:
        """Return a hash that identifies the current credentials, and remember it."""
        user, secret = transport.settings.user, _secret(transport)
        if secret not in self._credentials:
            salt, rounds = to_bytes(f"concord {user}"), _PASSWORD_ROUNDS if user else 1
            self._credentials[secret] = await in_thread(lambda: hashlib.pbkdf2_hmac("sha256", to_bytes(secret), salt, rounds, 16).hex())
        return self._credentials[secret]


def _secret(transport: Transport) -> str:
    """Return the part of the credentials that stays the same from login to login."""
    settings = transport.settings
    if settings.user:
        return settings.password
    certificate = settings.tls_cert and str(Path(settings.tls_cert).absolute())
    return settings.jwt_source or transport.token or certificate


def _is_newer(old: Saved, own: Saved) -> bool:
    """Report whether another process has saved later settings. The revisions alone are not enough, because a restore lowers them."""
    has_same_source = (old.prefix, old.cluster) == (own.prefix, own.cluster)
    is_later = own.time_ms <= old.time_ms <= _now_ms()  # a time in the future is from a wrong clock
    return has_same_source and is_later and old.revision > own.revision


def _endpoints(settings: Settings) -> list[str]:
    return [endpoint.authority for endpoint in settings.members()]


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
