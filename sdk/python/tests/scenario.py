"""The blocking client of test/programs/clients, which describes the output."""

import itertools
import os
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import concord

NAME, REVISION = sys.argv[1:]


def report(kind: str, value: object) -> None:
    os.write(1, f"{NAME} {kind} {value}\n".encode())


def increment(old: concord.Entry | None) -> str:
    assert old
    return str(int(old.text) + 1)


def exists(name: str) -> bool:
    return Path(name).exists()


def count(_: int) -> None:
    if not exists("turn"):
        report("counted", client.update("s/counter", increment))


def hold(_: int) -> None:
    with suppress(concord.LostError), client.lock("s/lock", ttl=5) as lock:
        report("holds", lock.token)
        client.put("s/fenced", str(lock.token), fence=lock)
        for _ in range(3):
            time.sleep(0.01)
            lock.check()
            report("holds", lock.token)


def add(number: int) -> None:
    queue.add(f"{NAME}-{number}")
    report("added", f"{NAME}-{number}")


def watch() -> None:
    for batch in client.watch("s/counter", after=REVISION):
        for change in batch.changes:
            report("saw", change.text)


def repeat(step: Callable[[int], None]) -> None:
    for number in itertools.takewhile(lambda _: not exists("stop"), itertools.count()):
        step(number)
        time.sleep(0.25)


def crash(error: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(error)
    os._exit(1)


def start(function: Callable[..., None], *args: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=args)
    thread.start()
    return thread


if __name__ == "__main__":
    threading.excepthook = crash
    client = concord.Client(timeout=180)
    queue = client.queue("s/jobs", ttl=5)
    client.register(NAME, "127.0.0.1", 1, ttl=5)
    with client.register(f"{NAME}-orderly", "127.0.0.1", 1, ttl=3600):
        start(watch)
        start(queue.work, lambda job: report("ran", job.text))
        for loop in [start(repeat, step) for step in (count, hold, add)]:
            loop.join()
    report("stopped", "-")
