"""Runs the applications of the guides in real servers. .ci/sdk writes their files to the current directory."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

from support import LONG, Relay, command, some, until

import concord

GUNICORN = "gunicorn web:app --bind 127.0.0.1:0 --worker-class"
SERVERS = {
    "python": [f"{GUNICORN} {kind} {load}" for kind in ("sync", "gthread --threads 8", "gevent") for load in ("", "--preload")]
    + ["uvicorn asgi:app --port 0"],
    "node": ["node web.js"],
}
OUTAGE_SERVERS = {
    "python": {f"{GUNICORN} sync --workers 3": 3, f"{GUNICORN} gevent --workers 3 --preload": 1, "uvicorn asgi:app --port 0": 1},
    "node": {"node web.js": 1},
}
"""Each server has the number of its processes that open the configuration."""
LISTENING = re.compile(r"http://(127.0.0.1:\d+)\s")
WORKERS = {"python": "python3 worker.py", "node": "node worker.js"}


def has_traceback(log: str) -> bool:
    # With --preload, an exiting gevent worker can fail to remove a log handler, also without
    # Concord.
    return log.count("Traceback") > log.count("<function _removeHandlerRef")


@contextmanager
def running(line: str, **variables: str) -> Iterator[Path]:
    """Provide the log of a program, which must end by itself after SIGTERM."""
    log = Path("log")
    environment = {**os.environ, "PORT": "0", **variables}
    with log.open("w") as output, subprocess.Popen(line.split(), stdout=output, stderr=output, env=environment) as process:
        try:
            yield log
        finally:
            process.terminate()
            code = process.wait(LONG)
            assert (code == 0 or line.startswith("uvicorn")) and not has_traceback(log.read_text()), log.read_text()
    print("ok:", line)


def request(log: Path, method: str, path: str) -> str:
    until(lambda: LISTENING.search(log.read_text()))
    with closing(HTTPConnection(some(LISTENING.search(log.read_text()))[1], timeout=LONG)) as connection:
        connection.request(method, path)
        return connection.getresponse().read().decode()


def check_server(client: concord.Client, line: str) -> None:
    def post(_: int = 0) -> str:
        return request(log, "POST", "/mails/ann")

    command("apply", "-f", "shop.yaml", "--prefix", "shop/")
    with running(line) as log, ThreadPoolExecutor(8) as pool:
        until(lambda: LISTENING.search(log.read_text()))
        greeting = "after the fork" if "--preload" in line else "hello"
        client.put("shop/greeting", greeting)
        assert (responses := set(pool.map(post, range(16)))) == {f"{greeting}, db1"}, responses
        client.put("shop/greeting", "1234")
        until(lambda: post() == "1234, db1")
        until(lambda: "pid" in command("readers", "shop/"))
    assert "pid" not in (readers := command("readers", "shop/")), readers


def check_outage(client: concord.Client, line: str, processes: int) -> None:
    """The server starts once with the cluster, and then while its only endpoint does not respond."""

    def greetings() -> set[str]:
        return {request(log, "GET", "/") for _ in range(12)}

    def logged(text: str) -> int:
        return log.read_text().count(text)

    Path("shop.cache").unlink()
    client.put("shop/greeting", "saved")
    with Relay() as relay:
        profile = Path("relayed.json")
        profile.touch(0o600)
        direct = json.loads(Path(os.environ["CONCORD_PROFILE_DIR"], "test.json").read_text())
        profile.write_text(json.dumps({**direct, "endpoints": [relay.address]}))
        with running(line, CONCORD_PROFILE=profile.name) as log:
            until(lambda: command("readers", "shop/").count("pid") >= processes)
            assert greetings() == {"saved"}
        relay.silent = True
        client.put("shop/greeting", "new")
        with running(line, CONCORD_PROFILE=profile.name) as log:
            until(lambda: logged("using the cache") == processes)
            assert greetings() == {"saved"}
            relay.silent = False
            until(lambda: logged("switched from the cache") >= processes and greetings() == {"new"})
            assert logged("using the cache") == processes, log.read_text()


with concord.Client(timeout=LONG) as own:
    for server in SERVERS[sys.argv[1]]:
        check_server(own, server)
    for server, processes in OUTAGE_SERVERS[sys.argv[1]].items():
        check_outage(own, server, processes)
    with running(WORKERS[sys.argv[1]]):
        until(lambda: own.get("sent/ann"))
