"""The connections of a client. A handshake that its attempt no longer needs finishes for the next one."""

import asyncio
import math
from collections import Counter, defaultdict
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakSet

from ._attempts import LINGER, Attempt
from ._budget import PROMPT_SECONDS, Budget
from ._connection import Connection
from ._errors import ConcordError, NoResponseError, SettingsError, unavailable
from ._members import Members
from ._refusals import Refusals
from ._settings import Endpoint
from ._time import now

_MAX_IDLE = 64
_TLS_RELOAD_SECONDS = 5


class _Handshake(NamedTuple):
    task: asyncio.Task[Connection | ConcordError]
    started_at: float


class Pool:
    def __init__(self, members: Members, budget: Budget) -> None:
        self._members = members
        self._budget = budget
        settings = members.settings
        self._tls = settings.read_tls() if any(endpoint.tls for endpoint in settings.members()) else None
        self._tls_read_at, self._tls_settings = now(), settings
        self._closed = False
        self._connections: WeakSet[Connection] = WeakSet()
        self._handshakes: set[asyncio.Task[Connection | ConcordError]] = set()
        self._idle: defaultdict[Endpoint, list[Connection]] = defaultdict(list)
        self._spare: defaultdict[Endpoint, list[_Handshake]] = defaultdict(list)
        self._trusted_since: dict[Endpoint, float] = {}
        self._refusals: defaultdict[Endpoint, Refusals] = defaultdict(Refusals)
        self._given_up: Counter[Endpoint] = Counter()
        """The connections that were closed after a timeout. The replacement of each costs a token."""

    async def take(self, attempt: Attempt) -> Connection:
        endpoint = attempt.endpoint
        while not self._closed:
            self._tidy(endpoint)
            if not attempt.needs_new_connection:
                if self._idle[endpoint]:
                    return await self._reuse_or_replace(self._idle[endpoint].pop())
                if self._spare[endpoint]:
                    return await self._finish(endpoint, self._spare[endpoint].pop())
            if self._may_connect(attempt):
                return await self._finish(endpoint, self._start_handshake(endpoint))
            delay = self._budget.redials.overload_left() or self._budget.delay(is_renewal=attempt.is_renewal)
            await self._budget.wait(delay, asyncio.Event())
        raise unavailable("the client is closed")

    def release(self, attempt: Attempt) -> None:
        """Take the connection back after a complete response."""
        connection, attempt.connection = attempt.connection, None
        if not connection:
            return
        attempt.progressed_at = now()
        if connection.recycle():
            self._keep(connection)
        else:
            connection.close()

    def give_up(self, attempt: Attempt) -> None:
        """Close the connection of an attempt that nobody awaits."""
        if not attempt.connection or attempt.connection.closed:
            return
        if attempt.is_overdue and not attempt.is_replaced:
            self._given_up[attempt.endpoint] += 1
        attempt.connection.close()

    def record_success(self, connection: Connection) -> None:
        connection.worked_at = now()
        self._refusals[connection.endpoint].record_success()

    def record_refusal(self, connection: Connection) -> None:
        self._refusals[connection.endpoint].record(connection)

    def has_timed_out(self, endpoint: Endpoint) -> bool:
        return self._given_up[endpoint] > 0

    def forgive(self, endpoint: Endpoint) -> None:
        """Make new connections free again, because the member no longer causes timeouts."""
        self._given_up.pop(endpoint, None)

    def distrust(self, endpoint: Endpoint, before: float) -> None:
        """Drop the idle connections and spare handshakes that have not worked since a time."""
        self._trusted_since[endpoint] = before

    def close(self) -> None:
        self._closed = True
        for handshake in self._handshakes:
            handshake.cancel()
        for connection in self._connections:
            connection.close()

    async def _reuse_or_replace(self, connection: Connection) -> Connection:
        endpoint = connection.endpoint
        refusals = self._refusals[endpoint]
        if refusals.suspects(connection) and refusals.take_replacement():
            connection.close()
            return await self._finish(endpoint, self._start_handshake(endpoint))
        return connection

    def _may_connect(self, attempt: Attempt) -> bool:
        if not self._given_up[attempt.endpoint]:
            return True
        if self._budget.redials.overload_left() > 0:
            return attempt.is_redial
        is_paid = attempt.is_paid or self._budget.take(is_renewal=attempt.is_renewal)
        if is_paid:
            self._given_up[attempt.endpoint] -= 1
            self._budget.redials.record()
        return is_paid

    def _keep(self, connection: Connection) -> None:
        idle = self._idle[connection.endpoint]
        if len(idle) < _MAX_IDLE:
            idle.append(connection)
        else:
            connection.close()

    def _tidy(self, endpoint: Endpoint) -> None:
        """Collect the finished handshakes, remove what is closed or distrusted, and put the best connection last."""
        trusted_since = self._trusted_since.get(endpoint, -math.inf)
        for handshake in self._spare.pop(endpoint, []):
            task = handshake.task
            if task.done():
                if not task.cancelled() and isinstance(connection := task.result(), Connection):
                    self._keep(connection)
            elif handshake.started_at < trusted_since:
                task.cancel()
            else:
                self._spare[endpoint].append(handshake)
        for connection in self._idle[endpoint]:
            if connection.worked_at < trusted_since:
                connection.close()
        self._idle[endpoint] = [connection for connection in self._idle[endpoint] if not connection.closed]
        self._idle[endpoint].sort(key=lambda connection: connection.worked_at)

    def _start_handshake(self, endpoint: Endpoint) -> _Handshake:
        self._reload_tls(endpoint)
        task = asyncio.create_task(self._connect(endpoint))
        self._handshakes.add(task)
        task.add_done_callback(self._handshakes.discard)
        return _Handshake(task, now())

    async def _finish(self, endpoint: Endpoint, handshake: _Handshake) -> Connection:
        try:
            await asyncio.wait([handshake.task])
        except asyncio.CancelledError:
            self._spare[endpoint].append(handshake)
            raise
        if self._closed or handshake.task.cancelled():
            raise unavailable("the client is closed")
        if isinstance(result := handshake.task.result(), ConcordError):
            raise result
        return result

    async def _connect(self, endpoint: Endpoint) -> Connection | ConcordError:
        """Return the error, because no attempt may be left to catch it."""
        tls = self._tls if endpoint.tls else None
        began, has_socket = now(), asyncio.Event()
        try:
            connection = await Connection.open(endpoint, tls, self._members.settings.tls_server_name, LINGER, has_socket)
        except ConcordError as error:
            # A member whose own limit for the handshake has passed simply closes the connection.
            if isinstance(error, NoResponseError) or now() - began > PROMPT_SECONDS:
                self._given_up[endpoint] += 1
                if has_socket.is_set():
                    self._budget.redials.record_late_handshake(began)
            else:
                self.forgive(endpoint)
            return error
        self._budget.record_progress()
        self._connections.add(connection)
        return connection

    def _reload_tls(self, endpoint: Endpoint) -> None:
        settings = self._members.settings
        outdated = (settings.tls_ca or settings.tls_cert) and now() - self._tls_read_at > _TLS_RELOAD_SECONDS
        if endpoint.tls and not self._tls:
            self._tls = settings.read_tls()
        elif outdated or self._tls_settings != settings:
            with suppress(SettingsError):  # another program is replacing the files
                self._tls, self._tls_read_at, self._tls_settings = settings.read_tls(), now(), settings
