"""What followed values download after a change and after a lost connection."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest import mock

from support import Case, Relay, until

from concord import ConcordError
from concord._stream import Stream
from concord._transport import Transport
from concord._wire import Request


class Followers(Case):
    def setUp(self) -> None:
        async def record(stream: Stream) -> Any:
            if (data := await read(stream)) is not None:
                self.events.append(data)
            return data

        @asynccontextmanager
        async def send(transport: Transport, attempt: Any, request: Request) -> AsyncIterator[Any]:
            self.streams += "heartbeat" in request.query
            async with exchange(transport, attempt, request) as response:
                if request.query.get("digest") and self.digests == "slow":
                    attempt.status = 0
                    attempt.connection.data_received = lambda data: None
                    await asyncio.Event().wait()
                if request.query.get("digest") and self.digests == "failing":
                    raise ConcordError("cannot compute the digest", code="internal")
                yield response

        super().setUp()
        self.events: list[Any] = []
        self.streams = 0
        self.digests = "working"
        read, exchange = Stream.read, Transport.exchange
        self.enterContext(mock.patch.object(Stream, "read", record))
        self.enterContext(mock.patch.object(Transport, "exchange", send))

    def interrupt(self, relay: Relay) -> None:
        """End the connection of the stream, and let no other one start."""
        streams, relay.loses_responses = self.streams, True
        until(lambda: self.streams > streams)
        self.events.clear()

    def test_service(self) -> None:
        def expect(ids: str) -> None:
            until(lambda: [instance.id for instance in instances.value] == list(ids))

        def register(id: str) -> Any:
            return self.client.register(self.name, "127.0.0.1", 80, id=id, ttl=600)

        relay, client = self.relayed()
        b, c = register("b"), register("c")
        instances = client.follow_instances(self.name)
        self.events.clear()
        a = register("a")
        expect("abc")
        c.close()
        expect("ab")
        self.assertEqual([len(event["instances"]) for event in self.events], [1, 0])

        self.interrupt(relay)
        relay.loses_responses = False
        until(lambda: self.events)
        self.assertEqual(self.events[0]["instances"], [])
        expect("ab")

        self.interrupt(relay)
        b.close()
        relay.loses_responses = False
        expect("a")

        a.close()
        expect("")

        # The service returns to a state that the client has had before.
        self.interrupt(relay)
        register("a")
        relay.loses_responses = False
        expect("a")

    def test_configuration(self) -> None:
        def reconnect(value: str) -> list[bool]:
            self.interrupt(relay)
            self.client.put("followed/port", value)
            relay.loses_responses = False
            until(lambda: config.value["port"] == value)
            return [event.get("reset", False) for event in self.events]

        relay, client = self.relayed()
        self.client.put("followed/ä\udcff", b"\xff")
        self.client.put("followed/deleted", "")
        self.enterContext(self.client.lock("followed/lock", ttl=600))
        config = client.config("followed/")
        self.client.delete("followed/deleted")
        self.client.put("followed/port", "1")
        until(lambda: "port" in config.value)
        self.assertEqual(reconnect("2"), [False])

        # After a rollback, the same revision can have another value.
        with mock.patch("concord._config._hash", return_value=b"other"):
            self.client.put("followed/port", "3")
            until(lambda: config.value["port"] == "3")
        self.assertEqual(reconnect("4"), [True])
        self.assertEqual(reconnect("5"), [False])

        for self.digests in ("slow", "failing"):
            self.assertEqual(reconnect(self.digests), [True])
        self.digests = "working"
        self.assertEqual(reconnect("working"), [False])
