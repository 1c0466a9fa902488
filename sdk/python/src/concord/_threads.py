"""Threads of the operating system, also in a program in which gevent has replaced threads with greenlets.

An event loop in a greenlet would count as running in all other greenlets, and a busy request would delay its renewals.
"""

import asyncio
import contextvars
import importlib
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import Empty
from typing import Any, Generic, TypeVar

T = TypeVar("T")


def original(module: str, name: str) -> Any:
    """Return an object of the standard library without the changes of gevent."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original(module, name)
    return getattr(importlib.import_module(module), name)


def start_thread(function: Callable[[], object]) -> None:
    """Start a thread that does not keep the process alive."""
    original("_thread", "start_new_thread")(function, ())


async def in_thread(function: Callable[[], T]) -> T:
    """Like asyncio.to_thread, whose executor rejects all work after the end of the main thread."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def call() -> None:
        try:
            settle = partial(future.set_result, function())
        except BaseException as error:
            settle = partial(future.set_exception, _deliverable(error))
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(lambda: future.done() or settle())

    start_thread(partial(contextvars.copy_context().run, call))
    return await future


def _deliverable(error: BaseException) -> Exception:
    """Wrap the exceptions that asyncio cannot deliver: StopIteration never completes a future, and SystemExit stops the loop."""
    if isinstance(error, Exception) and not isinstance(error, StopIteration):
        return error
    wrapped = RuntimeError(f"the function has raised {error!r}")
    wrapped.__cause__ = error
    return wrapped


class Mailbox(Generic[T]):
    """Passes a value to the thread or greenlet that has created it. It has no lock that an interruption could leave acquired."""

    put: Callable[[T], object]

    def __init__(self) -> None:
        monkey = sys.modules.get("gevent.monkey")
        if monkey and monkey.is_module_patched("socket"):
            self._queue = importlib.import_module("gevent.queue").Queue()
            self.put = partial(sys.modules["gevent"].get_hub().loop.run_callback_threadsafe, self._queue.put)
        else:
            self._queue = original("queue", "SimpleQueue")()
            self.put = self._queue.put

    def get(self, timeout: float) -> T | None:
        with suppress(Empty):
            value: T = self._queue.get(timeout=timeout)
            return value
        return None
