"""Values that follow the cluster: configuration, the leader of an election, and the instances of a service."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from typing import Any, Generic, Self, TypeVar

from ._errors import ConcordError
from ._keys import entry_fields
from ._resource import Resource
from ._stream import Stream
from ._transport import PATIENCE, Transport, log
from ._wire import Request

T = TypeVar("T")


class AsyncLive(Resource, Generic[T]):
    """A value that is updated in the background.

    Iteration yields the current value, and then the latest value after each change. A slow reader skips values.
    """

    value: T
    """The latest valid value. Reading it sends no request."""

    def __init__(self, what: str, request: Request, decode: Callable[[Any], Awaitable[T]]) -> None:
        self._what = what
        self._request = request
        self._decode = decode
        self._invalid: Exception | None = None
        self._disconnected: Exception | None = None
        self._closed = False

    @property
    def error(self) -> Exception | None:
        """The reason why ``value`` is outdated: the newest state is invalid, or no member provides it."""
        return self._disconnected or self._invalid

    async def close(self) -> None:
        """Stop the updates, and end all iterations."""
        self._closed = True
        self._transport.resources.discard(self)
        self._changed.set()
        self._stream.close()
        self._task.cancel()
        await asyncio.wait([self._task])

    async def __aiter__(self) -> AsyncIterator[T]:
        while not self._closed:
            changed = self._changed
            yield self.value
            await changed.wait()

    async def _start(self, transport: Transport) -> Self:
        stream = Stream(transport, self._request)
        try:
            self.value = await self._decode(await stream.read())
            transport.check_open()
        except BaseException:
            stream.close()
            raise
        self._follow(transport, stream)
        return self

    async def _restart(self, transport: Transport) -> None:
        """Continue in a forked process. The inherited value can be old, so wait briefly for the current one."""
        self._follow(transport, Stream(transport, self._request))
        with suppress(TimeoutError):
            await asyncio.wait_for(self._received.wait(), PATIENCE)

    def _follow(self, transport: Transport, stream: Stream) -> None:
        self._transport, self._stream = transport, stream
        self._changed, self._received = asyncio.Event(), asyncio.Event()
        self._task = asyncio.create_task(self._run())
        transport.resources.add(self)

    async def _run(self) -> None:
        while True:
            try:
                data = await self._stream.read()
            except ConcordError as error:
                if not self._disconnected and not self._transport.closing:
                    log.warning("cannot follow %s; the last value remains in use: %s", self._what, error)
                self._disconnected = error
                await asyncio.sleep(1)
                continue
            self._disconnected = None
            if data is not None:
                await self._apply(data)
                self._received.set()

    async def _apply(self, data: Any) -> None:
        try:
            value = await self._decode(data)
            if value != self.value:
                self.value = value
                self._changed.set()
                self._changed = asyncio.Event()
            self._invalid = None
        except Exception as error:
            self._invalid = error
            log.warning("%s is invalid; the last valid value remains in use: %r", self._what, error)


def config_decoder(prefix: str, parse: Callable[[dict[str, str]], T]) -> Callable[[Any], Awaitable[T]]:
    values: dict[str, str] = {}

    async def decode(data: Any) -> T:
        if data.get("reset"):
            values.clear()
        for event in data["events"]:
            entry = entry_fields(event)
            name = entry["key"].removeprefix(prefix)
            if event["type"] == "delete":
                values.pop(name, None)
            else:
                values[name] = entry["value"].decode("utf-8-sig", "surrogateescape")
        return await asyncio.to_thread(_call, parse, dict(values))  # a slow function must not delay the renewal of locks

    return decode


def _call(parse: Callable[[dict[str, str]], T], values: dict[str, str]) -> T:
    """Convert the exceptions that asyncio cannot deliver: StopIteration never completes a future, and SystemExit stops the loop."""
    try:
        return parse(values)
    except (StopIteration, SystemExit, KeyboardInterrupt) as error:
        raise RuntimeError(f"the function of the configuration has raised {error!r}") from error
