"""Sends requests to the members: failover, retries, request IDs and logins."""

import asyncio
import copy
import itertools
import json
import random
import secrets
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Self, TypeVar
from weakref import WeakSet, ref

import h11

from ._attempts import OpenAttempts
from ._connection import Connection
from ._errors import AccessError, ClosedError, ConcordError, SettingsError, from_json, is_temporary, unavailable
from ._failures import log, sleep
from ._jwt import JWTSource
from ._members import Members
from ._resource import Resource, close_after
from ._settings import Endpoint, Settings
from ._wire import Request

T = TypeVar("T")

PATIENCE = 2.0
"""The seconds without data after which a member counts as paused. The time grows if all members are that slow."""
_MAX_CALLS = 32
_MAX_SLOW_ATTEMPTS = 2
"""Each open attempt of a renewal needs a connection. Two suffice for a slow cluster with one paused member."""
_TLS_RELOAD_SECONDS = 5


def now() -> float:
    """Read a monotonic clock. On Linux, it also runs while the machine is suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()


def _request_ids() -> Iterator[str]:
    client = secrets.token_hex(16)
    return (f"{client}:{sequence}" for sequence in itertools.count(1))


def _close_all(connections: WeakSet[Connection]) -> None:
    for connection in connections:
        connection.close()


class Transport:
    """The state of a client in one event loop."""

    def __init__(self, settings: Settings, timeout: float) -> None:
        self.timeout = timeout
        self.last_success = 0.0
        self.has_worked = False
        """A request has succeeded with these settings, in this process or in one that has saved a cache."""
        self.resources: set[Resource] = set()
        self.closing = asyncio.Event()
        """Is set at the start of ``close``. Requests that release resources are still possible then."""
        self.failed = False
        """An exception of the program closes the client, so its jobs count their attempts."""
        self._closed = asyncio.Event()
        self._members = Members(settings)
        self._tls = settings.read_tls() if any(endpoint.tls for endpoint in settings.members()) else None
        self._tls_read_at, self._tls_settings = now(), settings
        self._token = settings.read_token()
        self._jwt = JWTSource(settings.jwt_source) if settings.jwt_source else None
        self._renewal: asyncio.TimerHandle | None = None
        self._renewing: asyncio.Task[None] | None = None
        self._logs_in = self._needs_login = bool(settings.user or self._jwt)
        self._logins: dict[Endpoint, asyncio.Task[ConcordError | None]] = {}
        self._denier: Endpoint | None = None
        self._connections: WeakSet[Connection] = WeakSet()
        self._idle: dict[Endpoint, list[Connection]] = {}
        # Members retain only the latest results of each client ID, so each sequence has one open
        # request at most.
        self._sequences: list[Iterator[str]] = []
        self._calls = asyncio.Semaphore(_MAX_CALLS)

    @property
    def settings(self) -> Settings:
        return self._members.settings

    @property
    def token(self) -> str:
        return self._token

    def bind(self) -> Self:
        """Use the current event loop. The loop would otherwise retain the connections of a client that was never closed."""
        close_after(self, partial(_close_all, self._connections))
        return self

    def check_open(self) -> None:
        if self.closing.is_set():
            raise ClosedError("the client is closed")

    async def close(self) -> None:
        self.closing.set()
        try:
            await asyncio.gather(*(resource.close() for resource in self.resources))
        finally:
            self._closed.set()
            for work in (self._renewal, self._renewing, *self._logins.values()):
                if work:
                    work.cancel()
            self._members.close()
            _close_all(self._connections)
        await asyncio.sleep(0)  # the loop closes the sockets

    async def call(self, request: Request) -> Any:
        """Return the JSON response. The wait behind other calls counts towards the timeout only while these calls fail."""
        started = now()
        async with self._calls:
            body, _ = await self.send(request, timeout=max(started, self.last_success) + self.timeout - now())
            return body

    async def send(self, request: Request, *, timeout: float | None = None, patience: float = PATIENCE) -> tuple[Any, float]:
        """Return the JSON response, and the start time of the successful attempt. The request does not wait behind others."""
        ids = None
        if request.once:
            ids = self._sequences.pop() if self._sequences else _request_ids()
            # An old member would ignore the header for request IDs, but it rejects the parameter.
            request = replace(request, query={**request.query, "request-id": next(ids)})
        try:
            limit = (self.timeout if timeout is None else timeout) + request.delay
            return await self.retry(partial(self._send_once, request), timeout=limit, patience=patience, request=request)
        finally:
            if ids:
                self._sequences.append(ids)

    async def send_renewal(self, request: Request, *, timeout: float, patience: float) -> float:
        """Like ``send``, but slow attempts stay open, and the first response counts. Return the start time of its attempt."""
        attempts: OpenAttempts[tuple[Any, float]] = OpenAttempts()

        async def attempt(endpoint: Endpoint, patience: float) -> tuple[Any, float]:
            may_stay_open = len(attempts) < _MAX_SLOW_ATTEMPTS
            return await attempts.add(self._send_once(request, endpoint, timeout if may_stay_open else patience), patience)

        try:
            _, sent = await self.retry(attempt, timeout=timeout, patience=patience, request=request)
        finally:
            await attempts.close()
        return sent

    async def _send_once(self, request: Request, endpoint: Endpoint, patience: float) -> tuple[Any, float]:
        sent = now()
        async with self.exchange(endpoint, request, patience + request.delay) as (connection, response):
            body = await self._read_json(connection, response, patience)
        return body, sent

    async def retry(
        self,
        attempt: Callable[[Endpoint, float], Awaitable[T]],
        *,
        timeout: float,
        patience: float = PATIENCE,
        request: Request | None = None,
    ) -> T:
        """Call ``attempt`` for one member after another, until it succeeds, fails permanently or times out."""
        started, unknown, rejections, tries, token = now(), False, 0, 0, self._token
        failures: dict[Endpoint, ConcordError] = {}
        tried: set[Endpoint] = set()  # the failures of other calls must not keep this call from a member
        while True:
            endpoints = await self._members.best_first(started + timeout - now())
            if (left := started + timeout - now()) <= 0 or self._closed.is_set():
                break
            tries += 1
            if not (endpoint := next((endpoint for endpoint in endpoints if endpoint not in tried), None)):
                tried.clear()
                await sleep(min(0.02 * tries, patience / 2, left) * random.uniform(0.5, 1), unless=self._closed)
                continue
            if unknown and request and request.once and token != self._token and not self._logs_in:
                # Members store the result of a request ID for one token or user, so another token
                # would repeat the write.
                raise unavailable("the token was replaced during the call; the write may or may not have happened", outcome_unknown=True)
            token = self._token
            limit = min(left, max(min(patience, timeout / min(3, len(endpoints))), (now() - started) / 2))
            try:
                if self._needs_login:
                    await self._await_login(endpoint, limit, timeout=left)
                token = self._token
                result = await attempt(endpoint, min(limit, started + timeout - now()))
            except ConcordError as error:
                unknown |= request is not None and request.method != "GET" and error.outcome_unknown
                if isinstance(error, AccessError):
                    self._denier = endpoint
                    rejections += 1
                    if rejections <= 3 and self._replace_token(token, error):
                        continue
                if not is_temporary(error):
                    # An earlier attempt can still wait in a member that is cut off, and members do
                    # not retain errors.
                    error.outcome_unknown |= unknown
                    raise
                if limit < left or endpoint not in failures:  # a shortened attempt must not hide the cause
                    failures[endpoint] = error
                self.record_failure(endpoint, error)
            else:
                self.last_success = now()
                self.has_worked = True
                return result
            tried.add(endpoint)
        if self._closed.is_set():
            raise ClosedError("the client is closed", outcome_unknown=unknown)
        outcome = "; the write may or may not have happened" if unknown else ""
        causes = "".join(f"; {endpoint}: {error}" for endpoint, error in (self._members.problems() | failures).items())
        timed_out = unavailable(f"no member has completed the request in time{outcome}{causes}", outcome_unknown=unknown)
        timed_out.reason = next((error.reason for error in failures.values() if error.reason != "OTHER"), "OTHER")
        raise timed_out

    async def was_denied_by(self, cluster: str) -> bool | None:
        """Report whether the member that has last denied access belongs to the cluster with this ID. None means unknown."""
        if not self._denier:
            return None
        request = Request("GET", "/v1/login", headers={"Concord-Cluster": cluster})  # needs no valid credentials
        try:
            await self._send_once(request, self._denier, PATIENCE)
        except ConcordError as error:
            return False if error.reason == "OTHER_CLUSTER" else None
        return True

    def record_failure(self, endpoint: Endpoint, error: ConcordError) -> None:
        log.debug("request to %s failed: %s", endpoint, error)
        self._members.failures[endpoint] += 1
        self._members.refresh()
        for connection in self._idle.pop(endpoint, []):  # each of them could cost another timeout
            connection.close()

    @asynccontextmanager
    async def exchange(self, endpoint: Endpoint, request: Request, patience: float) -> AsyncIterator[tuple[Connection, h11.Response]]:
        """Send a request once, and provide a successful response whose body is unread. An exception closes the connection."""
        target, content = request.target(), request.content
        headers = {"Accept": "application/json", "User-Agent": "concord-python", **request.headers}
        if content:
            headers["Content-Type"] = "application/octet-stream" if isinstance(request.body, bytes) else "application/json"
        if self._token:
            headers["Authorization"] = f"Bearer {self._token}"
        connection = await self._connect(endpoint, patience - request.delay)
        try:
            response = await connection.request(request.method, target, headers, content, patience)
            if response.status_code < 300:
                self._members.failures[endpoint] = 0
                yield connection, response
                return
            body = await self._read_json(connection, response, patience)
        except BaseException:
            connection.close()
            raise
        raise from_json(body)

    async def _read_json(self, connection: Connection, response: h11.Response, patience: float) -> Any:
        data, status = await connection.read_all(patience), response.status_code
        try:
            body = json.loads(data)
        except ValueError:
            body = None
        if not isinstance(body, dict) or (status >= 300 and not {"code", "message"} <= body.keys()):
            message = f"unexpected response with the status {status}: {data[:200].decode(errors='replace').strip()!r}"
            raise ConcordError(message) if 300 <= status < 500 and status != 429 else unavailable(message, outcome_unknown=True)
        idle = self._idle.setdefault(connection.endpoint, [])
        if len(idle) < 2 * _MAX_CALLS and connection.recycle():
            idle.append(connection)
        else:
            connection.close()
        return body

    async def _connect(self, endpoint: Endpoint, patience: float) -> Connection:
        while self._idle.get(endpoint):
            if not (connection := self._idle[endpoint].pop()).closed:
                return connection
        outdated = (self.settings.tls_ca or self.settings.tls_cert) and now() - self._tls_read_at > _TLS_RELOAD_SECONDS
        if endpoint.tls and not self._tls:
            self._tls = self.settings.read_tls()
        elif outdated or self._tls_settings != self.settings:
            with suppress(SettingsError):  # another program is replacing the files
                self._tls, self._tls_read_at, self._tls_settings = self.settings.read_tls(), now(), self.settings
        connection = await Connection.open(endpoint, self._tls if endpoint.tls else None, self.settings.tls_server_name, patience)
        if self._closed.is_set():
            connection.close()
            raise unavailable("the client is closed")
        self._connections.add(connection)
        return connection

    async def _await_login(self, endpoint: Endpoint, patience: float, *, timeout: float) -> None:
        """Calls share the login at a member. It outlives a call whose timeout ends, so that a later call can use it."""
        if not (login := self._logins.get(endpoint)):
            login = self._logins[endpoint] = asyncio.create_task(self._log_in(endpoint, max(patience, PATIENCE)))
        await asyncio.wait([login], timeout=timeout)
        if not login.done() or login.cancelled():
            raise unavailable("the login has not finished")
        if error := login.result():
            raise copy.copy(error)  # each call sets its own outcome

    async def _log_in(self, endpoint: Endpoint, patience: float) -> ConcordError | None:
        """Return the error, because no call may be left to catch it."""
        try:
            if self._jwt:
                await self._send_jwt(self._jwt, endpoint, patience)
            else:
                await self._send_password(endpoint, patience)
        except ConcordError as error:
            if error.reason != "AUTH_NOT_ENABLED":
                error.outcome_unknown = False  # the request of the caller was not sent
                return error
        finally:
            del self._logins[endpoint]
        self._needs_login = False
        return None

    async def _send_password(self, endpoint: Endpoint, patience: float) -> None:
        credentials = {"user": self.settings.user, "password": self.settings.password}
        request = Request("POST", "/v1/login", body=credentials, headers={"Concord-Cookie": "true"})
        async with self.exchange(endpoint, request, patience) as (connection, response):
            await self._read_json(connection, response, patience)
        cookies = (value.decode() for name, value in response.headers if name == b"set-cookie" and value.startswith(b"concord"))
        self._token = next(cookies, "").partition(";")[0].partition("=")[2]

    async def _send_jwt(self, source: JWTSource, endpoint: Endpoint, patience: float) -> None:
        """Log in, or extend the token. An extended token remains the same, so streams continue."""
        jwt = await source.read(max(patience, PATIENCE))
        awaits_jwt = self._renewal is not None and self.settings.jwt_source.startswith("file:")
        request = Request("POST", "/v1/login/jwt", body={"jwt": jwt, "token": self._token, "awaits_jwt": awaits_jwt})
        async with self.exchange(endpoint, request, patience) as (connection, response):
            login = await self._read_json(connection, response, patience)
        self._token, ttl = login["token"], login["ttl_ms"] / 1000
        self._renew_after(ttl / 3, source, ttl)

    def _renew_after(self, seconds: float, source: JWTSource, ttl: float) -> None:
        owner = ref(self)  # the timer must not retain a client that was never closed

        def start() -> None:
            if (transport := owner()) and not transport._closed.is_set():
                transport._renewing = asyncio.ensure_future(transport._renew(source, ttl))

        if self._renewal:
            self._renewal.cancel()
        self._renewal = asyncio.get_running_loop().call_later(seconds, start)

    async def _renew(self, source: JWTSource, ttl: float) -> None:
        try:
            await self.retry(partial(self._send_jwt, source), timeout=min(ttl / 3, 15))
        except ConcordError as error:
            log.debug("the login is not renewed: %s", error)  # a call after its expiry raises the cause
            self._renew_after(min(ttl / 12, 60), source, ttl)

    def _replace_token(self, rejected: str, error: AccessError) -> bool:
        """Report whether the next attempt has another token."""
        if not self._logs_in:
            with suppress(SettingsError):
                self._token = self.settings.reloaded().read_token()
            return self._token != rejected
        if error.reason in ("AUTH_FAILED", "LOGIN_REFUSED") or (error.code == "permission_denied" and rejected):
            return False
        if self._token == rejected:
            self._token, self._needs_login = "", True
        return True
