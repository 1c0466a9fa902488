"""What a client does, and does not do, after a timeout."""

import asyncio
import math
import os
import socket
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, TypeVar, Unpack
from unittest import mock

import h11
from fakes import DENIAL, NO_LEADER, REFUSAL, TIMEOUT, FakeMember
from support import LONG, Relay

import concord
from concord._budget import Budget
from concord._connection import Connection
from concord._errors import unavailable
from concord._redials import Redials
from concord._resumption import Resumption
from concord._settings import Endpoint, Options, resolve
from concord._stream import Stream
from concord._time import now
from concord._transport import Transport
from concord._wire import Request

T = TypeVar("T")
READ, RENEWAL, WATCH = Request("GET", "/read"), Request("PUT", "/renewal"), Request("GET", "/watch")
PATIENCE = 0.05
NEVER = 1e9
SOON = 8
"""Less than the time after which a hanging login or a stream ends by itself."""


async def until(condition: Callable[[], object]) -> None:
    deadline = now() + LONG
    while not condition():
        assert now() < deadline, "the condition has remained false"
        await asyncio.sleep(0.005)


async def settle() -> None:
    """Give the client the time for requests that it must not send."""
    await asyncio.sleep(8 * PATIENCE)


class Clock(unittest.TestCase):
    def test_python_that_was_built_without_the_name_of_the_clock(self) -> None:
        program = "import time; vars(time).pop('CLOCK_BOOTTIME', 0); import concord._time; print(concord._time.now())"
        self.assertAlmostEqual(float(subprocess.check_output([sys.executable, "-c", program])), now(), delta=LONG)


class Tokens(unittest.TestCase):
    def test_endpoints_take_turns_in_an_overload(self) -> None:
        clock = self.enterContext(mock.patch("concord._redials.now", return_value=1))
        a, b = mock.Mock(Endpoint), mock.Mock(Endpoint)
        redials = Redials()
        redials.record_progress()
        for began, ended in ((0, 2), (1, 3), (2, 12)):  # the first one began before the progress
            clock.return_value = ended
            redials.record_late_handshake(began)
        self.assertFalse(redials.is_overloaded)
        clock.return_value = 13
        redials.record()
        self.assertEqual(redials.turn_delay(), math.inf)
        redials.record_late_handshake(3)
        for endpoint in (a, b, a):
            self.assertEqual(redials.turn_delay(), 20)
            clock.return_value += 20
            self.assertEqual((redials.turn_delay(), redials.take_turn([a, b])), (0, endpoint))
        clock.return_value += 25
        redials.record_late_handshake(clock.return_value)
        clock.return_value += 25
        self.assertEqual(redials.overload_left(), 5)
        clock.return_value += 5
        self.assertEqual([redials.overload_left(), redials.turn_delay()], [0, math.inf])
        redials.record()
        self.assertEqual(redials.overload_left(), 0)

    def test_refill_and_reserve(self) -> None:
        def take_all(*, is_renewal: bool) -> int:
            return sum(budget.take(is_renewal=is_renewal) for _ in range(10))

        clock = self.enterContext(mock.patch("concord._budget.now", return_value=0))
        budget = Budget()
        self.assertEqual([take_all(is_renewal=False), take_all(is_renewal=True)], [3, 3])
        self.assertEqual([budget.delay(is_renewal=False), budget.delay(is_renewal=True)], [20, 5])
        clock.return_value = 10
        self.assertEqual([take_all(is_renewal=False), take_all(is_renewal=True)], [0, 2])
        for _ in range(11):
            budget.record_prompt_response()
        self.assertEqual(take_all(is_renewal=True), 1)
        clock.return_value = 1000
        self.assertEqual(take_all(is_renewal=True), 6)


class Cluster(unittest.IsolatedAsyncioTestCase):
    """Three members, and a client whose tokens do not return."""

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.enterContext(mock.patch.multiple("concord._budget", _REFILL_SECONDS=NEVER, _TOKENS_PER_RESPONSE=0))
        self.members = [await self.enterAsyncContext(FakeMember()) for _ in range(3)]
        self.a, self.b, self.c = self.members
        self.transport = self.connect(*self.members)

    def connect(self, *members: FakeMember, **options: Unpack[Options]) -> Transport:
        transport = Transport(resolve([member.address for member in members], options), LONG)
        self.addAsyncCleanup(transport.close)
        return transport

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self.addCleanup(task.cancel)
        return task

    def read(self, patience: float = PATIENCE) -> asyncio.Task[Any]:
        return self.start(self.transport.send(READ, patience=patience))

    def renew(self, patience: float = PATIENCE) -> asyncio.Task[float]:
        return self.start(self.transport.send_renewal(RENEWAL, timeout=LONG, patience=patience))

    def hang(self, *members: FakeMember) -> None:
        for member in members:
            member.hangs = True

    def counts(self) -> list[int]:
        return [len(member.requests) for member in self.members]

    def take_tokens(self) -> int:
        """Take the tokens outside the reserve, and return their number."""
        return sum(self.transport.failover.budget.take(is_renewal=False) for _ in range(10))


class Slowness(Cluster):
    async def test_calls_share_three_tokens_and_renewals_get_the_rest(self) -> None:
        self.hang(*self.members)
        for _ in range(20):
            self.read()
        await until(lambda: sum(self.counts()) >= 23)
        await settle()
        self.assertEqual(sum(self.counts()), 23)
        self.b.hangs = False
        await self.renew()

    async def test_first_response_counts(self) -> None:
        self.hang(*self.members)
        for start in (self.read, self.renew):
            for member in self.members:
                member.requests.clear()
            call = start()
            await until(lambda: self.a.requests and self.b.requests + self.c.requests)
            self.a.requests[0].respond()
            await asyncio.wait_for(call, LONG)

    async def test_client_stays_without_evidence_and_keeps_its_connections(self) -> None:
        self.transport = self.connect(self.a, self.b)
        await asyncio.gather(*(self.read(LONG) for _ in range(4)))
        self.take_tokens()
        self.hang(self.a, self.b)
        with self.assertRaises(concord.UnavailableError):
            await self.transport.send(READ, timeout=4 * PATIENCE)
        await until(lambda: len(self.a.requests) == 5)
        self.a.requests[-1].respond()
        self.a.hangs = False
        await settle()
        await asyncio.gather(*(self.read(LONG) for _ in range(4)))
        self.assertEqual((self.counts(), len(self.a.writers)), ([9, 0, 0], 4))

    async def test_one_token_moves_all_calls(self) -> None:
        self.hang(self.a)
        await asyncio.gather(*(self.renew(patience=1) for _ in range(50)))
        await self.read(LONG)
        self.assertEqual((self.counts(), self.take_tokens()), ([50, 51, 0], 2))

    async def test_two_hanging_members_cost_two_tokens(self) -> None:
        self.hang(self.a, self.b)
        await asyncio.gather(*(self.read(patience=0.5) for _ in range(20)))
        self.assertEqual((self.counts(), self.take_tokens()), ([20, 1, 20], 1))

    async def test_only_address_with_dead_connections(self) -> None:
        self.transport = self.connect(self.a)
        await asyncio.gather(*(self.read(LONG) for _ in range(20)))
        for writer in self.a.writers:
            writer.transport.pause_reading()  # type: ignore[attr-defined]
        await asyncio.wait_for(asyncio.gather(*(self.renew(patience=0.3) for _ in range(10))), LONG)

    async def test_definite_errors_are_free(self) -> None:
        self.take_tokens()
        self.a.kill()
        self.hang(self.b)
        self.c.kill()
        call = self.read(LONG)
        for count in range(1, 6):
            await until(lambda: len(self.b.requests) == count)  # noqa: B023
            self.b.requests[-1].respond(503 if count < 5 else 200)
        await call
        self.assertEqual(len(self.b.writers), 1)

    async def test_refusal_closes_no_connection(self) -> None:
        self.transport = self.connect(self.a)
        await asyncio.gather(*(self.read(LONG) for _ in range(2)))
        self.hang(self.a)
        call = self.read(LONG)
        await until(lambda: len(self.a.requests) == 3)
        self.a.hangs = False
        refused_at = now()
        self.a.requests[-1].respond(429, REFUSAL, "Retry-After: 1\r\n")
        await call
        self.assertGreaterEqual(self.a.requests[-1].at - refused_at, 1)
        await asyncio.gather(*(self.read(LONG) for _ in range(2)))
        self.assertEqual(len(self.a.writers), 2)

    async def test_handshake_outlives_its_call(self) -> None:
        relay = self.enterContext(Relay())
        relay.delay = 0.5
        transport = Transport(resolve([relay.address], {"profile": "test"}), LONG)
        self.addAsyncCleanup(transport.close)
        request = Request("PUT", "/v1/keys", {"key": "handshake"})
        with self.assertRaises(concord.UnavailableError) as raised:
            await transport.send(request, timeout=0.1)
        self.assertFalse(raised.exception.outcome_unknown)
        relay.delay = 0
        await transport.send(request, patience=LONG)
        self.assertEqual(relay.connections, 1)

    async def test_replacement_of_a_connection_costs_a_token(self) -> None:
        self.transport = self.connect(self.a)
        self.hang(self.a)
        self.take_tokens()
        for _ in range(2):
            call = self.read()
            await until(lambda: self.a.requests)
            await settle()
            call.cancel()
            await asyncio.wait([call])
        self.assertEqual(len(self.a.writers), 1)
        self.a.hangs = False
        await self.renew()

    async def test_handshake_after_a_late_failure_costs_a_token(self) -> None:
        async def fail_late(*_: object) -> Connection:
            await asyncio.sleep(1.1)
            raise unavailable("the connection was closed")

        self.transport = self.connect(self.a)
        self.take_tokens()
        with mock.patch.object(Connection, "open", side_effect=fail_late) as handshakes:
            with self.assertRaises(concord.UnavailableError):
                await self.transport.send(READ, timeout=2, patience=LONG)
            self.assertEqual(handshakes.call_count, 1)
        await self.renew()

    async def test_late_handshakes_delay_the_next_until_there_is_progress(self) -> None:
        self.enterContext(mock.patch("concord._redials._OVERLOAD_SECONDS", 1))
        accepted = []

        async def close_late(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            accepted.append(writer)
            await asyncio.sleep(1.1)
            writer.close()

        server = await self.enterAsyncContext(await asyncio.start_server(close_late, "127.0.0.1"))
        transport = Transport(resolve([f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"], {}), LONG)
        self.addAsyncCleanup(transport.close)
        failover = transport.failover
        [endpoint] = await failover.members.best_first(LONG)
        attempt = mock.Mock(endpoint=endpoint, is_paid=False, is_redial=False)
        for _ in range(2):
            with self.assertRaises(concord.ConcordError):
                await failover.pool.take(attempt)
        delayed = asyncio.create_task(failover.pool.take(attempt))
        await settle()
        self.assertEqual(len(accepted), 2)
        failover.budget.record_progress()
        with self.assertRaises(concord.ConcordError):
            await asyncio.wait_for(delayed, SOON)
        self.assertEqual(len(accepted), 3)

    async def test_finished_handshake_ends_an_overload(self) -> None:
        self.enterContext(mock.patch("concord._redials._OVERLOAD_SECONDS", 0))
        server = await self.enterAsyncContext(await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1"))
        transport = Transport(resolve([f"127.0.0.1:{server.sockets[0].getsockname()[1]}"], {}), LONG)
        self.addAsyncCleanup(transport.close)
        failover = transport.failover
        [endpoint] = await failover.members.best_first(LONG)
        failover.budget.redials.record_late_handshake(now())
        self.assertTrue(failover.budget.redials.is_overloaded)
        await failover.pool.take(mock.Mock(endpoint=endpoint))
        self.assertFalse(failover.budget.redials.is_overloaded)

    async def test_report_after_a_timeout_costs_a_token(self) -> None:
        self.enterContext(mock.patch.multiple("concord._report", _RENEWAL_SECONDS=PATIENCE, _TIMEOUT=PATIENCE))
        self.enterContext(mock.patch("concord._stream._SILENCE_SECONDS", NEVER))
        client = await self.enterAsyncContext(concord.AsyncClient(self.a.address))
        with self.assertLogs("concord"):
            await client.config("app/", report="web")
            self.hang(self.a)
            await until(lambda: len([report for report in self.a.received("/v1/readers") if report.is_open]) >= 4)
            await settle()
        self.assertEqual(len([report for report in self.a.received("/v1/readers") if report.is_open]), 4)
        self.a.hangs = False

    async def test_silent_stream_stays_open_and_is_noticed_despite_reports(self) -> None:
        self.enterContext(mock.patch("concord._report._RENEWAL_SECONDS", PATIENCE))
        self.enterContext(mock.patch("concord._stream._SILENCE_SECONDS", PATIENCE))
        self.enterContext(mock.patch("concord._live.PATIENCE", PATIENCE))
        self.enterContext(mock.patch("fakes.Received.start_stream", autospec=True))
        client = await self.enterAsyncContext(concord.AsyncClient(self.a.address))
        with self.assertLogs("concord"):
            opening = self.start(client.config("app/", report="web"))
            await until(lambda: self.a.requests)
            stream = self.a.requests[0]
            stream.writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            stream.send_event(1)
            config = await opening
        await until(lambda: config.error and len(self.a.received("/v1/readers")) > 3)
        self.assertTrue(stream.is_open)
        self.enterContext(mock.patch("concord._stream._SILENCE_SECONDS", NEVER))
        stream.send_event(2)
        await until(lambda: not config.error)

    async def test_streams_resume_after_the_renewal_and_in_turn(self) -> None:
        streams = [Stream(self.transport, WATCH) for _ in range(3)]
        for stream in streams:
            await stream.read()
        self.enterContext(mock.patch("concord._stream._SILENCE_SECONDS", NEVER))
        self.hang(*self.members)
        waits = [*(stream.read() for stream in streams), self.transport.send(Request("POST", "/watch-lock", wait=60), patience=LONG)]
        calls = [self.start(wait) for wait in waits]
        renewal = self.renew(LONG)
        await until(lambda: len(self.a.requests) == 5)
        self.a.kill()
        await until(lambda: self.b.requests)
        await settle()
        self.assertEqual([request.target for request in self.b.requests], ["/renewal"])
        self.b.requests[0].respond()
        await renewal
        for count in range(1, 5):
            await until(lambda: len(self.b.received("/watch")) >= count)  # noqa: B023
            await asyncio.sleep(2 * PATIENCE)
            self.assertEqual(len(self.b.received("/watch")), count)
            if "heartbeat" in (request := self.b.requests[-1]).target:
                request.start_stream()
            else:
                self.assertEqual(request.target, "/watch-lock?wait=50ms")
                request.respond()
        await asyncio.gather(*calls)

    async def test_many_streams_resume_together_and_outwait_a_renewal(self) -> None:
        self.enterContext(mock.patch("concord._resumption._RENEWAL_WAIT_SECONDS", PATIENCE))
        resumption = Resumption()
        with resumption.renewal():
            turns = [self.start(resumption.await_turn(stream)) for stream in range(70)]
            await turns[0]
            await settle()
        self.assertEqual([turn.done() for turn in turns], [True] * 5 + [False] * 65)

    async def break_streams(self, count: int) -> list[asyncio.Task[Any]]:
        """Let streams resume at the only member, which leaves its responses to the test."""
        self.enterContext(mock.patch("concord._stream._SILENCE_SECONDS", NEVER))
        self.transport = self.connect(self.b)
        streams = [Stream(self.transport, Request("GET", f"/watch-{index}")) for index in range(count)]
        for stream in streams:
            await stream.read()
        self.take_tokens()
        self.hang(self.b)
        self.b.requests.clear()
        for writer in self.b.writers:
            writer.transport.abort()
        calls = [self.start(stream.read()) for stream in streams]
        await until(lambda: self.b.requests)
        return calls

    async def test_hanging_stream_loses_its_turn_and_a_slow_one_keeps_it(self) -> None:
        calls = await self.break_streams(2)
        await asyncio.sleep(2.5)
        self.assertEqual(len(self.b.requests), 1)
        self.b.hangs = False
        await next(asyncio.as_completed(calls, timeout=SOON))

    async def test_stream_has_no_turn_during_retry_after(self) -> None:
        calls = await self.break_streams(1)
        self.b.hangs = False
        self.b.requests[0].respond(429, REFUSAL, "Retry-After: 1000\r\n")
        await settle()
        turn = self.start(self.transport.failover.resumption.await_turn(self))
        await asyncio.wait_for(turn, SOON)
        self.assertFalse(calls[0].done())

    async def test_write_is_sent_with_one_token(self) -> None:
        async def open_late(*args: Any) -> Connection:
            handshakes.side_effect = open_now
            await until(lambda: self.b.requests)
            return await open_now(*args)

        file = Path(self.enterContext(tempfile.NamedTemporaryFile()).name)
        await asyncio.to_thread(file.write_text, "old")
        self.transport = self.connect(self.a, self.b, token_file=str(file))
        self.hang(self.a, self.b)
        open_now = Connection.open
        handshakes = self.enterContext(mock.patch.object(Connection, "open", side_effect=open_late))
        self.start(self.transport.send(Request("POST", "/write", once=True), patience=1))
        await until(lambda: handshakes.called)
        await asyncio.to_thread(file.write_text, "new")
        self.read(LONG)
        await until(lambda: self.a.requests)
        self.a.requests[0].respond(403, DENIAL)
        await until(lambda: self.a.received("/write") and self.b.requests)
        writes = self.a.received("/write") + self.b.received("/write")
        self.assertEqual(len({write.token for write in writes}), 1)

    async def test_close_ends_the_wait_for_a_token(self) -> None:
        self.hang(self.a)
        self.take_tokens()
        stream = Stream(self.transport, WATCH)
        calls = [self.start(stream.read()), self.read()]
        await until(lambda: len(self.a.requests) == 2)
        stream.close()
        await asyncio.wait(calls[:1])
        await self.transport.close()
        for error in await asyncio.gather(*calls, return_exceptions=True):
            self.assertIsInstance(error, concord.ClosedError)


class Proxy(Cluster):
    """One endpoint, whose connections lead to different members."""

    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.transport = self.connect(self.a)

    async def open_connections(self, count: int) -> None:
        await asyncio.gather(*(self.read(LONG) for _ in range(count)))

    async def test_refusal_leaves_all_connections_to_the_member(self) -> None:
        await self.open_connections(5)
        self.a.fail_connections("no leader", future=1)
        await asyncio.wait_for(self.renew(LONG), SOON)
        self.assertEqual((len(self.a.writers), self.take_tokens()), (7, 3))

    async def test_late_refusal_does_not_displace_the_working_connection(self) -> None:
        await self.open_connections(1)
        self.a.fail_connections("hangs")
        await self.renew(0.5)
        _, late, *_, winner = self.a.requests
        late.respond(503, NO_LEADER)
        await settle()
        await self.renew(0.5)
        self.assertEqual([request.writer for request in self.a.requests[-2:]], [winner.writer] * 2)

    async def test_cluster_without_a_leader_gets_few_connections(self) -> None:
        await self.open_connections(10)
        self.a.fail_connections("no leader", future=1000)
        calls = [self.transport.send(READ, timeout=3, patience=LONG) for _ in range(10)]
        await asyncio.gather(*calls, return_exceptions=True)
        self.assertIn(len(self.a.writers) - 10, range(1, 6))

    async def test_timeout_of_a_busy_cluster_closes_no_connection(self) -> None:
        self.hang(self.a)
        call = self.read(LONG)
        await until(lambda: self.a.requests)
        self.a.hangs = False
        self.a.requests[0].respond(503, TIMEOUT)
        await call
        self.assertEqual(len(self.a.writers), 1)

    async def test_dead_second_address_does_not_delay_the_new_connections(self) -> None:
        unserved = self.enterContext(socket.socket())
        unserved.bind(("127.0.0.1", 0))
        self.transport = Transport(resolve([self.a.address, f"127.0.0.1:{unserved.getsockname()[1]}"], {}), LONG)
        self.addAsyncCleanup(self.transport.close)
        await self.open_connections(1)
        self.a.fail_connections("hangs", future=3)
        await asyncio.wait_for(self.renew(1), SOON)

    async def test_restart_of_the_proxy_does_not_delay_the_new_connections(self) -> None:
        self.a.kill()
        self.a.fail_connections("hangs", future=4)
        call = self.renew(1)
        await asyncio.sleep(PATIENCE)
        await self.a.restart()
        await asyncio.wait_for(call, SOON)

    async def test_renewal_tries_a_new_connection_after_each_patience(self) -> None:
        await self.open_connections(3)
        self.a.fail_connections("hangs", future=3)
        await asyncio.wait_for(self.renew(1), SOON)
        renewals = self.a.received("/renewal")
        self.assertEqual([self.a.writers.index(renewal.writer) for renewal in renewals[1:]], [3, 4, 5, 6])
        self.assertTrue(all(renewal.is_open for renewal in renewals[:-1]))

    async def test_one_token_moves_all_streams(self) -> None:
        self.enterContext(mock.patch("concord._stream._SILENCE_SECONDS", PATIENCE))
        streams = [Stream(self.transport, WATCH) for _ in range(12)]
        for stream in streams:
            await stream.read()
        await asyncio.wait_for(asyncio.gather(*(stream.read() for stream in streams)), SOON)
        self.assertEqual(self.take_tokens(), 2)

    async def test_copy_starts_its_own_login(self) -> None:
        self.transport = self.connect(self.a, user="user", password="secret")
        self.hang(self.a)
        call = self.read(0.5)
        await asyncio.wait_for(until(lambda: len(self.a.requests) == 2), SOON)
        self.a.hangs = False
        slow, fast = self.a.requests
        fast.respond(headers="Set-Cookie: concord=fast\r\n")
        await call
        self.assertTrue(slow.is_open)
        slow.respond(headers="Set-Cookie: concord=slow\r\n")
        await settle()
        self.assertEqual(self.transport.token, "fast")


CANCELLED = """if True:
    import asyncio, concord, os, socket
    async def work(paused):
        async with concord.AsyncClient([paused, os.environ["MEMBER_ADDR"]], profile="test") as client:
            try:
                asyncio.current_task().cancel()
                await asyncio.sleep(60)
            finally:
                lease = await client.lease()
                print(await lease.wait_lost(0.01))
    with socket.create_server(("127.0.0.1", 0)) as paused:
        try:
            asyncio.run(work(f"127.0.0.1:{paused.getsockname()[1]}"))
        except asyncio.CancelledError:
            pass
"""


class OldestPython(unittest.TestCase):
    def test_timeouts_work_in_a_cancelled_task(self) -> None:
        """Debian 12 has Python 3.11.2. On other systems, the test uses the current Python."""
        check = "import sys; sys.exit(not (3, 11) <= sys.version_info < (3, 11, 3))"
        system = Path("/usr/bin/python3")
        is_affected = system.exists() and subprocess.run([system, "-c", check], check=False).returncode == 0
        modules = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for module in (concord, h11):
            modules.joinpath(module.__name__).symlink_to(Path(module.__path__[0]).resolve())
        line = [str(system) if is_affected else sys.executable, "-B", "-c", CANCELLED]
        result = subprocess.run(line, env=os.environ | {"PYTHONPATH": str(modules)}, capture_output=True, timeout=LONG, check=False)
        self.assertEqual(result.stdout, b"False\n", result.stderr)
