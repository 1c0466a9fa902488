"""Objects that work in the background until they are closed."""

import asyncio
import functools
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from types import TracebackType
from typing import Any, ParamSpec, Self, TypeVar


class Resource(ABC):
    @abstractmethod
    async def close(self) -> None:
        """End the work of this object. Further calls have no effect."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self.close()


def close_after(owner: object, close: Callable[[], None]) -> None:
    """Call ``close`` in the current event loop when ``owner`` is garbage collected."""
    loop = asyncio.get_running_loop()

    def finalize() -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(close)

    # A handler of atexit may still use the owner. The stub of finalize does not declare atexit as a
    # property.
    weakref.finalize(owner, finalize).atexit = False  # type: ignore[misc]


P = ParamSpec("P")
R = TypeVar("R", bound=Resource)


class Opening(Coroutine[Any, Any, R]):
    """A coroutine that returns a resource. Use it with ``async with``, or ``await`` it and close the result yourself."""

    def __init__(self, coroutine: Coroutine[Any, Any, R]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, None, R]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> R:
        self._resource = await self._coroutine
        return await self._resource.__aenter__()

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self._resource.__aexit__(kind, error, trace)


def opening(function: Callable[P, Coroutine[Any, Any, R]]) -> Callable[P, Opening[R]]:
    @functools.wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> Opening[R]:
        return Opening(function(*args, **kwargs))

    return wrapper
