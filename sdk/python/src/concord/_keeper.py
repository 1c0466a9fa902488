"""Renews one lease, and computes until when this process can rely on it.

Each lock, job and registration has a new lease, which is revoked at its end. A delayed copy of a request
therefore cannot affect a later owner.
"""

import asyncio
import math
import random
import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any, Self

from ._attempts import PATIENCE
from ._errors import ConcordError, LockHeldError, LostError, UnavailableError
from ._failures import Failures, log
from ._resource import Resource
from ._time import now, time_limit
from ._transport import Transport
from ._wire import Request, duration, seconds

_TRUSTED_SHARE = 0.8
"""The rest of the TTL is the time in which the owner stops its work."""
_POLL_SECONDS = 2.0
_RESUME_CHECK_SECONDS = 0.25


class Keeper(Resource):
    def __init__(self, transport: Transport, what: str, ttl: float) -> None:
        if not seconds(ttl) > 0:
            raise ValueError("the ttl must be positive")
        self.transport = transport
        self.what = what
        self.id = f"{secrets.randbelow(2**63 - 1) + 1:016x}"  # members print a lease ID with 16 digits
        self.renewal = Request("PUT", f"/v1/leases/{self.id}")
        self.cleanup = [Request("DELETE", f"/v1/leases/{self.id}")]
        self.undo: Request | None = None
        """Returns a job without counting the attempt. After the delivery, only an orderly stop may do this."""
        self.delivered = False
        self.ended = asyncio.Event()
        self.on_loss: Callable[[], None] | None = None
        self.released = False
        self._ttl = ttl
        self._renewed_at = 0.0
        self._cause = ""
        self._closing: asyncio.Task[None] | None = None

    async def start(self) -> Self:
        self.transport.check_open()
        grant = Request("POST", "/v1/leases", {"id": self.id, "ttl": duration(self._ttl)})
        granted, self._renewed_at = await self.transport.send(grant, patience=self._patience)
        self.transport.check_open()
        self._ttl = granted["ttl_ms"] / 1000
        self._task = asyncio.create_task(self._renew())
        asyncio.get_running_loop().call_later(_RESUME_CHECK_SECONDS, self._check_deadline)
        self.transport.resources.add(self)
        return self

    @property
    def remaining(self) -> float:
        """The seconds until the deadline. It reads the clock, so it is also correct while the event loop is blocked."""
        return 0.0 if self.ended.is_set() else self._lease_remaining

    def lost_error(self) -> LostError:
        return LostError(f"{self.what} is lost: {self._cause or 'it was not renewed in time'}", reason="LOCK_LOST")

    def stop_holding(self) -> None:
        """End the ownership at the request of the owner, for whom this is no loss. The renewals continue until ``close``."""
        self.on_loss = None
        if self.remaining:
            self.released = True
            self._end("it was released")

    async def release(self) -> None:
        """Like close, but at the request of the owner."""
        self.stop_holding()
        await self.close()

    async def close(self) -> None:
        self._end("the client was closed" if self.remaining else "")
        self._task.cancel()
        self._closing = self._closing or asyncio.create_task(self._clean_up())
        await asyncio.shield(self._closing)

    @property
    def _lease_remaining(self) -> float:
        return max(0.0, self._renewed_at + _TRUSTED_SHARE * self._ttl - now())

    @property
    def _patience(self) -> float:
        return min(PATIENCE, max(self._ttl / 10, 0.2))

    def _end(self, cause: str) -> None:
        if not self.ended.is_set():
            if self.delivered and (not self.remaining or self.transport.failed):
                self.undo = None
            self._cause = cause
            self.ended.set()
            if self.on_loss:
                self.on_loss()

    def _check_deadline(self) -> None:
        """End the lease soon after a suspension of the machine, during which the timers of the event loop stop."""
        if self._lease_remaining and not self._task.done():
            asyncio.get_running_loop().call_later(_RESUME_CHECK_SECONDS, self._check_deadline)
        else:
            self._task.cancel()

    async def _renew(self) -> None:
        cause = ""
        try:
            while True:
                jitter = random.uniform(0.95, 1)  # clients that have started together drift apart
                await asyncio.sleep(self._renewed_at + jitter * self._ttl / 4 - now())
                async with time_limit(self._lease_remaining):
                    sent = await self.transport.send_renewal(self.renewal, timeout=self._lease_remaining, patience=self._patience)
                if not self._lease_remaining:  # a late response must not revive the lease
                    return
                self._renewed_at = sent
        except (TimeoutError, UnavailableError):
            pass
        except LostError:
            cause = "it has expired, or another client has ended it"
        except ConcordError as error:
            cause = str(error)
        finally:
            self._end(cause)

    async def _clean_up(self) -> None:
        try:
            for request in filter(None, [self.undo, *self.cleanup]):
                with suppress(LostError):
                    await self.transport.send(request, timeout=min(self._ttl, self.transport.timeout), patience=self._patience)
        except ConcordError as error:
            log.info("cannot release %s, which expires instead: %s", self.what, error)
        finally:
            self.transport.resources.discard(self)


def with_lease(request: Request, keeper: Keeper) -> Request:
    return replace(request, query={**request.query, "lease": keeper.id})


async def acquire(
    transport: Transport,
    what: str,
    request: Request,
    *,
    ttl: float,
    wait: float | None,
    undo: Request | None = None,
    failures: Failures | None = None,
) -> tuple[Keeper, Any] | None:
    """Wait for a lock or a job. Return its lease and the response, or None after ``wait`` seconds.

    A caller that repeats the call after errors passes its own ``failures``.
    """
    failures = failures or Failures(f"the wait for {what} continues after an error", f"the wait for {what} works again")
    deadline = math.inf if wait is None else now() + seconds(wait)
    while True:
        try:
            keeper = await Keeper(transport, what, ttl).start()
            if undo:
                keeper.undo = with_lease(undo, keeper)
            body = None
            try:
                body = await _poll(keeper, with_lease(request, keeper), deadline, failures)
            finally:
                if not body:
                    await keeper.close()
            keeper.renewal, keeper.delivered = with_lease(Request("PUT", request.path), keeper), True
            return (keeper, body) if body else None
        except (LostError, UnavailableError) as error:
            transport.check_open()
            if now() >= deadline or not transport.has_worked:  # without any response, the settings are probably wrong
                raise
            failures.record(error)
            await asyncio.sleep(0.1)


async def _poll(keeper: Keeper, request: Request, deadline: float, failures: Failures) -> Any:
    """Use short waits, which reveal a paused member. The lease keeps the place among the waiting clients."""
    while True:
        body = None
        with suppress(LockHeldError):
            body, _ = await keeper.transport.send(replace(request, wait=min(_POLL_SECONDS, max(0, deadline - now()))))
        if not keeper.remaining:
            raise keeper.lost_error()
        failures.end()
        if body or now() >= deadline:
            return body
