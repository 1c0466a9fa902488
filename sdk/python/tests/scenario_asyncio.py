"""The asyncio client of test/programs/clients, which describes the output."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from contextlib import suppress

from scenario import NAME, REVISION, exists, increment, report

import concord

client = concord.AsyncClient(timeout=180)
queue = client.queue("s/jobs", ttl=5)


async def count(_: int) -> None:
    if not exists("turn"):
        report("counted", await client.update("s/counter", increment))


async def hold(_: int) -> None:
    with suppress(concord.LostError):
        async with client.lock("s/lock", ttl=5) as lock:  # a loss cancels the block
            report("holds", lock.token)
            await client.put("s/fenced", str(lock.token), fence=lock)
            for _ in range(3):
                await asyncio.sleep(0.01)
                report("holds", lock.token)


async def add(number: int) -> None:
    await queue.add(f"{NAME}-{number}", id=str(number))
    report("added", f"{NAME}-{number}")


async def run(job: concord.AsyncJob) -> None:
    report("ran", job.text)


async def watch() -> None:
    async for batch in await client.watch("s/counter", after=REVISION):
        for change in batch.changes:
            report("saw", change.text)


async def repeat(step: Callable[[int], Awaitable[None]]) -> None:
    for number in itertools.takewhile(lambda _: not exists("stop"), itertools.count()):
        await step(number)
        await asyncio.sleep(0.25)


async def main() -> None:
    async with client.register(NAME, "127.0.0.1", 1, ttl=5), asyncio.TaskGroup() as tasks:
        tasks.create_task(watch())
        tasks.create_task(queue.work(run))
        async with client.register(f"{NAME}-orderly", "127.0.0.1", 1, ttl=3600):
            await asyncio.gather(*map(repeat, (count, hold, add)))
        report("stopped", "-")


asyncio.run(main())
