"""Moves the store of two Patroni nodes, which log in with a password. The primary must keep running."""

import contextlib
import glob
import json
import os
import shutil
import signal

from world import CONCORD, ETCD, Move, Program, block, until

BIN = sorted(glob.glob("/usr/lib/postgresql/*/bin"))[-1]
STARTED = "SELECT pg_postmaster_start_time(), pg_is_in_recovery()"


class Patroni(Move):
    def start_node(self, number: int, store: dict[str, object]) -> Program:
        home = self.dir / f"p{number}"
        home.mkdir(exist_ok=True)
        shutil.chown(home, "nobody")
        api, database = f"127.0.0.1:{8008 + number}", f"127.0.0.1:{5432 + number}"
        settings = home / "patroni.yaml"
        settings.write_text(json.dumps({
            "scope": "move", "name": home.name, "restapi": {"listen": api, "connect_address": api},
            "etcd3": {"username": "app", "password": "app-secret", "use_proxies": True, **store},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": {"loop_wait": 2}, "initdb": ["no-sync", {"auth": "trust"}]},
            "postgresql": {
                "listen": database, "connect_address": database, "data_dir": str(home / "data"), "bin_dir": BIN,
                "pgpass": str(home / "pgpass"), "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "parameters": {"fsync": "off", "shared_buffers": "16MB", "unix_socket_directories": str(home)},
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator", "password": "r"}},
            }}))
        self.env["PATRONICTL_CONFIG_FILE"] = str(settings)
        return self.start(f"setpriv --reuid nobody --regid nogroup --clear-groups patroni {settings}")

    def tearDown(self) -> None:
        super().tearDown()
        for file in self.dir.glob("p?/data/postmaster.pid"):
            with contextlib.suppress(OSError):
                os.kill(int(file.read_text().split()[0]), signal.SIGQUIT)
                until("PostgreSQL has ended", lambda: not file.exists())

    def sql(self, number: int, statement: str) -> str:
        return self.sh(f'{BIN}/psql -h 127.0.0.1 -p {5432 + number} -U postgres -Atc "{statement}"').strip()

    def await_roles(self, *roles: str) -> None:
        def current() -> tuple[str, ...]:
            members = json.loads(self.sh("patronictl list -f json"))
            return tuple(m["Role"] for m in members if m["State"] in ("running", "streaming"))
        until(f"the roles are {roles}", lambda: current() == roles)

    def start_on_etcd(self) -> None:
        self.start_old_etcd(5000)
        self.sh("echo root-secret >root.password; echo app-secret >app.password")
        for command in (
            "user add root:root-secret", "user add app:app-secret", "role add app",
            "role grant-permission app --prefix readwrite /service/", "user grant-role app app", "auth enable",
        ):
            self.sh(f"etcdctl --endpoints {ETCD}:2379 {command}")
        self.nodes = []
        for number in 0, 1:
            self.nodes.append(self.start_node(number, {"hosts": [self.balancer.address]}))
            until("PostgreSQL runs", lambda: self.sql(number, STARTED))
        self.await_roles("Leader", "Replica")
        self.started = self.sql(0, STARTED)

    def resume_and_check(self) -> None:
        self.await_roles("Leader", "Replica")
        self.follow(block("5.", "shell"))
        self.sh("patronictl edit-config --force --pg work_mem=5MB")
        for number in 0, 1:
            until("the node has the new setting", lambda: self.sql(number, "SHOW work_mem") == "5MB")
        self.assertEqual(self.sql(0, STARTED), self.started)
        self.sql(0, "CREATE TABLE moved AS SELECT 1")
        until("the replica has the table", lambda: self.sql(1, "TABLE moved") == "1")
        self.nodes[0].stop()
        until("the replica takes over", lambda: self.sql(1, "SELECT pg_is_in_recovery()") == "f")
        self.passed = True

    def test_concord_etcd_without_restart(self) -> None:
        self.start_on_etcd()
        self.follow(block("1.", "console") + block("1.", "shell") + block("2.", "shell") + block("3.", "shell"))
        self.finish_copy()
        self.balancer.switch(CONCORD)
        self.resume_and_check()

    def test_concord_serve_with_new_address(self) -> None:
        self.start_on_etcd()
        self.start(f"concord init --start member --cluster prod --host {CONCORD} --client-addr {CONCORD}:2379 --peer-addr {CONCORD}:2380")
        until("the member is ready", lambda: self.sh("concord token create --profile ./member --name alice --role root --login >code; echo ok"))
        self.sh("concord login <code; install -m 644 member/keys/ca.pem ca.pem")
        self.follow(block("2.", "shell") + block("3.", "shell"))
        for node in self.nodes:
            node.stop()
        self.finish_copy()
        store: dict[str, object] = {"hosts": [f"{CONCORD}:2379"], "protocol": "https", "cacert": str(self.dir / "ca.pem")}
        self.nodes = [self.start_node(number, store) for number in (0, 1)]
        self.resume_and_check()
