"""An etcd behind a load balancer, and a user who runs the commands of the migration guide."""

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from collections.abc import Callable
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"
ETCD, CONCORD = "10.0.0.9", "10.0.0.1"
READY = "ready to serve client requests"
ETCDUTL = "etcdutl" if shutil.which("etcdutl") else "etcdctl"  # as the guide says for etcd 3.4
PATIENCE = 240  # seconds for one step on a busy machine


def until(what: str, condition: Callable[[], object]) -> None:
    """Waits until condition returns a true value. It may fail to connect in the meantime."""
    end = time.monotonic() + PATIENCE
    while time.monotonic() < end:
        with contextlib.suppress(OSError, subprocess.CalledProcessError):
            if condition():
                return
        time.sleep(0.5)
    raise AssertionError(f"timeout: {what}")


def block(heading: str, language: str, number: int = 0, page: str = "guides") -> list[str]:
    """Returns the lines of a code block in a section of the manual, without the output of commands."""
    section = (DOCS / page / "migration.md").read_text().split(f"## {heading}")[1].split("\n##")[0]
    lines: list[str] = re.findall(f"```{language}\n(.*?)```", section, re.S)[number].splitlines()
    return [line[2:] for line in lines if line.startswith("$ ")] if language == "console" else lines


class Balancer:
    """Forwards TCP connections to the client port of one host."""

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.lock = threading.Lock()
        self.host: str | None = ETCD
        self.sockets: list[socket.socket] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def switch(self, host: str | None) -> None:
        """Closes all connections, and sends new ones to host. None rejects them."""
        with self.lock:
            self.host = host
            for each in self.sockets:
                with each, contextlib.suppress(OSError):
                    each.shutdown(socket.SHUT_RDWR)
            self.sockets = []

    def close(self) -> None:
        self.switch(None)
        with self.listener:
            self.listener.shutdown(socket.SHUT_RDWR)

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                with self.lock:
                    self.connect(client)

    def connect(self, client: socket.socket) -> None:
        server = socket.socket()
        self.sockets += [client, server]
        if self.host is None or server.connect_ex((self.host, 2379)) != 0:
            client.close()
            return
        for ends in (client, server), (server, client):
            threading.Thread(target=self.forward, args=ends, daemon=True).start()

    @staticmethod
    def forward(source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


class Program:
    """A command that keeps running."""

    def __init__(self, command: str, log: Path, env: dict[str, str]) -> None:
        self.command, self.log = command, log
        with log.open("w") as out:
            self.process = subprocess.Popen(
                ["bash", "-c", "exec " + command], cwd=log.parent, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out)

    def wait_for(self, text: str) -> None:
        until(f"{self.command} prints {text}", lambda: text in self.log.read_text() or self.process.poll() is not None)
        assert self.process.poll() is None, f"{self.command} has ended"

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        self.process.send_signal(how)
        return self.process.wait(PATIENCE)


class Move(unittest.TestCase):
    """A test sets self.passed at its end. Otherwise the logs are printed."""

    def setUp(self) -> None:
        assert os.environ.get("MOVE_ISOLATED"), "the addresses of the guide need their own network: use ./run"
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        self.dir.chmod(0o755)
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.dir), "CONCORD_PROFILE_DIR": str(self.dir / "profiles")}
        self.programs: list[Program] = []
        self.balancer = self.enterContext(contextlib.closing(Balancer()))
        self.passed = False

    def tearDown(self) -> None:
        for program in reversed(self.programs):
            program.stop(signal.SIGKILL)
            if not self.passed:
                print("---", program.command, program.log.read_text()[-3000:], sep="\n")

    def sh(self, command: str) -> str:
        try:
            return subprocess.run(
                ["bash", "-ec", command], cwd=self.dir, env=self.env, stdin=subprocess.DEVNULL,
                capture_output=True, text=True, check=True, timeout=PATIENCE).stdout
        except subprocess.CalledProcessError as error:
            error.add_note(error.stderr)
            raise

    def start(self, command: str) -> Program:
        self.programs.append(Program(command, self.dir / f"{len(self.programs)}.log", self.env))
        return self.programs[-1]

    def follow(self, commands: list[str]) -> None:
        """Runs commands of the manual."""
        for command in commands:
            if command.startswith("export "):
                self.env = dict(line.split("=", 1) for line in self.sh(command + "; env").splitlines())
            elif command.startswith("concord etcd "):
                self.concord = self.start(command)
                self.concord.wait_for(READY)
            elif command.startswith("concord import "):
                self.importer = self.start(command)
                self.importer.wait_for("copy complete")
            else:
                self.sh(command.replace("etcdutl", ETCDUTL))

    def start_etcd(self, directory: str) -> None:
        self.etcd = self.start(
            f"etcd --data-dir {directory} --listen-client-urls http://{ETCD}:2379 --advertise-client-urls http://{ETCD}:2379"
            f" --listen-peer-urls http://{ETCD}:12380 --initial-cluster-token old --bcrypt-cost 4")
        self.etcd.wait_for(READY)

    def start_old_etcd(self, revision: int) -> None:
        """Starts an etcd above a revision. Concord writes its data, because etcd 3.4 cannot skip revisions."""
        seed = self.start("concord etcd --data-dir young")
        seed.wait_for(READY)
        self.sh("concord backup create young.backup")
        seed.stop()
        self.sh(f"concord backup restore young.backup --data-dir aged --name default --peers default=localhost:2380 --bump-revision {revision}")
        seed = self.start("concord etcd --data-dir aged")
        seed.wait_for(READY)
        self.sh("concord put aged yes; etcdctl snapshot save aged.db")
        seed.stop()
        self.sh(f"{ETCDUTL} snapshot restore aged.db --data-dir old --initial-cluster-token old")
        self.start_etcd("old")

    def finish_copy(self) -> None:
        """Disconnects the programs, finishes the import, and stops etcd."""
        self.balancer.switch(None)
        self.assertEqual(self.importer.stop(signal.SIGINT), 0)
        expected = block("4.", "text")
        self.assertEqual(self.importer.log.read_text().splitlines()[-len(expected):], expected)
        self.etcd.stop(signal.SIGKILL)
