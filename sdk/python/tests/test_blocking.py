"""The border between the threads of a program and the background thread."""

import gc
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest import mock

from support import LONG, Case, some, until

import concord
from concord import _background


class Interruptions(Case):
    def interrupt(self, call: Callable[[], object], *, after: Callable[[], object] | None = None) -> None:
        """Raise KeyboardInterrupt in a call: before its operation has started, or when the function ``after`` returns."""
        loop, resume = _background._running_loop(), threading.Event()
        submit = loop.call_soon_threadsafe

        def first(*args: Any) -> None:
            patched.side_effect = later
            if not after:
                submit(resume.wait, LONG)
            submit(*args)
            if after:
                after()
            raise KeyboardInterrupt

        def later(*args: Any) -> None:
            submit(*args)
            resume.set()

        gc.collect()  # finalizers also use the patched method
        with mock.patch.object(loop, "call_soon_threadsafe", side_effect=first) as patched:
            self.assertRaises(KeyboardInterrupt, call)

    def test_interrupted_release(self) -> None:
        queue = self.client.queue(f"{self.name}-queue", ttl=3600)
        queue.add("")
        lock, job = self.client.lock(self.name, ttl=3600), some(queue.claim(wait=LONG))
        self.interrupt(partial(lock.__exit__, None, None, None))
        self.interrupt(job.done)
        self.client.get(self.name)
        self.assertFalse(lock.held)
        until(lambda: not job.held and self.client.leader(self.name) is None)

    def test_interrupted_watch(self) -> None:
        watch = self.client.watch(self.name)
        for read in (watch.next, watch.__next__):
            revision = self.client.put(self.name, "")
            self.interrupt(read, after=partial(time.sleep, 0.2))
            self.assertEqual(watch.next(LONG).revision, revision)


class Callbacks(Case):
    def test_update_uses_the_calling_thread(self) -> None:
        self.assertEqual(self.client.update(self.name, lambda _: threading.current_thread().name), threading.current_thread().name)
        self.assertRaises(StopIteration, self.client.update, self.name, lambda _: next(iter("")))
        self.assertRaises(SystemExit, self.client.update, self.name, lambda _: sys.exit())

    def test_config_survives_each_exception(self) -> None:
        def parse(values: dict[str, str]) -> str:
            return next(iter(values.values())) or sys.exit()

        self.client.put(self.name, "valid")
        with self.client.config(self.name, parse) as config, self.assertLogs("concord"):
            for damage in (partial(self.client.delete, self.name), partial(self.client.put, self.name, "")):
                damage()
                until(lambda: config.error)
                self.client.put(self.name, "valid")
                until(lambda: not config.error)

    def test_call_in_the_background_thread(self) -> None:
        async def finalizer() -> None:
            self.client.get(self.name)

        errors: list[str] = []

        def call() -> None:
            try:
                _background.run(finalizer())
            except RuntimeError as error:
                errors.append(str(error))

        threading.Thread(target=call, daemon=True).start()
        until(lambda: errors)
        self.assertIn("background thread", errors[0])

    def test_unused_client_closes_its_connections(self) -> None:
        client = concord.Client(timeout=LONG)
        client.get(self.name)
        connections = [
            connection for transport in client._async._transports.values() for connection in transport.failover.pool._connections
        ]
        self.assertTrue(connections)
        del client
        until(lambda: gc.collect() >= 0 and all(connection.closed for connection in connections))
