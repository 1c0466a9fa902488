"""Runs the applications of the guides in real servers. .ci/sdk writes their files to the current directory."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

from support import LONG, command, some, until

import concord

GUNICORN = "gunicorn web:app --bind 127.0.0.1:0 --worker-class"
SERVERS = {
    "python": [f"{GUNICORN} {kind} {load}" for kind in ("sync", "gthread --threads 8", "gevent") for load in ("", "--preload")]
    + ["uvicorn asgi:app --port 0"],
    "node": ["node web.js"],
}
WORKERS = {"python": "python3 worker.py", "node": "node worker.js"}


@contextmanager
def running(line: str) -> Iterator[Path]:
    """Provide the log of a program, which must end by itself after SIGTERM."""
    log = Path("log")
    with log.open("w") as output, subprocess.Popen(line.split(), stdout=output, stderr=output, env={**os.environ, "PORT": "0"}) as process:
        try:
            yield log
        finally:
            process.terminate()
            code = process.wait(LONG)
            assert (code == 0 or line.startswith("uvicorn")) and "Traceback" not in log.read_text(), log.read_text()
    print("ok:", line)


def check_server(client: concord.Client, line: str) -> None:
    def post(_: int = 0) -> str:
        with closing(HTTPConnection(some(address.search(log.read_text()))[1], timeout=LONG)) as connection:
            connection.request("POST", "/mails/ann")
            return connection.getresponse().read().decode()

    address = re.compile(r"http://(127.0.0.1:\d+)\s")
    command("apply", "-f", "shop.yaml", "--prefix", "shop/")
    with running(line) as log, ThreadPoolExecutor(8) as pool:
        until(lambda: address.search(log.read_text()))
        greeting = "after the fork" if "--preload" in line else "hello"
        client.put("shop/greeting", greeting)
        assert (responses := set(pool.map(post, range(16)))) == {f"{greeting}, db1"}, responses
        client.put("shop/greeting", "1234")
        until(lambda: post() == "1234, db1")


with concord.Client(timeout=LONG) as own:
    for server in SERVERS[sys.argv[1]]:
        check_server(own, server)
    with running(WORKERS[sys.argv[1]]):
        until(lambda: own.get("sent/ann"))
