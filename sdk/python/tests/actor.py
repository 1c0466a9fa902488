"""The Python client in the table of failures; see test/programs/clients/actor.go."""

import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import concord

T = TypeVar("T")


def report(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def hold(lock: concord.Lock | None) -> None:
    report("held")
    while not Path("stop").exists():
        taken = Path("taken").exists()
        if lock and not lock.held:
            report("lost")
            return
        if taken:
            report("overlap")
        time.sleep(0.1)


def run_job(job: concord.Job) -> None:
    report(f"job-{len(job.data)}")
    hold(job)


def follow(live: concord.Live[T], number_of: Callable[[T], object]) -> None:
    last = ""
    while True:
        if live.from_cache:
            state = f"cached-{number_of(live.value)}"
        elif live.error:
            state = "outdated"
        else:
            state = f"value-{number_of(live.value)}"
        if state != last:
            report(state)
        last = state
        time.sleep(0.1)


def act(client: concord.Client, action: str, name: str, ttl: float) -> None:
    match action:
        case "put":
            client.put(name, Path("data").read_bytes())
        case "add":
            client.queue(name).add(Path("data").read_bytes())
        case "count":
            client.update(name, lambda old: str(int(old.text) + 1 if old else 1))
        case "lock":
            with client.lock(name, ttl=ttl) as lock:
                hold(lock)
        case "work":
            client.queue(name, ttl=ttl).work(run_job)
        case "register" | "register-checked":
            address, port = os.environ["CONCORD_ENDPOINTS"].split(",")[0].split(":")
            check = None if action == "register" else {"url": "tcp", "remove_after": "1h"}
            with client.register(name, address, int(port), id="a", check=check, ttl=ttl):
                hold(None)
        case "config" | "cached":
            cache = "state/cache" if action == "cached" else None
            follow(client.config(f"{name}/", lambda values: int(values.get("value", 0)), report=name, cache=cache), int)
        case "instances":
            follow(client.follow_instances(name), lambda instances: instances[0].port if instances else 0)
        case "leader":
            follow(client.follow_leader(name), lambda leader: leader.value if leader else 0)
        case _:
            raise ValueError(f"unknown action {action!r}")


def main(action: str, name: str, seconds: str) -> None:
    client = concord.Client(timeout=float(seconds))
    try:
        act(client, action, name, float(seconds))
        report("ok")
    except concord.ConcordError as error:
        report(str(error))
        report("unknown" if error.outcome_unknown else "failed")
    signal.pause()


if __name__ == "__main__":
    main(*sys.argv[1:])
