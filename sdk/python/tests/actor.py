"""The Python client in the table of failures; see test/programs/clients/actor.go."""

import os
import signal
import sys
import time
from pathlib import Path

import concord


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
            address, port = os.environ["CONCORD_ENDPOINTS"].split(":")
            check = None if action == "register" else {"url": "tcp", "remove_after": "1h"}
            with client.register(name, address, int(port), id="a", check=check, ttl=ttl):
                hold(None)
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
