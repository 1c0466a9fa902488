"""The cache of a configuration. The table of failures in test/programs/clients has the rules that all languages share."""

import asyncio
import hashlib
import json
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

from support import LONG, Case, Relay, command, some, until

import concord
from concord._cachefile import CacheFile, Saved, decode, encode

SAMPLE = Path(__file__).parents[2].joinpath("testdata/format-1.cache").read_bytes()
# The libraries of the releases have written these files; see test/stored.
RELEASED = sorted(Path(__file__).parents[2].joinpath("testdata/released").glob("*.cache"))
FORKING = """if True:
    import concord, os, signal, sys
    config = concord.Client(profile=sys.argv[1], timeout=1).config(sys.argv[2], cache=sys.argv[3])
    print(config.from_cache, flush=True)
    if child := os.fork():
        os.waitpid(child, 0)
    else:
        signal.alarm(int(sys.argv[4]))  # a child that hangs would keep the pipes of the test open
        input()
        print(config.value["port"])
"""


def port_of(values: dict[str, str]) -> int:
    return int(values["port"])


class Cache(Case):
    def setUp(self) -> None:
        super().setUp()
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.path = self.directory / "cache"
        self.prefix = f"{self.name}/"
        self.client.put(f"{self.prefix}port", "1")

    def saved(self) -> Saved:
        return some(CacheFile(self.path).read())

    def save(self, client: concord.Client | None = None) -> None:
        (client or self.client).config(self.prefix, cache=self.path).close()

    def outage(self, **changes: Any) -> tuple[Relay, str]:
        """Return a relay that is down, and a profile of the cluster whose only endpoint it is."""
        relay = self.enterContext(Relay())
        relay.loses_responses = True
        profile = json.loads(Path(os.environ["CONCORD_PROFILE_DIR"], "test.json").read_text())
        path = self.directory / "profile.json"
        path.touch(0o600)
        path.write_text(json.dumps({**profile, "endpoints": [relay.address], **changes}))
        return relay, str(path)

    def test_sample(self) -> None:
        relay, _ = self.outage()
        sample = decode(SAMPLE)
        self.assertEqual((sample.cluster, sample.revision, sample.endpoints), ("5f3a9c0d12e47b68", 42, ["127.0.0.1:1"]))
        self.path.write_bytes(encode(replace(sample, endpoints=[relay.address])))
        with concord.Client(relay.address, timeout=0.2) as client, self.assertLogs("concord"):
            self.assertEqual(client.config("shop/", nested=True, cache=self.path).value, {"db": {"port": 5432}, "greeting": "grüezi\n"})
        self.assertRaisesRegex(ValueError, "format '2'", decode, SAMPLE.replace(b"format 1", b"format 2"))

    def test_caches_of_releases(self) -> None:
        relay, _ = self.outage()
        self.assertTrue(RELEASED)
        for file in RELEASED:
            self.path.write_bytes(encode(replace(decode(file.read_bytes()), endpoints=[relay.address])))
            with self.subTest(file.name), concord.Client(relay.address, timeout=0.2) as client, self.assertLogs("concord"):
                self.assertEqual(client.config("app/", cache=self.path).value, {"greeting": "Grüße ☃", "port": "8080"})

    def test_random_damage(self) -> None:
        seed = random.randrange(1 << 32)
        generator = random.Random(seed)
        header, _, body = SAMPLE.split(b"\n")
        for _ in range(3000):
            at = generator.randrange(len(body))
            changed = body[:at] + bytes(generator.choices(b'"{}[],:0n\xff\n', k=generator.randrange(3))) + body[at + 1 :]
            if changed != body:
                self.assertRaises(ValueError, decode, SAMPLE.replace(body, changed))
            with suppress(ValueError):  # a correct checksum lets the damage reach the parser
                saved = decode(b"\n".join([header, hashlib.sha256(changed).hexdigest().encode(), changed]))
                self.assertEqual(decode(encode(saved)), saved, f"seed {seed}")

    def test_asyncio_starts_in_an_outage(self) -> None:
        async def main() -> None:
            async with concord.AsyncClient(profile=profile, timeout=1) as client:
                config = await client.config(self.prefix, cache=self.path)
                self.assertEqual((config.value, config.from_cache), ({"port": "1", "bytes": "\udcff"}, True))
                self.assertIsInstance(config.error, concord.UnavailableError)
                relay.loses_responses = False
                await asyncio.to_thread(until, lambda: not config.from_cache)
                self.assertEqual((config.value, config.error), ({"port": "1"}, None))

        self.client.put(f"{self.prefix}bytes", b"\xff")
        self.save()
        self.assertEqual(self.path.stat().st_mode & 0o777, 0o600)
        self.client.delete(f"{self.prefix}bytes")
        relay, profile = self.outage()
        with self.assertLogs("concord"):
            asyncio.run(main())

    def test_worker_waits_for_the_cluster(self) -> None:
        self.save()
        self.client.queue(self.name + "-jobs").add("x")
        relay, profile = self.outage()
        with self.assertLogs("concord") as logs, ThreadPoolExecutor() as pool, concord.Client(profile=profile, timeout=1) as client:
            client.config(self.prefix, cache=self.path)
            job = pool.submit(client.queue(self.name + "-jobs").claim)
            until(lambda: job.done() or any("-jobs" in line for line in logs.output))
            relay.loses_responses = False
            self.assertEqual(some(job.result(LONG)).text, "x")

    def test_child_starts_with_the_values_of_a_cluster_that_has_returned(self) -> None:
        self.save()
        relay, profile = self.outage()
        line = [sys.executable, "-c", FORKING, profile, self.prefix, str(self.path), str(LONG // 2)]
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0) as process:
            self.assertEqual(some(process.stdout).readline(), b"True\n")
            self.client.put(f"{self.prefix}port", "2")
            relay.loses_responses = False
            self.assertEqual(process.communicate(b"\n", LONG)[0], b"2\n")

    def test_hung_disk_stops_nothing(self) -> None:
        recovered = threading.Event()
        self.addCleanup(recovered.set)
        flush = self.enterContext(mock.patch("os.fsync", side_effect=lambda _: recovered.wait(LONG)))
        self.enterContext(mock.patch("concord._cache._DISK_SECONDS", 0.5))
        with self.assertLogs("concord") as logs, self.client.config(self.prefix, port_of, cache=self.path) as config:
            self.client.put(f"{self.prefix}port", "2")
            until(lambda: config.value == 2)
            self.assertIn("the disk does not respond", logs.output[0])
            self.assertLessEqual(flush.call_count, 1, "each attempt has left another thread waiting")
            recovered.set()
            until(lambda: "up to date again" in logs.output[-1])
        self.assertEqual(self.saved().settings, {"port": "2"})

    def test_close_waits_for_a_save(self) -> None:
        config = self.client.config(self.prefix, cache=self.path)
        flush = self.enterContext(mock.patch("os.fsync", side_effect=lambda _: time.sleep(0.3)))
        self.client.put(f"{self.prefix}port", "2")
        until(lambda: flush.called)
        config.close()
        self.assertEqual((list(self.directory.iterdir()), self.saved().settings), ([self.path], {"port": "2"}))

    def test_second_close_waits_for_a_save(self) -> None:
        config = self.client.config(self.prefix, cache=self.path)
        self.close_during_a_save(config, config.close)

    def test_client_waits_for_the_save_of_a_closing_config(self) -> None:
        client = self.enterContext(concord.Client(timeout=LONG))
        self.close_during_a_save(client.config(self.prefix, cache=self.path), client.close)

    def close_during_a_save(self, config: concord.Live[Any], second_close: Callable[[], None]) -> None:
        released = threading.Event()
        pool = self.enterContext(ThreadPoolExecutor())
        self.addCleanup(released.set)
        flush = self.enterContext(mock.patch("os.fsync", side_effect=lambda _: released.wait(LONG)))
        self.client.put(f"{self.prefix}port", "2")
        until(lambda: flush.called)
        first = pool.submit(config.close)
        until(lambda: isinstance(config.error, concord.ClosedError))
        second = pool.submit(second_close)
        self.assertFalse(wait([first, second], timeout=0.5).done, "a close has returned during the save")
        released.set()
        first.result(LONG)
        second.result(LONG)
        self.assertEqual((list(self.directory.iterdir()), self.saved().settings), ([self.path], {"port": "2"}))

    def test_profile_of_another_cluster(self) -> None:
        self.save()
        _, profile = self.outage(cluster_id="1")
        with concord.Client(profile=profile, timeout=0.2) as client, self.assertLogs("concord") as logs:
            self.assertRaises(concord.UnavailableError, client.config, self.prefix, cache=self.path)
        self.assertIn("belongs to the cluster", logs.output[0])

    def test_saved_values_must_be_valid(self) -> None:
        self.client.put(f"{self.prefix}port", "x")
        self.save()
        with self.assertLogs("concord"):
            self.assertRaises(ValueError, self.client.config, self.prefix, port_of, cache=self.path)

    def test_deleted_last_key_restores_the_default(self) -> None:
        self.save()
        self.client.delete(f"{self.prefix}port")
        with self.assertLogs("concord"):
            config = self.client.config(self.prefix, cache=self.path)
        self.assertEqual((config.value, config.from_cache, self.saved().settings), ({}, False, {}))

    def test_only_newer_values_of_another_process_remain(self) -> None:
        self.save()
        higher = replace(self.saved(), revision=1 << 40, settings={"port": "2"})
        for time_ms in (higher.time_ms - 1000, higher.time_ms + 10**9):  # before a restore, and from a wrong clock
            self.path.write_bytes(encode(replace(higher, time_ms=time_ms)))
            self.save()
            self.assertEqual(self.saved().settings, {"port": "1"})

        # The first save of this configuration fails, and another process saves before the second.
        self.path.write_text("no cache")
        with self.assertLogs("concord") as logs, self.client.config(self.prefix, cache=self.path):
            newer = self.directory / "newer"
            newer.write_bytes(encode(replace(higher, time_ms=time.time_ns() // 1_000_000)))
            newer.replace(self.path)
            until(lambda: "up to date again" in logs.output[-1])
        self.assertEqual(self.saved().settings, {"port": "2"})

    def test_files_that_are_no_cache(self) -> None:
        other, pipe = self.directory / "notes", self.directory / "pipe"
        other.write_text("important")
        os.mkfifo(pipe)
        for path in (other, pipe, self.directory, self.directory / "missing" / "cache"):
            with self.assertLogs("concord"), self.client.config(self.prefix, port_of, cache=path) as config:
                self.assertEqual(config.value, 1)
        self.assertEqual((other.read_text(), pipe.is_fifo()), ("important", True))

    def test_zeros_behind_a_link_are_replaced(self) -> None:
        (self.directory / "target").write_bytes(bytes(4096))
        self.path.symlink_to("target")
        self.save()
        self.assertEqual((self.saved().settings, self.path.is_symlink()), ({"port": "1"}, True))

    def test_suspension_keeps_and_revocation_erases(self) -> None:
        token = command("token", "create", "--name", "python-cache", "--prefix", self.prefix, "--allow", "read")
        self.save(self.enterContext(concord.Client(profile="test", token=token, timeout=LONG)))
        client = self.enterContext(concord.Client(profile="test", token=token, timeout=LONG))
        command("token", "suspend", "python-cache")
        with self.assertLogs("concord"), client.config(self.prefix, cache=self.path) as config:
            self.assertTrue(config.from_cache)
        left_behind = self.directory / ".cache.0123456789abcdef.tmp"
        left_behind.write_bytes(SAMPLE)
        command("token", "revoke", "python-cache")
        with self.assertLogs("concord"):
            self.assertRaises(concord.AccessError, client.config, self.prefix, cache=self.path)
        self.assertEqual((self.path.read_bytes(), left_behind.exists()), (b"", False))

    def test_wrong_password_erases_nothing(self) -> None:
        self.save(self.enterContext(concord.Client(profile="test", user="root:secret", timeout=LONG)))
        with concord.Client(profile="test", user="root:wrong", timeout=LONG) as client:
            self.assertRaises(concord.AccessError, client.config, self.prefix, cache=self.path)
        self.assertEqual(self.saved().settings, {"port": "1"})
