"""The registration and lookup of services."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Self

from ._errors import LostError, is_timeout
from ._failures import Failures, log
from ._keeper import Keeper, with_lease
from ._presence import Presence
from ._resource import Resource
from ._time import sleep
from ._transport import Transport
from ._wire import Request, route


@dataclass(frozen=True)
class Instance:
    """An instance of a service."""

    id: str
    address: str
    port: int
    tags: list[str]
    meta: dict[str, str]
    weight: int


class AsyncRegistration(Resource):
    """Keeps an instance registered, and registers it again after any failure, unless another client has deregistered it."""

    id: str

    def __init__(self, transport: Transport, service: str, instance: dict[str, Any], ttl: float) -> None:
        self._transport = transport
        self._service = service
        self._request = Request("PUT", route("services", service), body=instance)
        self._ttl = ttl

    async def close(self) -> None:
        """Deregister the instance. If no member is available, it disappears after the TTL."""
        self._transport.resources.discard(self)
        self._task.cancel()
        await self._keeper.close()
        await asyncio.wait([self._task])

    async def _start(self) -> Self:
        await self._register()
        self._task = asyncio.create_task(self._run())
        self._transport.resources.add(self)
        return self

    async def _register(self) -> None:
        keeper = await Keeper(self._transport, f"the registration in {self._service!r}", self._ttl).start()
        try:
            await self._write(keeper)
        except BaseException:
            await keeper.close()
            raise
        self._keeper = keeper
        keeper.cleanup.append(with_lease(Request("DELETE", route("services", f"{self._service}/{self.id}")), keeper))

    async def _write(self, keeper: Keeper) -> None:
        body, _ = await self._transport.send(with_lease(self._request, keeper))
        self.id = body["id"]
        self._presence = await Presence(keeper, body).start()

    async def _run(self) -> None:
        what = f"{self.id!r} in {self._service!r}"
        failures = Failures(f"cannot register {what} again", f"{what} is registered again")
        await sleep(self._ttl / 4, unless=self._keeper.ended)
        while not self._transport.closing.is_set():
            try:
                state = await self._presence.check()
                if state == "deregistered":
                    log.warning("another client has deregistered %s", what)
                    await self._keeper.close()
                    return
                has_lease = not self._keeper.ended.is_set()
                if has_lease and state == "missing":
                    try:
                        await self._write(self._keeper)
                    except LostError:  # the lease has expired since its last renewal
                        has_lease = False
                if not has_lease:
                    self._transport.resources.discard(self._keeper)  # revoking the old lease would remove the instance for a moment
                    await self._register()
            except Exception as error:
                if not self._transport.closing.is_set():
                    failures.record(error)
                await asyncio.sleep(failures.pause())
                if is_timeout(error):  # a slow cluster must not receive more checks
                    await sleep(self._ttl / 4, unless=self._keeper.ended)
            else:
                failures.end()
                await sleep(self._ttl / 4, unless=self._keeper.ended)


class InstanceCopy:
    """The instances that a stream of differences has delivered."""

    def __init__(self) -> None:
        self._by_id: dict[str, Instance] = {}
        self._digest: str | None = None

    def digest(self) -> str | None:
        return self._digest

    async def update(self, data: Any) -> list[Instance]:
        self._digest = data["digest"]
        if data.get("reset"):
            self._by_id.clear()
        for removed in data.get("removed", ()):
            self._by_id.pop(removed, None)
        self._by_id |= {instance.id: instance for instance in await decode_instances(data)}
        return [self._by_id[id] for id in sorted(self._by_id)]


def tag_list(tags: Sequence[str]) -> list[str]:
    return [tags] if isinstance(tags, str) else list(tags)


async def decode_instances(body: Any) -> list[Instance]:
    return [Instance(i["id"], i["address"], i["port"], i.get("tags", []), i.get("meta", {}), i.get("weight", 1)) for i in body["instances"]]
