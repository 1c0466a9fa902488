"""Finds out why a registered instance has disappeared, by the rules of the Go package service."""

from contextlib import closing, suppress
from typing import Any, Literal, Self

from ._errors import ConcordError, UnavailableError, unavailable
from ._keeper import Keeper
from ._stream import Stream
from ._time import time_limit
from ._wire import Request


class Presence:
    """The key of an instance that was registered with one lease."""

    def __init__(self, keeper: Keeper, registered: Any) -> None:
        self._transport = keeper.transport
        self._lease = keeper.id
        self._key = f"_concord/services/{registered['service']}/{registered['id'].replace('/', '%2F')}"
        self._removable = "remove_after" in registered.get("check", {})
        self._seen = 0
        """The last revision at which the key had the lease, or 0."""

    async def start(self) -> Self:
        with suppress(UnavailableError):  # the instance is registered nevertheless
            await self.check()
        return self

    async def check(self) -> Literal["present", "missing", "deregistered"]:
        """Return the state of the instance, or raise UnavailableError."""
        try:
            entry, revision = await self._read(self._key)
            if entry:
                if entry.get("lease") == self._lease:
                    self._seen = revision
                return "present"
            return "deregistered" if 0 < self._seen < revision and await self._was_deregistered() else "missing"
        except UnavailableError:
            raise
        except ConcordError:  # the caller may only write, the lease has ended, or the changes are compacted
            return "missing"

    async def _was_deregistered(self) -> bool:
        await self._transport.send(Request("GET", f"/v1/leases/{self._lease}"))  # its end would also delete the key
        event, revision = await self._first_foreign_change()
        if event["type"] != "delete":  # another process has used the same ID
            return False
        if not self._removable:
            return True
        # A client also deletes the health state. The removal after failed checks leaves it.
        health, _ = await self._read(f"{self._key}/health", revision)
        return health is None

    async def _first_foreign_change(self) -> tuple[Any, int]:
        request = Request("GET", "/v1/watch", {"key": self._key})
        with closing(Stream(self._transport, request, str(self._seen))) as stream, suppress(TimeoutError):
            async with time_limit(self._transport.timeout):
                while True:
                    data = await stream.read()
                    for event in data["events"] if data else []:
                        if event.get("lease") != self._lease:
                            return event, data["revision"]
        raise unavailable("no member has sent the changes of the instance in time")

    async def _read(self, key: str, revision: int | None = None) -> tuple[Any, int]:
        """Return the key or None, and the revision. Only a list has a revision if the key is missing."""
        body, _ = await self._transport.send(Request("GET", "/v1/keys", {"prefix": key, "limit": 1, "rev": revision}))
        return next((entry for entry in body["keys"] if entry.get("key") == key), None), body["revision"]
