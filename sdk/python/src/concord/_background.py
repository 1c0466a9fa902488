"""The thread whose event loop serves all blocking clients of a process."""

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import suppress
from queue import Empty
from typing import Any, TypeVar

from ._resource import Resource
from ._threads import Mailbox, original, start_thread

T = TypeVar("T")

_CLEANUP_SECONDS = 1
"""An interrupted call waits this long for its operation to end, because the program often exits next."""
_FORK_SECONDS = 2
"""The longest time for which a fork waits for the loop, and the loop for a fork."""

_lock = threading.RLock()
_loop: asyncio.AbstractEventLoop | None = None
_tasks: set[asyncio.Task[Any]] = set()
_forking: dict[int, Callable[[None], object]] = {}
"""Each thread that is forking has a function here that lets the loop continue."""


def _serve(started: Callable[[asyncio.AbstractEventLoop | OSError], object]) -> None:
    try:
        # A forked child shares an epoll instance with its parent, and its finalizers would change
        # that instance.
        loop = asyncio.SelectorEventLoop(selectors.PollSelector()) if sys.platform == "linux" else asyncio.new_event_loop()
    except OSError as error:
        started(error)
        return
    started(loop)
    loop.run_forever()


def _running_loop() -> asyncio.AbstractEventLoop:
    global _loop
    if _loop:
        return _loop
    with _lock:
        if _loop is None:
            started = original("queue", "SimpleQueue")()
            start_thread(lambda: _serve(started.put))
            if isinstance(loop := started.get(), OSError):
                raise loop
            _loop = _loop or loop  # a signal handler can have started another one meanwhile
        return _loop


def _pause_loop() -> None:
    """Keep the loop out of OpenSSL during a fork. The child would wait forever for a lock that it holds there."""
    if not _loop or asyncio._get_running_loop() is _loop:
        return
    paused, resumed = original("queue", "SimpleQueue")(), original("queue", "SimpleQueue")()

    def pause() -> None:
        paused.put(None)
        with suppress(Empty):
            resumed.get(timeout=_FORK_SECONDS)

    _forking[threading.get_ident()] = resumed.put
    _loop.call_soon_threadsafe(pause)
    with suppress(Empty):
        paused.get(timeout=_FORK_SECONDS)


def _resume_loop() -> None:
    if resume := _forking.pop(threading.get_ident(), None):
        resume(None)


def _forget_loop() -> None:
    global _lock, _loop
    _lock, _loop = threading.RLock(), None
    _forking.clear()


if sys.platform != "win32":
    os.register_at_fork(before=_pause_loop, after_in_parent=_resume_loop, after_in_child=_forget_loop)


def _spawn(awaitable: Awaitable[T]) -> asyncio.Task[T]:
    task = asyncio.ensure_future(awaitable)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


def run(awaitable: Awaitable[T]) -> T:
    """Wait for the result. An exception of a signal handler, such as KeyboardInterrupt, cancels the operation."""
    loop = _running_loop()
    if asyncio._get_running_loop() is loop:
        if isinstance(awaitable, Coroutine):
            awaitable.close()
        raise RuntimeError("a log handler or a finalizer has called the client in its background thread, which cannot wait for itself")
    ended: Mailbox[asyncio.Task[T]] = Mailbox()
    task: asyncio.Task[T] | None = None

    def start() -> None:
        nonlocal task
        task = _spawn(awaitable)
        task.add_done_callback(ended.put)

    def abandon() -> None:
        if task and not task.cancel() and not task.cancelled() and not task.exception() and isinstance(opened := task.result(), Resource):
            _spawn(opened.close())  # otherwise, a lock without an owner would be renewed forever

    try:
        loop.call_soon_threadsafe(start)
        while not (finished := ended.get(3600)):  # gevent takes a wait without a timer for a deadlock
            pass
        return finished.result()
    except BaseException:
        # The additional step lets the task start. A release that is cancelled before its start
        # would release nothing.
        loop.call_soon_threadsafe(loop.call_soon, abandon)
        if not (task and task.done()):
            ended.get(_CLEANUP_SECONDS)
        raise


def iterate(iterator: AsyncIterator[T]) -> Iterator[T]:
    async def step() -> T:
        return await anext(iterator)

    with suppress(StopAsyncIteration):
        while True:
            yield run(step())
