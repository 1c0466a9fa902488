"""The handshakes of a client during a long overload, in virtual time."""

import asyncio
import itertools
import selectors
import ssl
import unittest
from contextlib import suppress
from types import SimpleNamespace
from unittest import mock

import concord
from concord._connection import Connection
from concord._errors import unavailable
from concord._settings import Endpoint, Options, resolve
from concord._transport import Transport
from concord._wire import Request

DURATION = 600
ONSET = 60
"""By this time, the client has noticed the overload."""


class VirtualSelector(selectors.SelectSelector):
    clock = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        assert timeout is not None, "the loop would wait forever"
        self.clock += timeout + 1e-6  # as in real time, no two rounds see the same instant
        return []


class Overload(unittest.TestCase):
    def handshakes_of(self, members: int, callers: int, call: str, timeout: float) -> list[tuple[float, Endpoint]]:
        """Return the start of each handshake, while the members close each connection after 5 s."""
        selector = VirtualSelector()
        handshakes = []

        def clock(*_: object) -> float:
            return selector.clock

        async def fail_late(endpoint: Endpoint, _tls: ssl.SSLContext | None, _name: str, _limit: float, has_socket: asyncio.Event) -> None:
            handshakes.append((clock(), endpoint))
            has_socket.set()
            await asyncio.sleep(5)
            raise unavailable("the connection was closed")

        async def keep_calling(transport: Transport) -> None:
            while clock() < DURATION:
                with suppress(concord.UnavailableError):
                    if call == "renewal":
                        await transport.send_renewal(Request("PUT", "/renewal"), timeout=timeout, patience=1)
                    else:
                        await transport.send(Request("GET", "/read"))

        async def run() -> None:
            credentials = Options(user="app", password="secret") if call == "login" else Options()
            transport = Transport(resolve([f"127.0.0.1:{port + 1}" for port in range(members)], credentials), timeout)
            await asyncio.gather(*(keep_calling(transport) for _ in range(callers)))
            await transport.close()

        loop = asyncio.SelectorEventLoop(selector)
        with (
            mock.patch.object(loop, "time", clock),
            mock.patch("concord._time.time", SimpleNamespace(clock_gettime=clock, monotonic=clock)),
            mock.patch.object(Connection, "open", fail_late),
            asyncio.Runner(loop_factory=lambda: loop) as runner,
        ):
            runner.run(run())
        return handshakes

    def test_each_endpoint_has_its_turn_in_time(self) -> None:
        for members, callers, call, timeout in itertools.product((1, 3, 5), (1, 8), ("read", "renewal", "login"), (1, 15, DURATION)):
            with self.subTest(members=members, callers=callers, call=call, timeout=timeout):
                handshakes = self.handshakes_of(members, callers, call, timeout)
                turns = [(began, endpoint) for began, endpoint in handshakes if began > ONSET]
                self.assertGreaterEqual(len(turns), (DURATION - ONSET) // 25)
                pauses = [later - earlier for (earlier, _), (later, _) in itertools.pairwise(turns)]
                self.assertLessEqual(max(pauses), 25)
                self.assertGreaterEqual(min(pauses), 19.99)
                for first in range(len(turns) - members):
                    self.assertEqual(len({endpoint for _, endpoint in turns[first : first + members]}), members)
