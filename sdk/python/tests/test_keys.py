import time
from concurrent.futures import ThreadPoolExecutor

from support import LONG, Case, command, some, until

import concord
from concord import Condition, Delete, Get, Put
from concord._background import run
from concord._keys import Reading


class Keys(Case):
    def test_keys_and_values_stay_exact(self) -> None:
        for key in ("..", "a/../b", "//", "a b+c%2F?#&=;", "ü\u2028\n\0", "\udcff"):
            for value in (b"", b'"quoted"', bytes(range(256)), "\ufeffä\r\n\u2028".encode()):
                with self.subTest(key=key, value=value), self.client.watch(key) as watch:
                    self.client.put(key, value)
                    result = self.client.txn(when=[Condition(key, value=value)], then=[Put(key, value), Get(key)])
                    for entry in (some(self.client.get(key)), watch.next(LONG).changes[0], result.results[1].entries[0]):
                        self.assertEqual((entry.key, entry.value), (key, value))
            self.assertEqual([self.client.delete(key), self.client.delete(key), self.client.get(key)], [True, False, None])

    def test_update_keeps_the_expiry_time(self) -> None:
        def expires() -> int | None:
            return run(self.client._async._read(self.name)).expires

        def change(_: concord.Entry | None) -> str:
            time.sleep(0.02)
            return "changed"

        with self.client.lease(ttl=LONG) as lease:
            self.client.put(self.name, "", ttl=3600, lease=lease.id)
            before = some(expires())
            self.client.update(self.name, change)
            self.assertEqual((expires(), some(self.client.get(self.name)).lease), (before, lease.id))

    def test_update_with_older_members_subtracts_its_duration(self) -> None:
        entry = concord.Entry("key", b"", 2, 2, 1, None, ttl=3)
        self.assertEqual(Reading(entry, None, sent_at=10).lifetime(11), {"lease": None, "expires": None, "ttl": "2000ms"})
        self.assertEqual(Reading(entry, None, sent_at=10).lifetime(20)["ttl"], "1ms")

    def test_conditions(self) -> None:
        revision = self.client.put(self.name, "1", if_revision=0)
        self.assertRaises(concord.ConditionFailedError, self.client.put, self.name, "2", if_revision=0)
        self.assertRaises(concord.ConditionFailedError, self.client.delete, self.name, if_revision=revision + 1)
        self.assertFalse(self.client.txn(when=[Condition(self.name, exists=False)], then=[Delete(self.name)]))
        result = self.client.txn(when=[Condition(self.name, version=0)], otherwise=[Delete(self.name, prefix=True)])
        self.assertEqual(result.results[0].deleted, 1)

    def test_invalid_input(self) -> None:
        self.assertRaises(TypeError, self.client.put, self.name, 5)
        self.assertRaises(concord.ConcordError, self.client.delete_prefix, "")
        self.assertRaises(concord.ConcordError, self.client.get, "")
        with self.assertRaises(concord.ConcordError) as raised:
            self.client.register(self.name, "127.0.0.1", 80, meta={"large": "x" * (8 << 20)})
        self.assertEqual(raised.exception.reason, "REQUEST_TOO_LARGE")

    def test_pages_have_one_revision(self) -> None:
        keys = [f"{self.name}/{i:04} &" for i in range(1200)]
        for start in range(0, len(keys), 100):
            self.client.txn(then=[Put(key, "x" * 2000) for key in keys[start : start + 100]])
        with self.client.watch(prefix=self.name, initial=True) as watch:
            self.assertEqual([change.key for change in next(watch).changes], keys)
        scan = self.client.scan(self.name)
        first = next(scan)
        self.assertEqual(self.client.delete_prefix(self.name), len(keys))
        self.assertEqual([entry.key for entry in (first, *scan)], keys)

    def test_threads_share_a_counter(self) -> None:
        self.client.put(self.name, "0", ttl=3600)
        with ThreadPoolExecutor(8) as pool:
            values = pool.map(lambda _: self.client.update(self.name, lambda old: str(some(old).json() + 1)), range(40))
        self.assertEqual(sorted(map(int, values)), list(range(1, 41)))
        self.assertIsNotNone(some(self.client.get(self.name)).ttl)

    def test_watch_positions(self) -> None:
        with self.client.watch(self.name) as watch:
            self.assertRaises(TimeoutError, watch.next, 0.01)
            self.client.put(self.name, "1")
            position = next(watch).position
        self.assertEqual(list(watch), [])
        self.client.delete(self.name)
        self.assertTrue(next(self.client.watch(self.name, after=position)).changes[0].deleted)
        command("compact", str(self.client.put(self.name, "2")))
        for lost in (position, "1@1234"):
            self.assertRaises(concord.PositionLostError, self.client.watch, self.name, after=lost)
            self.assertTrue(next(self.client.watch(self.name, after=lost, initial=True)).reset)

    def test_config_keeps_the_last_valid_value(self) -> None:
        self.assertRaises(KeyError, self.client.config, self.name, lambda values: values["/port"])
        with self.client.config(self.name, lambda values: int(values.get("/port", "80"))) as config, self.assertLogs("concord"):
            values = iter(config)
            self.assertEqual(next(values), 80)
            self.client.put(f"{self.name}/port", "eighty")
            until(lambda: config.error)
            self.assertEqual(config.value, 80)
            self.client.put(f"{self.name}/port", "\ufeff81")
            self.assertEqual((next(values), config.error), (81, None))
        self.assertEqual(list(values), [])
