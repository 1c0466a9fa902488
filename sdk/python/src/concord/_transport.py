"""Sends requests to the members: failover, retries, request IDs and logins."""

import asyncio
import copy
import itertools
import json
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Any, NamedTuple, Self, TypeVar
from weakref import ref

import h11

from ._attempts import LINGER, PATIENCE, Attempt
from ._budget import PROMPT_SECONDS
from ._call import Call, Kind
from ._errors import (
    AccessError,
    ClosedError,
    ConcordError,
    NoResponseError,
    SettingsError,
    from_json,
    is_out_of_service,
    is_temporary,
    unavailable,
)
from ._failover import Failover
from ._failures import log
from ._jwt import JWTSource
from ._resource import Resource, close_after
from ._settings import Endpoint, Settings
from ._time import now, time_limit
from ._wire import Request

T = TypeVar("T")

_MAX_CALLS = 32
_SHORT_WAIT = 0.05
"""A repeated wait for a lock or job asks for a prompt response, which other streams await. Without any wait, it would lose its place."""


def _request_ids() -> Iterator[str]:
    client = secrets.token_hex(16)
    return (f"{client}:{sequence}" for sequence in itertools.count(1))


def _retry_after(response: h11.Response) -> float:
    seconds = dict(response.headers).get(b"retry-after", b"")
    return float(seconds) if seconds.isdigit() else 0


class _FailedLogin(NamedTuple):
    attempt: Attempt
    error: ConcordError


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
        self.failover = Failover(settings)
        self._token = settings.read_token()
        self._jwt = JWTSource(settings.jwt_source) if settings.jwt_source else None
        self._renewal: asyncio.TimerHandle | None = None
        self._renewing: asyncio.Task[None] | None = None
        self._logs_in = self._needs_login = bool(settings.user or self._jwt)
        self._logins: dict[asyncio.Task[_FailedLogin | None], Endpoint] = {}
        """The running logins, oldest first."""
        self._denier: Endpoint | None = None
        # Members retain only the latest results of each client ID, so each sequence has one open
        # request at most.
        self._sequences: list[Iterator[str]] = []
        self._calls = asyncio.Semaphore(_MAX_CALLS)

    @property
    def settings(self) -> Settings:
        return self.failover.members.settings

    @property
    def token(self) -> str:
        return self._token

    def bind(self) -> Self:
        """Use the current event loop. The loop would otherwise retain the connections of a client that was never closed."""
        close_after(self, self.failover.pool.close)
        return self

    def check_open(self) -> None:
        if self.closing.is_set():
            raise ClosedError("the client is closed")

    async def close(self) -> None:
        self.closing.set()
        try:
            await asyncio.gather(*(resource.close() for resource in self.resources))
        finally:
            for work in (self._renewal, self._renewing, *self._logins):
                if work:
                    work.cancel()
            self.failover.close()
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
            request = replace(request, query={**request.query, "request-id": next(ids)})
        try:
            limit = (self.timeout if timeout is None else timeout) + request.delay
            kind = Kind.STREAM if request.wait else Kind.PLAIN
            return await self.retry(partial(self._send_once, request), timeout=limit, patience=patience, request=request, kind=kind)
        finally:
            if ids:
                self._sequences.append(ids)

    async def send_renewal(self, request: Request, *, timeout: float, patience: float) -> float:
        """Like ``send``, but the request takes precedence over other work. Return the start time of the successful attempt."""
        with self.failover.resumption.renewal():
            send = partial(self._send_once, request)
            _, sent = await self.retry(send, timeout=timeout, patience=patience, request=request, kind=Kind.RENEWAL)
        return sent

    async def _send_once(self, request: Request, attempt: Attempt) -> tuple[Any, float]:
        if request.wait and attempt.is_first:
            attempt.may_linger = False  # it could receive a job that nobody runs
        elif request.wait:
            request = replace(request, wait=min(request.wait, _SHORT_WAIT))
        sent = now()
        async with self.exchange(attempt, request):
            body = await self._read_json(attempt)
        return body, sent

    async def retry(
        self,
        run: Callable[[Attempt], Awaitable[T]],
        *,
        timeout: float,
        patience: float = PATIENCE,
        request: Request | None = None,
        kind: Kind = Kind.PLAIN,
        stalled: tuple[Attempt, Coroutine[Any, Any, T]] | None = None,
    ) -> T:
        """Call ``run`` for one member after another, until an attempt succeeds or fails permanently, or the call times out.

        ``stalled`` is an open attempt with its remaining work, which competes with the new ones.
        """
        writes = request is not None and request.method != "GET"
        has_unknown_error, rejections, token = False, 0, self._token

        def is_unknown() -> bool:
            return writes and (has_unknown_error or any(attempt.is_sent for attempt in call.silent))

        def start(attempt: Attempt) -> Coroutine[Any, Any, T]:
            nonlocal token
            has_other_token = token != self._token and not self._logs_in
            if has_other_token and request and request.once and is_unknown():
                # Members store the result of a request ID for one token or user, so another token
                # would repeat the write.
                raise unavailable("the token was replaced during the call; the write may or may not have happened", outcome_unknown=True)
            token = attempt.token = self._token
            for earlier in call.silent:
                if has_other_token and not earlier.is_sent:  # it must not send the old token when it gets its connection
                    earlier.token = token
            return self._run_logged_in(run, attempt)

        call, is_cancelled = Call(self.failover, start, kind, timeout, patience), False
        try:
            if stalled:
                call.adopt(*stalled)
            while attempt := await call.next_ended():
                try:
                    result = call.result(attempt)
                except ConcordError as error:
                    has_unknown_error |= error.outcome_unknown
                    if isinstance(error, AccessError):
                        self._denier = attempt.endpoint
                        rejections += 1
                        if rejections <= 3 and self._replace_token(attempt.token, error):
                            call.repeat(attempt)
                            continue
                    if not is_temporary(error):
                        call.record_response(attempt)
                        # Another attempt can still wait in a member that is cut off, and members do
                        # not retain errors.
                        error.outcome_unknown |= is_unknown()
                        raise
                    call.record_failure(attempt, error)
                else:
                    call.record_response(attempt)
                    self.last_success = now()
                    self.has_worked = True
                    return result
        except asyncio.CancelledError:
            is_cancelled = True
            raise
        finally:
            call.end(is_cancelled=is_cancelled)
        raise self._failure_of(call, unknown=is_unknown())

    async def _run_logged_in(self, run: Callable[[Attempt], Awaitable[T]], attempt: Attempt) -> T:
        if self._needs_login:
            await self._await_login(attempt)
            attempt.progressed_at = now()
            attempt.needs_new_connection = False  # that of the login works
        if self._logs_in:
            attempt.token = self._token
        return await run(attempt)

    def _failure_of(self, call: Call[T], *, unknown: bool) -> ConcordError:
        if self.failover.closed:
            return ClosedError("the client is closed", outcome_unknown=unknown)
        # An attempt that the timeout has cut short must not hide the cause.
        failures = {attempt.endpoint: NoResponseError() for attempt in call.silent} | call.failures
        outcome = "; the write may or may not have happened" if unknown else ""
        causes = "".join(f"; {endpoint}: {error}" for endpoint, error in (self.failover.members.problems() | failures).items())
        timed_out = unavailable(f"no member has completed the request in time{outcome}{causes}", outcome_unknown=unknown)
        timed_out.reason = next((error.reason for error in failures.values() if error.reason != "OTHER"), "OTHER")
        if call.has_timed_out:
            timed_out.__cause__ = NoResponseError()
        return timed_out

    async def was_denied_by(self, cluster: str) -> bool | None:
        """Report whether the member that has last denied access belongs to the cluster with this ID. None means unknown."""
        if not self._denier:
            return None
        request = Request("GET", "/v1/login", headers={"Concord-Cluster": cluster})  # needs no valid credentials
        try:
            async with time_limit(PATIENCE):
                await self._send_once(request, Attempt(self._denier, token=self._token))
        except TimeoutError:
            return None
        except ConcordError as error:
            return False if error.reason == "OTHER_CLUSTER" else None
        return True

    @asynccontextmanager
    async def exchange(self, attempt: Attempt, request: Request) -> AsyncIterator[h11.Response]:
        """Send a request once, and provide a successful response whose body is unread. An exception closes the connection."""
        target, content = request.target(), request.content
        headers = {"Accept": "application/json", "User-Agent": "concord-python", **request.headers}
        if content:
            headers["Content-Type"] = "application/octet-stream" if isinstance(request.body, bytes) else "application/json"
        pool = self.failover.pool
        connection = attempt.connection = await pool.take(attempt)
        if attempt.token:  # it can change until the attempt is sent
            headers["Authorization"] = f"Bearer {attempt.token}"
        attempt.progressed_at = now()
        attempt.delay = request.delay
        attempt.is_sent = True
        try:
            response = await connection.request(request.method, target, headers, content)
            self._record_head(attempt, response)
            if response.status_code < HTTPStatus.INTERNAL_SERVER_ERROR:
                pool.record_success(connection)
            if response.status_code < 300:
                yield response
                return
            body = await self._read_json(attempt)
        except asyncio.CancelledError:
            pool.give_up(attempt)
            raise
        except BaseException:
            if attempt.connection:
                connection.close()
            raise
        error = from_json(body)
        if is_out_of_service(attempt.status, error):
            pool.record_refusal(connection)
        raise error

    def _record_head(self, attempt: Attempt, response: h11.Response) -> None:
        attempt.status = response.status_code
        attempt.delay = 0
        attempt.retry_at = now() + _retry_after(response)
        self.failover.budget.record_progress()
        if now() - attempt.progressed_at < PROMPT_SECONDS:
            self.failover.budget.record_prompt_response()
            self.failover.pool.forgive(attempt.endpoint)

    async def _read_json(self, attempt: Attempt) -> Any:
        assert attempt.connection
        data, status = await attempt.connection.read_all(), attempt.status
        self.failover.pool.release(attempt)
        try:
            body = json.loads(data)
        except ValueError:
            body = None
        if not isinstance(body, dict) or (status >= 300 and not {"code", "reason", "message", "outcome"} <= body.keys()):
            message = f"unexpected response with the status {status}: {data[:200].decode(errors='replace').strip()!r}"
            raise ConcordError(message) if 300 <= status < 500 and status != 429 else unavailable(message, outcome_unknown=True)
        return body

    async def _await_login(self, attempt: Attempt) -> None:
        """Calls share the newest login at an endpoint, but a paid copy starts its own. A login outlives its call, for later ones."""
        running = [login for login, endpoint in self._logins.items() if endpoint == attempt.endpoint and not login.done()]
        login = running[-1] if running and not attempt.is_paid else self._start_login(attempt)
        await asyncio.wait([login])
        if login.cancelled():
            raise unavailable("the login has not finished")
        if refusal := login.result():
            attempt.status, attempt.retry_at = refusal.attempt.status, refusal.attempt.retry_at
            raise copy.copy(refusal.error)  # each call sets its own outcome

    def _start_login(self, attempt: Attempt) -> asyncio.Task[_FailedLogin | None]:
        login = asyncio.create_task(self._log_in(replace(attempt)))
        self._logins[login] = attempt.endpoint
        login.add_done_callback(self._logins.pop)
        return login

    async def _log_in(self, attempt: Attempt) -> _FailedLogin | None:
        """Return the error, because no call may be left to catch it."""
        try:
            async with time_limit(max(LINGER, self.timeout / 2)):
                if self._jwt:
                    await self._send_jwt(self._jwt, attempt)
                else:
                    await self._send_password(attempt)
        except TimeoutError:
            return _FailedLogin(attempt, NoResponseError("the login has not finished"))
        except ConcordError as error:
            if error.reason != "AUTH_NOT_ENABLED":
                error.outcome_unknown = False  # the request of the caller was not sent
                return _FailedLogin(attempt, error)
        self._needs_login = False
        return None

    async def _send_password(self, attempt: Attempt) -> None:
        credentials = {"user": self.settings.user, "password": self.settings.password}
        request = Request("POST", "/v1/login", body=credentials, headers={"Concord-Cookie": "true"})
        async with self.exchange(attempt, request) as response:
            await self._read_json(attempt)
        cookies = (value.decode() for name, value in response.headers if name == b"set-cookie" and value.startswith(b"concord"))
        self._accept_token(attempt, next(cookies, "").partition(";")[0].partition("=")[2])

    async def _send_jwt(self, source: JWTSource, attempt: Attempt) -> None:
        """Log in, or extend the token. An extended token remains the same, so streams continue."""
        jwt = await source.read(LINGER)
        awaits_jwt = self._renewal is not None and self.settings.jwt_source.startswith("file:")
        request = Request("POST", "/v1/login/jwt", body={"jwt": jwt, "token": self._token, "awaits_jwt": awaits_jwt})
        async with self.exchange(attempt, request):
            login = await self._read_json(attempt)
        if self._accept_token(attempt, login["token"]):
            ttl = login["ttl_ms"] / 1000
            self._renew_after(ttl / 3, source, ttl)

    def _accept_token(self, login: Attempt, token: str) -> bool:
        """Use the token of a login, unless another login was faster. Calls and streams already use that one."""
        is_first = self._needs_login or self._token == login.token
        if is_first:
            self._token = token
        return is_first

    def _renew_after(self, seconds: float, source: JWTSource, ttl: float) -> None:
        owner = ref(self)  # the timer must not retain a client that was never closed

        def start() -> None:
            if (transport := owner()) and not transport.failover.closed:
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
