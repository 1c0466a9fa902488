import asyncio
import multiprocessing
import tempfile
import threading
import time
import warnings
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest import mock

from support import ADDRESS, LONG, Case, Relay, command, some, until

import concord
from concord._time import now
from concord._transport import Transport
from concord._wire import Request


class Failures(Case):
    def test_write_with_lost_response_runs_once(self) -> None:
        relay, client = self.relayed(ADDRESS)
        relay.loses_responses = True
        revision = client.put(self.name, bytes(3 << 20), if_revision=0)
        self.assertEqual(some(client.get(self.name)).create_revision, revision)

    def test_job_with_lost_response_is_done(self) -> None:
        relay, client = self.relayed(ADDRESS)
        queue = client.queue(self.name)
        queue.add("")
        with some(queue.claim()):
            relay.loses_responses = True
        self.assertIsNone(queue.claim(wait=0))

    def test_lock_outwaits_slow_cluster(self) -> None:
        relay, client = self.relayed()
        with client.lock(self.name, ttl=10) as lock:
            relay.delay = 2.2
            time.sleep(8.5)  # beyond the deadline of a lock without a renewal
            self.assertTrue(lock.held)
            relay.delay = 0

    def test_job_is_not_held_while_its_result_is_sent(self) -> None:
        async def delay_result(transport: Transport, request: Request, **options: Any) -> Any:
            if request.method in ("PATCH", "DELETE"):
                held.append(job.held)
                await asyncio.sleep(6)  # the renewals must continue
            return await send(transport, request, **options)

        send, queue = Transport.send, self.client.queue(self.name, ttl=4, retry_delay=0)
        held: list[bool] = []
        queue.add("")
        for report in (concord.Job.fail, concord.Job.done):
            job = some(queue.claim())
            with mock.patch.object(Transport, "send", delay_result):
                report(job)
        self.assertEqual(held, [False, False])

    def test_write_is_not_repeated_with_another_token(self) -> None:
        def create_token(name: str) -> None:
            file.write_text(command("token", "create", "--name", name, "--prefix", self.name, "--allow", "readwrite"))

        def replace_token() -> None:
            until(lambda: self.client.get(self.name))
            create_token("python-new")
            command("token", "revoke", "python-old")
            relay.loses_responses = False

        file = Path(self.enterContext(tempfile.NamedTemporaryFile()).name)
        create_token("python-old")
        relay = self.enterContext(Relay())
        client = self.enterContext(concord.Client([relay.address], profile="test", token_file=file, timeout=LONG))
        client.get(self.name)
        relay.loses_responses = True
        threading.Thread(target=replace_token).start()
        with self.assertRaises(concord.UnavailableError) as raised:
            client.put(self.name, "1")
        self.assertTrue(raised.exception.outcome_unknown)
        self.assertEqual(some(self.client.get(self.name)).version, 1)

    def test_outcome(self) -> None:
        relay, client = self.relayed(timeout=2)
        relay.loses_responses = True
        for unknown in (True, False):  # the second call gets no connection
            with self.assertRaises(concord.UnavailableError) as raised:
                client.put(self.name, "1")
            self.assertEqual(raised.exception.outcome_unknown, unknown)

    def test_no_error_is_final_after_an_unknown_outcome(self) -> None:
        errors = [
            concord.UnavailableError("no response", code="unavailable", outcome_unknown=True),
            concord.ConcordError("lease not found", code="not_found"),
        ]
        self.client.get(self.name)
        with mock.patch("concord._transport.Transport.exchange", side_effect=errors), self.assertRaises(concord.ConcordError) as raised:
            self.client.put(self.name, "1")
        self.assertEqual((raised.exception.code, raised.exception.outcome_unknown), ("not_found", True))

    def test_lock_ends_after_a_suspension(self) -> None:
        with self.assertRaises(concord.LostError), self.client.lock(self.name, ttl=3600) as lock:
            started = now()
            with mock.patch("concord._keeper.now", lambda: now() + 3600):
                self.assertTrue(lock.wait_lost(LONG))
            self.assertLess(now() - started, LONG)

    def test_watch_leaves_a_paused_member(self) -> None:
        relay, client = self.relayed(ADDRESS)
        watch = client.watch(self.name)
        written, seen = [self.client.put(self.name, "")], [next(watch).revision]
        relay.silent = True
        written += [self.client.put(self.name, "") for _ in range(3)]

        def poll() -> bool:
            with suppress(TimeoutError):
                seen.append(watch.next(0.1).revision)
            return seen[-1] == written[-1]

        until(poll)
        self.assertEqual(seen, written)

    def test_disconnected_client(self) -> None:
        relay, client = self.relayed()
        instances = self.client.follow_instances(self.name)
        client.register(self.name, "127.0.0.1", 80, ttl=3)
        until(lambda: instances.value)
        with self.assertRaises(concord.LostError), client.lock(self.name, ttl=3) as lock:
            relay.silent = True
            with self.client.lock(self.name):
                self.assertFalse(lock.held)
            self.assertTrue(lock.wait_lost(LONG))
            until(lambda: not instances.value)
            relay.silent = False
        until(lambda: instances.value)

    def test_fork(self) -> None:
        def child() -> None:
            self.assertFalse(lock.held)
            self.client.put(key, "child")
            until(lambda: config.value == {"": "child"})
            lock.close()
            self.client.close()

        key = f"{self.name}-key"
        self.client.put(key, "before")
        with self.client.lock(self.name) as lock, self.client.config(key) as config, warnings.catch_warnings(action="ignore"):
            process = multiprocessing.get_context("fork").Process(target=child, daemon=True)
            process.start()
            process.join(LONG)
            self.client.put(key, "after", fence=lock)
        self.assertEqual((process.exitcode, some(self.client.get(key)).version), (0, 3))
