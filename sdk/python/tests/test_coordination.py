import asyncio
import time
import unittest

from support import LONG, Case, command, some, until

import concord


class Blocking(Case):
    def test_locks_exclude_and_fence(self) -> None:
        for name in (self.name, "..", "a/../b c?%"):
            with self.client.lock(name) as first:
                self.assertRaises(concord.LockHeldError, self.client.lock, name, wait=0.05)
                self.client.put(self.name, "1", fence=first)
            with self.client.lock(name, wait=0) as second:
                self.assertGreater(second.token, first.token)
                self.assertRaises(concord.LostError, self.client.put, self.name, "2", fence=first)

    def test_shared_locks_and_slots(self) -> None:
        with self.client.lock(self.name, shared=True), self.client.lock(self.name, shared=True):
            self.assertRaises(concord.LockHeldError, self.client.lock, self.name, wait=0)
        with self.client.lock(self.name, slots=2), self.client.lock(self.name, slots=2):
            self.assertRaises(concord.LockHeldError, self.client.lock, self.name, slots=2, wait=0)

    def test_election(self) -> None:
        with self.client.follow_leader(self.name) as leader:
            with self.client.elect(self.name, "a") as leadership:
                self.assertEqual(self.client.leader(self.name), concord.Leader("a", leadership.token))
                leadership.publish("b")
                until(lambda: leader.value == concord.Leader("b", leadership.token))
            until(lambda: leader.value is None)

    def test_job_attempts(self) -> None:
        queue = self.client.queue(self.name, retry_delay=0, max_attempts=2)
        self.assertEqual([queue.add(b"\xff", id="a/b"), queue.add("", id="a/b")], ["a/b", None])
        for attempt, error in ((1, KeyboardInterrupt), (1, ValueError), (2, ValueError)):
            with self.assertRaises(error), some(queue.claim(wait=LONG)) as job:
                raise error("line\n" + "€" * 5000)
            self.assertEqual((job.id, job.data, job.attempt), ("a/b", b"\xff", attempt))
        self.assertIsNone(queue.claim(wait=0))
        self.assertIn("dead", command("queue", "ls", self.name))

    def test_lease_has_the_id_that_its_keys_show(self) -> None:
        for _ in range(100):  # one ID in eight starts with a zero
            with self.client.lease(ttl=3600) as lease:
                self.client.put(self.name, "", lease=lease.id)
                self.assertEqual(some(self.client.get(self.name)).lease, lease.id)

    def test_close_releases_everything(self) -> None:
        with concord.Client() as other:
            lock, watch = other.lock(self.name, ttl=3600), other.watch("unchanged")
            other.put(self.name, "", lease=other.lease(ttl=3600).id)
            other.register(self.name, "127.0.0.1", 80, tags=["v2"], ttl=3600)
            self.assertEqual([len(other.instances(self.name, tags=[tag])) for tag in ("v1", "v2")], [0, 1])
        self.assertEqual([self.client.leader(self.name), self.client.get(self.name), self.client.instances(self.name)], [None, None, []])
        self.assertEqual((lock.held, list(watch)), (False, []))
        self.assertRaises(concord.ClosedError, other.get, self.name)


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.client = await self.enterAsyncContext(concord.AsyncClient(timeout=LONG))

    async def test_loss_cancels_the_block(self) -> None:
        with self.assertRaises(concord.LostError):
            async with self.client.lock("broken", ttl=3):
                await self.client.delete_prefix("broken/")
                await asyncio.sleep(LONG)
                self.fail("the block has continued")
        self.assertEqual(some(asyncio.current_task()).cancelling(), 0)

    async def test_blocked_loop(self) -> None:
        with self.assertRaises(concord.LostError):
            async with self.client.lock("blocked", ttl=2) as lock:
                time.sleep(1.6)  # noqa: ASYNC251
                self.assertFalse(lock.held)

    async def test_cancelled_waiter_leaves(self) -> None:
        async with self.client.lock("cancelled"), self.client.watch(prefix="cancelled/") as watch:
            waiter = asyncio.create_task(self.client.lock("cancelled", ttl=3600))
            await watch.next(LONG)
            waiter.cancel()
            self.assertTrue((await watch.next(LONG)).changes[0].deleted)

    async def test_many_concurrent_writes(self) -> None:
        await asyncio.gather(*(self.client.put("many", "") for _ in range(500)))
        self.assertEqual(some(await self.client.get("many")).version, 500)
