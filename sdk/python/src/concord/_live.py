"""Values that follow the cluster: configuration, the leader of an election, and the instances of a service."""

import asyncio
import copy
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Generic, Self, TypeVar

from ._attempts import PATIENCE
from ._cache import Cache
from ._errors import AccessError, ClosedError, unavailable
from ._failures import Failures, log
from ._report import Report, Reporter
from ._resource import Resource
from ._stream import Digest, Stream
from ._time import now
from ._transport import Transport
from ._wire import Request

T = TypeVar("T")


class AsyncLive(Resource, Generic[T]):
    """A value that is updated in the background.

    Iteration yields the current value, and then the latest value after each change. A slow reader skips values.
    """

    value: T
    """The latest valid value. Reading it sends no request."""

    def __init__(
        self,
        what: str,
        request: Request,
        state_of: Callable[[Any], Awaitable[Any]],
        parse: Callable[[Any, Any], Awaitable[T]] | None = None,
        report: Report | None = None,
        digest: Digest | None = None,
        cache: Cache | None = None,
    ) -> None:
        """``state_of`` receives the data of an event, with its ID as "position".

        ``parse`` receives a new state, and the last valid one of this cluster or None.

        After a lost connection, a member sends the whole state again unless it finds that ``digest`` is correct.
        """
        self._what = what
        self._request, self._digest = request, digest
        self._state_of, self._parse, self._report = state_of, parse, report
        self._cache = cache
        self._state: object = object()
        self._valid_state: object = None
        self._invalid: Exception | None = None
        self._disconnected: Exception | None = None
        self._closed = False

    @property
    def error(self) -> Exception | None:
        """The reason why ``value`` is outdated: the newest state is invalid, no member provides it, or the updates were stopped."""
        if self._closed or self._task.done():
            return ClosedError("the updates were stopped")
        if (interruption := self._stream.interruption) and now() - interruption[0] > PATIENCE:
            return self._disconnected or interruption[1]
        return self._disconnected or self._invalid

    @property
    def from_cache(self) -> bool:
        """Whether ``value`` is still the one with which a configuration has started from its cache. ``error`` has the reason."""
        return bool(self._cache and self._cache.in_use)

    async def close(self) -> None:
        """Stop the updates, and end all iterations."""
        self._closed = True
        self._changed.set()
        self._stream.close()
        self._task.cancel()
        await asyncio.wait([self._task])
        await self._reporter.close()
        self._transport.resources.discard(self)  # not earlier: a close of the client must also wait

    async def __aiter__(self) -> AsyncIterator[T]:
        while not self._closed:
            changed = self._changed
            yield self.value
            await changed.wait()

    async def _start(self, transport: Transport) -> Self:
        stream = Stream(transport, self._request, digest=self._digest)
        try:
            if self._cache:
                await self._start_cached(self._cache, transport, stream)
            else:
                await self._update(await stream.read(), stream)
            transport.check_open()
        except BaseException:
            stream.close()
            raise
        self._follow(transport, stream)
        self._reporter.record(self._invalid)
        return self

    async def _start_cached(self, cache: Cache, transport: Transport, stream: Stream) -> None:
        start = await cache.start(transport, stream, self._adopt)
        self._disconnected, self._invalid = start.disconnected, start.invalid
        if not cache.in_use:
            cache.accept()
            await cache.save(transport)

    async def _restart(self, transport: Transport) -> None:
        """Continue in a forked process. The inherited value can be old, so wait briefly for the current one."""
        self._disconnected = unavailable("the value is from before the fork, and no member has responded since")
        self._follow(transport, Stream(transport, self._request, digest=self._digest))
        transport.has_worked |= self.from_cache
        try:
            await asyncio.wait_for(self._received.wait(), 3 * PATIENCE)  # long enough to pass two paused members
        except TimeoutError:
            log.warning("%s: %s", self._what, self._disconnected)

    async def _move(self, transport: Transport) -> None:
        """Start again with another cluster. The value of the previous one is no substitute for an invalid state."""
        self._transport.resources.discard(self)
        self._stream.close()
        self._task.cancel()
        self._reporter.stop()
        self._state, self._disconnected, changed = object(), None, self._changed
        self._valid_state = None
        self._cache = None  # the values of a test must not replace those of the real cluster
        await self._start(transport)
        changed.set()

    def _follow(self, transport: Transport, stream: Stream) -> None:
        self._transport, self._stream = transport, stream
        self._changed, self._received = asyncio.Event(), asyncio.Event()
        self._reporter = Reporter(transport, self._report)
        self._task = asyncio.create_task(self._run())
        transport.resources.add(self)

    async def _run(self) -> None:
        failures = Failures(f"cannot follow {self._what}; the last value remains in use", f"can follow {self._what} again")
        while True:
            try:
                data = await self._stream.read()
            except Exception as error:
                if self._transport.closing.is_set():
                    return
                self._disconnected = error
                failures.record(error)
                if self._cache and isinstance(error, AccessError):
                    await self._cache.review_denial(self._transport)
                await asyncio.sleep(failures.pause())
                continue
            failures.end()
            if data is not None:
                await self._apply(data)
                if self._cache and not self._invalid:
                    self._cache.accept()
                self._reporter.record(self._invalid)
                self._received.set()
            self._disconnected = None
            if self._cache:
                await self._cache.save(self._transport)

    async def _update(self, data: Any, stream: Stream) -> bool:
        """Report whether the state has changed. Parsed values can compare as equal although they differ."""
        state = await self._state_of({**data, "position": stream.position or ""})
        if state == self._state:
            return False
        await self._adopt(state)
        return True

    async def _adopt(self, state: Any) -> None:
        try:
            self.value = await self._parse(state, self._valid_state) if self._parse else copy.deepcopy(state)
            self._valid_state, self._invalid = state, None
        finally:
            self._state = state  # not earlier: a child that is forked meanwhile must parse the state itself

    async def _apply(self, data: Any) -> None:
        try:
            if await self._update(data, self._stream):
                self._changed.set()
                self._changed = asyncio.Event()
        except Exception as error:
            self._invalid = error
            log.warning("%s is invalid; the last valid value remains in use: %r", self._what, error)
