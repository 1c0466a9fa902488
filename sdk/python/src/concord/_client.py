"""The client for asyncio. The blocking client calls the same code."""

import asyncio
import inspect
import os
import random
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from types import TracebackType
from typing import Any, ClassVar, Literal, TypeVar, Unpack, overload

from . import _keys
from ._cache import Cache
from ._cachefile import CacheFile
from ._config import ConfigKeys, parse_nested
from ._errors import ClosedError, ConcordError, ConditionFailedError, LockHeldError, is_orderly_stop
from ._failures import log
from ._keeper import Keeper, acquire
from ._keys import Condition, Entry, Fence, Operation, OperationResult, Reading, TxnResult, write_headers
from ._live import AsyncLive
from ._locks import AsyncLeadership, AsyncLease, AsyncLock, Leader, decode_leader
from ._queues import AsyncQueue
from ._report import Report
from ._resource import Opening, Resource, opening
from ._services import AsyncRegistration, Instance, InstanceCopy, decode_instances, tag_list
from ._settings import Options, Settings, StrPath, resolve
from ._stream import Stream
from ._threads import in_thread
from ._time import now
from ._transport import Transport
from ._watch import AsyncWatch
from ._wire import Request, Value, duration, route, seconds, to_bytes, without_none

T = TypeVar("T")
V = TypeVar("V", bound=Value)
_PAGE_KEYS = 500


class TestMember:
    """The member of one test. A later one can have the same port."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings


class AsyncClient(Resource):
    """A client for asyncio. All times are in seconds.

    Without arguments, it finds the cluster as the command line does: in CONCORD_PROFILE, in CONCORD_ENDPOINTS and the
    related variables, in the user's only profile, or at 127.0.0.1:2379. It connects at the first call.

    Args:
        endpoints: The client addresses of the members, as ``HOST:PORT`` or ``https://HOST:PORT``.
        timeout: The time for which a request is repeated while no member completes it.
        options: ``profile``; ``token``, ``token_file``, ``jwt_source``, or ``user`` and ``password``; the paths ``tls_ca``,
            ``tls_cert`` and ``tls_key``; ``tls_server_name``.
    """

    _test_member: ClassVar[TestMember | None] = None

    def __init__(self, endpoints: str | Sequence[str] | None = None, *, timeout: float = 15, **options: Unpack[Options]) -> None:
        if not seconds(timeout) > 0:
            raise ValueError("the timeout must be positive")
        self._settings, self._timeout = resolve(endpoints, options), timeout
        self._unused = [Transport(self._settings, timeout)]  # reports invalid files early
        self._transports: dict[tuple[asyncio.AbstractEventLoop, TestMember | None], Transport] = {}
        self._has_default_cluster = endpoints is None and not options.get("profile")
        self._closed = False

    async def close(self) -> None:
        """Release all locks, jobs and leases, deregister all instances, and end all watches."""
        self._closed = True
        for (loop, member), transport in list(self._transports.items()):
            if loop is asyncio.get_running_loop() and member in (None, self._redirection()):
                await transport.close()

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if error and (transport := self._transports.get((asyncio.get_running_loop(), self._redirection()))):
            transport.failed = not is_orderly_stop(error) and not isinstance(error, asyncio.CancelledError)
        await self.close()

    async def get(self, key: str) -> Entry | None:
        """Return a key, or None if it does not exist. The read is linearizable."""
        return (await self._read(key)).entry

    async def scan(self, prefix: str) -> AsyncIterator[Entry]:
        """Yield the keys that start with ``prefix``, in order. They are read in pages, all at the same revision."""
        async for page in self._pages(prefix):
            for entry in page:
                yield entry

    async def put(
        self,
        key: str,
        value: Value,
        *,
        ttl: float | None = None,
        lease: str | None = None,
        if_revision: int | None = None,
        fence: Fence | None = None,
    ) -> int:
        """Write a key, and return the new revision.

        Args:
            ttl: Delete the key after this time.
            lease: Delete the key at the end of the lease with this ID.
            if_revision: Raise ConditionFailedError unless the key has this ``mod_revision``. 0 requires a missing key.
            fence: Raise LostError unless this lock or job is still held when the cluster applies the write.
        """
        if not isinstance(lease, str | None):
            raise TypeError("lease must be the ID of a lease, as in lease=lease.id")
        return await self._put(key, value, {"ttl": duration(ttl), "lease": lease}, write_headers(fence, if_revision))

    async def delete(self, key: str, *, if_revision: int | None = None, fence: Fence | None = None) -> bool:
        """Delete a key, and report whether it existed. ``put`` describes the options."""
        request = Request("DELETE", "/v1/keys", {"key": to_bytes(key)}, headers=write_headers(fence, if_revision), once=True)
        body = await self._call_for_key(request)
        return bool(body and body["deleted"])

    async def delete_prefix(self, prefix: str, *, fence: Fence | None = None) -> int:
        """Delete the keys that start with ``prefix``, which must not be empty. Return their number."""
        body = await self._call(Request("DELETE", "/v1/keys", {"prefix": to_bytes(prefix)}, headers=write_headers(fence), once=True))
        return int(body["deleted"])

    async def update(self, key: str, change: Callable[[Entry | None], V | Awaitable[V]], *, fence: Fence | None = None) -> V:
        """Replace a value with the result of ``change``, and return that result. The key keeps its lease and its expiry time.

        If another client writes the key in the meantime, ``change`` is called again with the new entry.
        """
        conflicts = 0
        while True:
            old = await self._read(key)
            result = change(old.entry)
            value: V = await result if inspect.isawaitable(result) else result
            if await self._replace(key, old, value, fence, conflicts):
                return value
            conflicts += 1

    async def txn(
        self,
        *,
        when: Iterable[Condition] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
        fence: Fence | None = None,
    ) -> TxnResult:
        """Execute ``then`` if all conditions are true, or else ``otherwise``. All operations happen at one revision."""
        txn = {
            "if": [_keys.encode_condition(condition) for condition in when],
            "then": [_keys.encode_operation(operation) for operation in then],
            "else": [_keys.encode_operation(operation) for operation in otherwise],
        }
        try:
            body = await self._call(Request("POST", "/v1/txn", body=txn, headers=write_headers(fence), once=True))
        except ConditionFailedError:
            return TxnResult(succeeded=False, revision=0, results=[])
        results = [OperationResult(_keys.decode_entries(result), result.get("deleted", 0)) for result in body["results"]]
        return TxnResult(body["succeeded"], body["revision"], results)

    @opening
    async def watch(
        self, key: str | None = None, *, prefix: str | None = None, initial: bool = False, after: str | int | None = None
    ) -> AsyncWatch:
        """Start a watch of a key or a prefix. It delivers each later change once and in order, also if members fail.

        Args:
            initial: Start with the current keys. If changes are no longer available, deliver the current keys again
                instead of raising PositionLostError.
            after: Continue after the ``position`` of a batch, or after a revision.
        """
        if key is None and prefix is None:
            raise TypeError("watch needs a key or a prefix")
        request = Request("GET", "/v1/watch", {"key": key, "prefix": prefix, "initial": initial})
        return await AsyncWatch(Stream(self._transport(), request, None if after is None else str(after)))._start()

    @overload
    def config(
        self, prefix: str, *, nested: Literal[False] = False, report: str | None = None, cache: StrPath | None = None
    ) -> Opening[AsyncLive[dict[str, str]]]: ...
    @overload
    def config(
        self, prefix: str, *, nested: bool, report: str | None = None, cache: StrPath | None = None
    ) -> Opening[AsyncLive[dict[str, Any]]]: ...
    @overload
    def config(
        self,
        prefix: str,
        parse: Callable[[dict[str, Any]], T],
        *,
        nested: bool = False,
        report: str | None = None,
        cache: StrPath | None = None,
    ) -> Opening[AsyncLive[T]]: ...
    @opening
    async def config(
        self,
        prefix: str,
        parse: Callable[[dict[str, Any]], Any] = dict,
        *,
        nested: bool = False,
        report: str | None = None,
        cache: StrPath | None = None,
    ) -> AsyncLive[Any]:
        """Follow the keys that start with ``prefix``.

        ``parse`` runs in a thread, and receives the values of one revision by their names without the prefix. If it raises
        an exception for the first state, so does this call. Later, the last valid value remains in use. It also remains if the
        last keys vanish at once or the cluster is new and empty, but not after the deletion or expiry of the last single key.
        The keys of locks and queues are ignored.

        Args:
            nested: Pass the values as in the file of 'concord apply': with maps, lists, numbers and booleans.
            report: Tell 'concord apply --wait' under this name whether ``parse`` has accepted a change.
            cache: Save the accepted values in this file, and start with them if the cluster is unavailable for 5 seconds, or
                its values are invalid or gone. The directory must exist. Several processes can share the file.
        """
        if prefix and not prefix.endswith("/"):
            if nested:
                raise ValueError("the prefix of a nested configuration must end with a slash")
            log.warning("the prefix %r does not end with a slash, so the key %r has the name '/port'", prefix, prefix + "/port")

        def convert(texts: dict[str, str], last_valid: dict[str, str] | None) -> Awaitable[Any]:
            # A deleted prefix or an empty cluster must not switch a running program to its
            # defaults.
            if not texts and last_valid and keys.lost:
                raise LookupError(f"all settings of {prefix!r} are gone")
            if not texts:
                log.warning("the prefix %r has no settings", prefix)
            # A slow function must not delay the renewal of locks.
            return in_thread(lambda: parse_nested(parse, texts) if nested else parse(dict(texts)))

        keys = ConfigKeys(prefix)
        reports = Report(str(report), keys) if report else None
        # The values of a test must not replace those of the real cluster.
        last_good = Cache(CacheFile(cache), keys) if cache and not self._redirection() else None
        request = Request("GET", "/v1/watch", {"prefix": to_bytes(prefix), "initial": True})
        live = AsyncLive(f"the configuration {prefix!r}", request, keys.update, convert, reports, keys.digest, last_good)
        return await live._start(self._transport())

    @opening
    async def lease(self, *, ttl: float = 10) -> AsyncLease:
        """Create a lease, and renew it until it is released."""
        return AsyncLease(await Keeper(self._transport(), "the lease", ttl).start())

    @opening
    async def lock(
        self, name: str, *, ttl: float = 10, wait: float | None = None, shared: bool = False, slots: int | None = None
    ) -> AsyncLock:
        """Acquire the lock that 'concord lock NAME' uses. Clients receive it in the order of their calls. It is not reentrant.

        Args:
            ttl: The time after which the lock of a crashed process is released.
            wait: Raise LockHeldError after this time. The default is to wait without a limit, also during an outage.
            shared: Hold the lock together with other shared holders.
            slots: Let this number of clients hold the lock at the same time.
        """
        owner = f"python on {socket.gethostname()}, pid {os.getpid()}"
        return AsyncLock(*await self._acquire(name, {"shared": shared, "slots": slots, "owner": owner}, ttl, wait))

    @opening
    async def elect(self, name: str, value: str = "", *, ttl: float = 10, wait: float | None = None) -> AsyncLeadership:
        """Wait until this process is the leader of an election, and publish ``value``. ``lock`` describes the options."""
        return AsyncLeadership(*await self._acquire(name, {"value": to_bytes(value)}, ttl, wait))

    async def leader(self, name: str) -> Leader | None:
        """Return the leader of an election, or None."""
        return await decode_leader(await self._call(Request("GET", route("locks", name))))

    @opening
    async def follow_leader(self, name: str) -> AsyncLive[Leader | None]:
        """Follow the result of ``leader``."""
        request = Request("GET", route("locks", name), {"watch": True})
        return await AsyncLive(f"the election {name!r}", request, decode_leader)._start(self._transport())

    def queue(
        self, name: str, *, ttl: float = 10, retry_delay: float = 1, max_retry_delay: float | None = None, max_attempts: int | None = None
    ) -> AsyncQueue:
        """Return a queue. The options apply to the jobs that this object claims.

        Args:
            ttl: The time after which another worker receives the job of a crashed process.
            retry_delay: The delay after the first failure. It doubles up to ``max_retry_delay``, by default five minutes.
            max_attempts: The number of failures after which a job becomes a dead letter. The default is no limit.
        """
        retries = {"retry-delay": duration(retry_delay), "max-retry-delay": duration(max_retry_delay), "max-attempts": max_attempts}
        return AsyncQueue(self._transport, name, ttl, retries)

    @opening
    async def register(
        self,
        service: str,
        address: str,
        port: int,
        *,
        id: str | None = None,
        tags: Sequence[str] = (),
        meta: Mapping[str, str] | None = None,
        weight: int | None = None,
        check: str | Mapping[str, Any] | None = None,
        ttl: float = 10,
    ) -> AsyncRegistration:
        """Register an instance until the result is closed.

        Args:
            id: The default is ``ADDRESS:PORT``.
            check: A health check that the members run: ``"tcp"``, a path, a URL, or the object Check of the HTTP API.
            ttl: The time after which the instance of a crashed process disappears.
        """
        instance = without_none(address=address, port=port, id=id, tags=tag_list(tags), meta=dict(meta or {}), weight=weight)
        if check is not None:
            instance["check"] = {"url": check} if isinstance(check, str) else dict(check)
        return await AsyncRegistration(self._transport(), service, instance, ttl)._start()

    async def instances(self, service: str, *, tags: Sequence[str] = ()) -> list[Instance]:
        """Return the healthy instances of a service that have all the tags."""
        return await decode_instances(await self._call(Request("GET", route("services", service), {"tag": tag_list(tags)})))

    @opening
    async def follow_instances(self, service: str, *, tags: Sequence[str] = ()) -> AsyncLive[list[Instance]]:
        """Follow the result of ``instances``."""
        request = Request("GET", route("services", service), {"tag": tag_list(tags), "watch": True, "differences": True})
        copy = InstanceCopy()
        return await AsyncLive(f"the service {service!r}", request, copy.update, digest=copy.digest)._start(self._transport())

    def _transport(self) -> Transport:
        """Return the transport of this event loop. A forked process has a new loop, and so its own sockets and request IDs."""
        if self._closed:
            raise ClosedError("the client is closed")
        key = (asyncio.get_running_loop(), member := self._redirection())
        if key not in self._transports:
            for other in list(self._transports):
                if other[0].is_closed():
                    self._transports.pop(other, None)
            settings = member.settings if member else self._settings
            self._transports[key] = (self._unused.pop() if self._unused and not member else Transport(settings, self._timeout)).bind()
        return self._transports[key]

    def _redirection(self) -> TestMember | None:
        return self._test_member if self._has_default_cluster else None

    async def _call(self, request: Request) -> Any:
        return await self._transport().call(request)

    async def _call_for_key(self, request: Request) -> Any:
        try:
            return await self._call(request)
        except ConcordError as error:
            if error.code != "not_found":
                raise
            return None

    async def _read(self, key: str) -> Reading:
        sent_at = now()
        body = await self._call_for_key(Request("GET", "/v1/keys", {"key": to_bytes(key)}))
        if not body:
            return Reading(None, None, sent_at)
        return Reading(Entry(**_keys.entry_fields(body)), body.get("expires"), sent_at)

    async def _put(self, key: str, value: Value, lifetime: Mapping[str, Any], headers: dict[str, str]) -> int:
        body = await self._call(Request("PUT", "/v1/keys", {"key": to_bytes(key), **lifetime}, to_bytes(value), headers, once=True))
        return int(body["revision"])

    async def _replace(self, key: str, old: Reading, value: Value, fence: Fence | None, conflicts: int) -> bool:
        """Write the key if it is unchanged. Otherwise, return False after a pause that grows with the earlier conflicts."""
        revision = old.entry.mod_revision if old.entry else 0
        try:
            await self._put(key, value, old.lifetime(now()), write_headers(fence, revision))
        except ConditionFailedError:
            await asyncio.sleep(random.uniform(0, 0.004 * 2 ** min(conflicts, 6)))
            return False
        return True

    async def _pages(self, prefix: str) -> AsyncIterator[list[Entry]]:
        body = await self._call(Request("GET", "/v1/keys", {"prefix": to_bytes(prefix), "limit": _PAGE_KEYS}))
        yield _keys.decode_entries(body)
        while body.get("more"):
            body = await self._call(Request("GET", "/v1/keys" + body["next_page"]))
            yield _keys.decode_entries(body)

    async def _acquire(self, name: str, query: dict[str, Any], ttl: float, wait: float | None) -> tuple[Keeper, Any]:
        request = Request("POST", route("locks", name), query)
        if acquired := await acquire(self._transport(), f"the lock {name!r}", request, ttl=ttl, wait=wait):
            return acquired
        raise LockHeldError(f"another client holds the lock {name!r}", code="failed_precondition", reason="LOCK_HELD")
