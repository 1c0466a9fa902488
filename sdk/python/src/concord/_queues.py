"""Queues of jobs."""

import asyncio
import inspect
import json
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Protocol

from ._errors import ClosedError, ConcordError, LostError, UnavailableError, is_orderly_stop
from ._failures import Failures, log
from ._keeper import Keeper, acquire, with_lease
from ._keys import Fence, write_headers
from ._locks import AsyncLock
from ._time import sleep, time_limit
from ._transport import Transport
from ._wire import Request, Value, decode_field, duration, encode_field, route


class Stop(Protocol):
    """An Event of threading, multiprocessing, gevent or asyncio."""

    def is_set(self) -> bool: ...


class JobContent:
    id: str
    """The ID, which is the same in each delivery."""
    data: bytes
    attempt: int
    """The number of this delivery, from 1."""

    @property
    def text(self) -> str:
        """The data, decoded as UTF-8."""
        return self.data.decode()

    def json(self) -> Any:
        """Return the data, decoded as JSON."""
        return json.loads(self.data)


class AsyncJob(AsyncLock, JobContent):
    """A job that this process has claimed.

    ``async with`` calls ``done`` at the end of its block, or ``fail`` after an exception or a cancellation, such as that of a timeout.
    ``release`` returns the job without counting the attempt.
    """

    def __init__(self, keeper: Keeper, body: Any, retries: Mapping[str, Any]) -> None:
        super().__init__(keeper, body)
        self.id, self.data, self.attempt = body["id"], decode_field(body, "data"), body["attempt"]
        self._retries = retries

    async def done(self) -> None:
        """Delete the job. Raise LostError if another worker may have received it."""
        await self._report(Request("DELETE", self._keeper.renewal.path, once=True))

    async def fail(self, reason: str = "") -> None:
        """Return the job for a later attempt. After its last attempt, it becomes a dead letter."""
        body = {"reason": reason[:1000].encode(errors="replace").decode()} if reason else {}
        await self._report(Request("PATCH", self._keeper.renewal.path, self._retries, body, once=True))

    async def _report(self, request: Request) -> None:
        keeper = self._keeper
        keeper.stop_holding()  # another worker can receive the job before the response arrives
        keeper.undo = with_lease(request, keeper)  # a stop must store the result before it revokes the lease
        try:
            await keeper.transport.send(keeper.undo)
            keeper.released, keeper.cleanup, keeper.undo = True, [], None
        except (LostError, UnavailableError):
            keeper.undo = None
            raise
        finally:
            await keeper.release()

    async def _finish(self, error: BaseException | None) -> None:
        if self._keeper.released:
            return
        if error is None:
            await self.done()
        elif self.held and is_orderly_stop(error):
            await self.release()
        else:
            try:
                await self.fail(f"{type(error).__name__}: {error}")
            except ConcordError as failure:  # it must not replace the error of the program; the end of the lease counts the attempt
                log.info("cannot store the failure of job %r: %s", self.id, failure)


class AsyncQueue:
    """A queue, shared with 'concord queue'. Each job runs at least once, and has one worker at a time."""

    def __init__(self, transport: Callable[[], Transport], name: str, ttl: float, retries: Mapping[str, Any]) -> None:
        self.name = name
        self._transport = transport
        self._ttl = ttl
        self._retries = retries

    async def add(self, data: Value, *, id: str | None = None, remember: float | None = None, fence: Fence | None = None) -> str | None:
        """Add a job, and return its ID.

        Return None if a job with this ``id`` was added before. The queue stores IDs for ``remember`` seconds, by default one day.
        """
        query = {"id": id, "remember": duration(remember)}
        request = Request("POST", route("queues", self.name), query, encode_field("data", data), write_headers(fence), once=True)
        body = await self._transport().call(request)
        return str(body["id"]) if body["added"] else None

    async def claim(self, *, wait: float | None = None) -> AsyncJob | None:
        """Wait for a job. Return None if ``wait`` seconds pass first."""
        return await self._claim(wait)

    async def _claim(self, wait: float | None, failures: Failures | None = None) -> AsyncJob | None:
        path = route("queue-claims", self.name)
        request = Request("POST", path, {"max-attempts": self._retries["max-attempts"]})
        undo = Request("PATCH", path, {"interrupted": True}, once=True)
        what = f"the job in {self.name!r}"
        claimed = await acquire(self._transport(), what, request, ttl=self._ttl, wait=wait, undo=undo, failures=failures)
        return AsyncJob(claimed[0], claimed[1]["job"], self._retries) if claimed else None

    async def work(self, handler: Callable[[AsyncJob], Awaitable[object]], *, stop: Stop | None = None) -> None:
        """Run one job after another. An exception is logged, and fails the job.

        When the event ``stop`` is set, the call finishes its job, and returns. If the task is cancelled or the client is
        closed, the queue takes the job back without counting the attempt.
        """
        while job := await self._next(stop):
            with logged_failure(self.name, job):
                async with job:
                    await _handle(handler, job)

    async def _next(self, stop: Stop | None) -> AsyncJob | None:
        """Wait for a job, also during an outage and while the disks are full. Return None when the worker must end."""
        worker = f"the worker of {self.name!r}"
        failures = Failures(f"{worker} waits for the cluster", f"{worker} can receive jobs again")
        with suppress(ClosedError, TimeoutError):
            async with time_limit(None) as limit:
                watcher = asyncio.create_task(_expire_at(stop, limit))
                try:
                    while not (stop and stop.is_set()):
                        try:
                            return await self._claim(None, failures)
                        except ConcordError as error:
                            if not isinstance(error, UnavailableError) and error.reason != "NO_SPACE":
                                raise
                            failures.record(error)
                        await sleep(failures.pause(), unless=self._transport().closing)
                finally:
                    watcher.cancel()
        return None


async def _expire_at(stop: Stop | None, limit: asyncio.Timeout) -> None:
    while stop:
        await asyncio.sleep(0.1)  # the event can belong to another thread
        if stop.is_set():
            limit.reschedule(0)
            return


async def _handle(handler: Callable[[AsyncJob], Awaitable[object]], job: AsyncJob) -> None:
    try:
        if inspect.isawaitable(result := handler(job)):  # a plain function has done its work already
            await result
    except asyncio.CancelledError as error:
        if (worker := asyncio.current_task()) and not worker.cancelling():
            raise RuntimeError("the handler has awaited a cancelled task") from error
        if job.held:
            await job.release()
        raise


@contextmanager
def logged_failure(queue: str, job: JobContent) -> Iterator[None]:
    try:
        yield
    except Exception:
        log.exception("attempt %d of job %r in %r failed", job.attempt, job.id, queue)
