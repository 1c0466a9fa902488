"""Tests that Patroni keeps its primary while the member that it uses is cut off from the others.

NAMESPACES contains the network namespace of each member of ENDPOINTS.
"""

import json
import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import unittest
import urllib.parse

from test_patroni import ENDPOINTS, Node, coded, request, until

NAMESPACES: list[str] = os.environ["NAMESPACES"].split(",")

DEFAULT_TIMERS: dict[str, int] = {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}


def cut_off(endpoint: str) -> None:
    """Drops the packets between one member and the others. Clients still reach all members."""
    for source, namespace in zip(ENDPOINTS, NAMESPACES):
        for target in ENDPOINTS:
            if (source == endpoint) != (target == endpoint):
                host = str(urllib.parse.urlsplit(target).hostname)
                subprocess.run(["ip", "-n", namespace, "route", "add", "blackhole", host], check=True)


def leader_revision(endpoint: str) -> str:
    """Returns the revision at which Patroni has taken its lock."""
    _, answer = request(f"{endpoint}/v3/kv/range", {"key": coded("/service/compat/leader")})
    return str(answer["kvs"][0]["create_revision"])


class Partition(unittest.TestCase):
    def setUp(self) -> None:
        for endpoint in ENDPOINTS:
            until("a healthy member", lambda: request(f"{endpoint}/health")[0] == 200)
        root = tempfile.mkdtemp(prefix="compat-partition-")
        self.addCleanup(shutil.rmtree, root)
        os.chmod(root, 0o755)
        self.node = Node(root, 0)
        file = pathlib.Path(self.node.settings)
        settings = json.loads(file.read_text())
        settings["bootstrap"]["dcs"].update(DEFAULT_TIMERS)
        file.write_text(json.dumps(settings))
        self.node.start()
        self.addCleanup(self.node.kill)

    def log(self) -> str:
        return pathlib.Path(self.node.dir, "log").read_text()

    def used_member(self) -> str:
        return str(re.findall(r"Selected new etcd server (\S+)", self.log())[-1])

    def keeps_leading(self, cycles: int) -> None:
        """Waits until Patroni has completed further cycles as the leader."""
        line = "the leader with the lock"
        wanted = self.log().count(line) + cycles

        def completed() -> bool:
            log = self.log()
            self.assertFalse("demot" in log.lower(), log)
            return log.count(line) >= wanted

        until("cycles as the leader", completed)

    def test_primary_stays(self) -> None:
        # After a cycle, the next renewal comes so late that the member has given up its leader.
        self.keeps_leading(2)
        used = self.used_member()
        revision = leader_revision(used)
        query = "SELECT pg_postmaster_start_time() WHERE NOT pg_is_in_recovery()"
        started = until("a primary", lambda: self.node.sql(query))

        cut_off(used)
        self.keeps_leading(5)  # longer than the TTL

        self.assertNotEqual(self.used_member(), used)
        self.assertEqual(leader_revision(self.used_member()), revision)
        self.assertEqual(self.node.sql(query), started)


if __name__ == "__main__":
    unittest.main(verbosity=2)
