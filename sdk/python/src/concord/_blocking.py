"""The blocking interface. Each method runs its counterpart for asyncio in the background thread."""

import asyncio
import functools
import inspect
import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from types import TracebackType
from typing import Any, Concatenate, Generic, Literal, ParamSpec, Self, TypeVar, Unpack, overload

from ._background import iterate, run
from ._client import AsyncClient, V
from ._errors import ClosedError
from ._keys import Entry, Fence
from ._live import AsyncLive
from ._locks import AsyncLeadership, AsyncLease, AsyncLock, AsyncOwned, Leader
from ._queues import AsyncJob, AsyncQueue, JobContent, Stop, logged_failure
from ._resource import Resource
from ._services import AsyncRegistration, Instance
from ._settings import Options, StrPath
from ._watch import AsyncWatch, Batch

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")
R = TypeVar("R", bound=Resource)
OwnedT = TypeVar("OwnedT", bound=AsyncOwned)


def _delegate(method: Callable[Concatenate[Any, P], T], convert: Callable[[T], U]) -> Callable[Concatenate[Any, P], U]:
    """Derive a method with the parameters and the documentation of ``method``."""

    @functools.wraps(method)
    def wrapper(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> U:
        return convert(method(self._async, *args, **kwargs))

    return wrapper


def _blocking(method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    return _delegate(method, run)


def _opening(method: Callable[Concatenate[Any, P], Awaitable[T]], wrap: Callable[[T], U]) -> Callable[Concatenate[Any, P], U]:
    return _delegate(method, lambda opening: wrap(run(opening)))


class _Handle(Generic[R]):
    """A resource of the process that has opened it. A forked child neither uses nor closes it."""

    def __init__(self, resource: R) -> None:
        self._resource = resource
        self._pid = os.getpid()

    @property
    def _inherited(self) -> bool:
        return self._pid != os.getpid()

    @property
    def _async(self) -> R:
        if self._inherited:
            raise ClosedError("the object belongs to the parent process; create another one after the fork")
        return self._resource

    def close(self) -> None:
        """End the work of this object. Any thread can call this method, also repeatedly."""
        if not self._inherited:
            run(self._resource.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if not self._inherited:
            run(self._resource.__aexit__(kind, error, trace))


class Watch(_Handle[AsyncWatch]):
    """An iterator over batches of changes, for one reader. It waits while the cluster is unavailable, and ends when it is closed."""

    def next(self, timeout: float | None = None) -> Batch:
        """Return the next batch. After ``timeout`` seconds, raise TimeoutError. The watch remains usable, also after KeyboardInterrupt."""
        while not (batch := self._async._take()):
            run(self._async._receive(timeout))
        return batch

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Batch:
        try:
            return self.next()
        except ClosedError:
            if self._inherited:
                raise
            raise StopIteration from None


class Live(_Handle[AsyncLive[T]]):
    """A value that is updated in the background, also in a forked child.

    Iteration yields the current value, and then the latest value after each change. A slow reader skips values.
    """

    def __init__(self, client: AsyncClient, opening: Awaitable[AsyncLive[T]]) -> None:
        super().__init__(run(opening))
        self._client = client
        self._restarts: dict[object, asyncio.Task[None]] = {}
        self._member = client._redirection()

    @property
    def value(self) -> T:
        """The latest valid value. Reading it sends no request."""
        return self._async.value

    @property
    def error(self) -> Exception | None:
        """The reason why ``value`` is outdated: the newest state is invalid, no member provides it, or the updates were stopped."""
        return self._async.error

    @property
    def from_cache(self) -> bool:
        """Whether ``value`` is still the one with which a configuration has started from its cache. ``error`` has the reason."""
        return self._async.from_cache

    def __iter__(self) -> Iterator[T]:
        return iterate(aiter(self._async))

    @property
    def _async(self) -> AsyncLive[T]:
        if (self._inherited or self._member is not self._client._redirection()) and not self._resource._closed:
            run(self._adopt())
        return self._resource

    async def _adopt(self) -> None:
        """Continue in a forked child, or with the member of another test. All threads wait for the same restart."""
        if (key := (os.getpid(), self._client._redirection())) not in self._restarts:
            restart = self._resource._restart if self._inherited else self._resource._move
            self._restarts = {key: asyncio.create_task(restart(self._client._transport()))}
        try:
            await asyncio.shield(self._restarts[key])
        except Exception:
            self._restarts.clear()
            raise
        self._pid, self._member = key


class _Owned(_Handle[OwnedT]):
    @property
    def held(self) -> bool:
        """Whether this process is still the owner. It becomes false a fifth of the TTL before the lease can expire."""
        return not self._inherited and self._resource.held

    def check(self) -> None:
        """Raise LostError unless this process is still the owner."""
        self._async.check()

    wait_lost = _blocking(AsyncOwned.wait_lost)
    release = _blocking(AsyncOwned.release)

    def __enter__(self) -> Self:
        self.check()
        return self


class Lease(_Owned[AsyncLease]):
    """A lease. Its end deletes the keys that were written with ``lease=lease.id``."""

    @property
    def id(self) -> str:
        return self._resource.id


class Lock(_Owned[AsyncLock]):
    """A lock that this process holds. A write with ``fence=lock`` happens only while the lock exists.

    A loss cannot interrupt a thread, so long work must use ``check`` or ``wait_lost``. ``with`` raises LostError at its end.
    """

    @property
    def token(self) -> int:
        """The fencing token for other systems. Each later holder has a higher one."""
        return self._resource.token

    @property
    def fence(self) -> str:
        """The value of the HTTP header Concord-Fence."""
        return self._resource.fence


class Leadership(Lock):
    """The lock of an election's leader."""

    publish = _blocking(AsyncLeadership.publish)


class Job(Lock, JobContent):
    """A job that this process has claimed.

    ``with`` calls ``done`` at the end of its block, or ``fail`` after an exception. After KeyboardInterrupt or ``sys.exit(0)``
    it calls ``release``, which returns the job without counting the attempt.
    """

    def __init__(self, job: AsyncJob) -> None:
        super().__init__(job)
        self.id, self.data, self.attempt = job.id, job.data, job.attempt

    done = _blocking(AsyncJob.done)
    fail = _blocking(AsyncJob.fail)


class Queue:
    """A queue, shared with 'concord queue'. Each job runs at least once, and has one worker at a time."""

    def __init__(self, queue: AsyncQueue) -> None:
        self.name = queue.name
        self._async = queue

    add = _blocking(AsyncQueue.add)

    def claim(self, *, wait: float | None = None) -> Job | None:
        """Wait for a job. Return None if ``wait`` seconds pass first."""
        job = run(self._async.claim(wait=wait))
        return Job(job) if job else None

    def work(self, handler: Callable[[Job], object], *, stop: Stop | None = None) -> None:
        """Run one job after another in this thread. An exception is logged, and fails the job.

        When the event ``stop`` is set, the call finishes its job, and returns. It also returns when the client is closed.
        """
        while claimed := run(self._async._next(stop)):
            with logged_failure(self.name, claimed), Job(claimed) as job:
                if inspect.isawaitable(handler(job)):
                    raise TypeError("an asynchronous handler needs an AsyncClient")


class Registration(_Handle[AsyncRegistration]):
    """Keeps an instance registered, and registers it again after any failure. ``close`` deregisters it."""

    @property
    def id(self) -> str:
        return self._resource.id


class Client:
    """A blocking client. Threads and forked processes can share it. All times are in seconds.

    Without arguments, it finds the cluster as the command line does. AsyncClient describes the arguments.
    """

    def __init__(self, endpoints: str | Sequence[str] | None = None, *, timeout: float = 15, **options: Unpack[Options]) -> None:
        self._async = AsyncClient(endpoints, timeout=timeout, **options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: Any) -> None:
        run(self._async.__aexit__(*error))

    close = _blocking(AsyncClient.close)
    get = _blocking(AsyncClient.get)
    put = _blocking(AsyncClient.put)
    delete = _blocking(AsyncClient.delete)
    delete_prefix = _blocking(AsyncClient.delete_prefix)
    txn = _blocking(AsyncClient.txn)
    watch = _opening(AsyncClient.watch, Watch)
    lease = _opening(AsyncClient.lease, Lease)
    lock = _opening(AsyncClient.lock, Lock)
    elect = _opening(AsyncClient.elect, Leadership)
    leader = _blocking(AsyncClient.leader)
    queue = _delegate(AsyncClient.queue, Queue)
    register = _opening(AsyncClient.register, Registration)
    instances = _blocking(AsyncClient.instances)

    def scan(self, prefix: str) -> Iterator[Entry]:
        """Yield the keys that start with ``prefix``, in order. They are read in pages, all at the same revision."""
        for page in iterate(self._async._pages(prefix)):
            yield from page

    def update(self, key: str, change: Callable[[Entry | None], V], *, fence: Fence | None = None) -> V:
        """Replace a value with the result of ``change``, which runs again after a conflict. See AsyncClient.update."""
        conflicts = 0
        while True:
            old = run(self._async._read(key))
            value = change(old.entry)
            if run(self._async._replace(key, old, value, fence, conflicts)):
                return value
            conflicts += 1

    @overload
    def config(
        self, prefix: str, *, nested: Literal[False] = False, report: str | None = None, cache: StrPath | None = None
    ) -> Live[dict[str, str]]: ...
    @overload
    def config(self, prefix: str, *, nested: bool, report: str | None = None, cache: StrPath | None = None) -> Live[dict[str, Any]]: ...
    @overload
    def config(
        self,
        prefix: str,
        parse: Callable[[dict[str, Any]], T],
        *,
        nested: bool = False,
        report: str | None = None,
        cache: StrPath | None = None,
    ) -> Live[T]: ...
    def config(
        self,
        prefix: str,
        parse: Callable[[dict[str, Any]], Any] = dict,
        *,
        nested: bool = False,
        report: str | None = None,
        cache: StrPath | None = None,
    ) -> Live[Any]:
        """Follow the keys that start with ``prefix``. See AsyncClient.config."""
        return Live(self._async, self._async.config(prefix, parse, nested=nested, report=report, cache=cache))

    def follow_leader(self, name: str) -> Live[Leader | None]:
        """Follow the result of ``leader``."""
        return Live(self._async, self._async.follow_leader(name))

    def follow_instances(self, service: str, *, tags: Sequence[str] = ()) -> Live[list[Instance]]:
        """Follow the result of ``instances``."""
        return Live(self._async, self._async.follow_instances(service, tags=tags))
