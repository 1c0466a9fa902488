"""Background work during failures that only an operator can end."""

import asyncio
import json
import logging
import ssl
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest import mock

from support import ADDRESS, KEYS, LONG, Case, command, until

import concord
from concord._failures import Failures
from concord._transport import Transport
from concord._wire import Request


def set_alarm(action: str) -> None:
    body = json.dumps({"action": action, "alarm": "NOSPACE"}).encode()
    headers = {"Authorization": (KEYS / "root.token").read_text().strip()}
    request = urllib.request.Request(f"https://{ADDRESS}/v3/maintenance/alarm", body, headers)
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=KEYS / "ca.pem"))
    urllib.request.build_opener(tls, urllib.request.ProxyHandler({})).open(request, timeout=LONG).close()


@contextmanager
def alarm() -> Iterator[None]:
    """Let the member refuse writes as with a full disk."""
    set_alarm("ACTIVATE")
    try:
        yield
    finally:
        set_alarm("DEACTIVATE")


class LastingFailures(Case):
    def setUp(self) -> None:
        def record(transport: Transport, attempt: Any, request: Request) -> Any:
            if request.path == "/v1/leases":
                self.grants.append(time.monotonic())
            return exchange(transport, attempt, request)

        super().setUp()
        self.grants: list[float] = []
        exchange = Transport.exchange
        self.enterContext(mock.patch.object(Transport, "exchange", record))
        self.warning = self.enterContext(mock.patch.object(logging.getLogger("concord"), "warning"))

    def logged(self, *texts: str) -> list[int]:
        """Return the number of lines with each text."""
        lines = [call.args[0] % call.args[1:] for call in self.warning.call_args_list]
        return [sum(text in line for line in lines) for text in texts]

    def test_access_ends_and_returns(self) -> None:
        def create_token(name: str) -> None:
            file.write_text(command("token", "create", "--name", name, "--role", "root"))

        file = Path(self.enterContext(tempfile.NamedTemporaryFile()).name)
        create_token("python-ending")
        client = self.enterContext(concord.Client(profile="test", token_file=file, timeout=LONG))
        self.client.put(f"{self.name}/port", "1")
        config, instances = client.config(f"{self.name}/", report="web"), client.follow_instances(self.name)
        leader = client.follow_leader(self.name)
        lock = client.lock(f"{self.name}-lock", ttl=4)
        client.register(self.name, "127.0.0.1", 80, ttl=4)
        self.grants.clear()

        command("token", "revoke", "python-ending")
        until(lambda: len(self.grants) >= 4 and self.logged("cannot report") == [1] and not self.client.instances(self.name))
        self.assertEqual(self.logged("cannot follow", "cannot report", "cannot register"), [3, 1, 1])
        self.assertGreaterEqual(self.grants[3] - self.grants[2], 2)
        for followed in (config, instances, leader):
            self.assertIsInstance(followed.error, concord.AccessError)

        self.client.put(f"{self.name}/port", "2")
        self.client.elect(self.name, "new", ttl=600)
        create_token("python-returning")
        until(lambda: config.value == {"port": "2"} and instances.value and leader.value)
        until(lambda: self.logged("can follow", "can report", "is registered again") == [3, 1, 1])
        self.assertEqual([config.error, instances.error, leader.error, lock.held], [None, None, None, False])

    def test_worker_outlasts_an_alarm(self) -> None:
        queue, stop = self.client.queue(self.name), threading.Event()
        queue.add("")
        pool = self.enterContext(ThreadPoolExecutor())
        self.addCleanup(stop.set)
        with alarm():
            worker = pool.submit(queue.work, lambda job: stop.set(), stop=stop)
            until(lambda: len(self.grants) >= 3 or worker.done())
            with self.assertRaises(concord.ConcordError) as raised:
                queue.claim()
            self.assertEqual(raised.exception.reason, "NO_SPACE")
        worker.result(LONG)
        self.assertEqual(self.logged("waits for the cluster", "can receive jobs again"), [1, 1])

    def test_registration_outlasts_an_alarm(self) -> None:
        relay, client = self.relayed()
        client.register(self.name, "127.0.0.1", 80, ttl=3)
        with alarm():
            relay.loses_responses = relay.silent = True
            until(lambda: not self.client.instances(self.name))
            self.grants.clear()
            relay.loses_responses = relay.silent = False
            until(lambda: len(self.grants) >= 3)
        until(lambda: self.client.instances(self.name))
        until(lambda: self.logged("is registered again") == [1])
        self.assertEqual(self.logged("cannot register"), [1])

    def test_close_ends_a_pause(self) -> None:
        pool = self.enterContext(ThreadPoolExecutor())
        self.client.queue(self.name).add("")
        with alarm(), mock.patch.object(Failures, "pause", return_value=2 * LONG) as pause:
            worker = pool.submit(self.client.queue(self.name).work, print)
            until(lambda: pause.called)
            self.client.close()
            worker.result(LONG)

    def test_reminders(self) -> None:
        failures = Failures("failing", "recovered")
        with mock.patch("concord._failures.monotonic") as clock:
            for minute in range(25):
                clock.return_value = 60 * minute
                failures.record(concord.AccessError("denied"))
            self.assertTrue(5 <= failures.pause() <= 10)
            failures.record(concord.UnavailableError("outage"))
            self.assertLessEqual(failures.pause(), 1)
            failures.end()
            failures.end()
        self.assertEqual(self.logged("failing", "recovered (failed attempts: 26 in 1440 s)", "recovered"), [3, 1, 1])

    def test_timeout_ends_the_wait_for_a_login(self) -> None:
        async def delay_login(transport: Transport, *args: Any) -> None:
            logins.append(transport)
            await asyncio.to_thread(allowed.wait, LONG)
            await send_password(transport, *args)

        def is_usable() -> bool:
            with suppress(concord.UnavailableError):
                return client.get(self.name) is None
            return False

        logins: list[Transport] = []
        send_password, allowed = Transport._send_password, threading.Event()
        self.enterContext(mock.patch.object(Transport, "_send_password", delay_login))
        client = self.enterContext(concord.Client(profile="test", user="root:secret", timeout=1))
        pool = self.enterContext(ThreadPoolExecutor())
        self.addCleanup(allowed.set)
        for call in [pool.submit(client.put, self.name, "") for _ in range(3)]:
            error = call.exception(LONG / 4)
            assert isinstance(error, concord.UnavailableError)
            self.assertFalse(error.outcome_unknown)
        self.assertEqual(len(logins), 1)
        allowed.set()
        until(is_usable)
