"""Gives a wrong value to 20 programs in four languages. The argument is the program test/programs/clients."""

import json
import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from support import command, until

PYTHON = """import concord, sys
for port in concord.Client().config("fleet/", lambda values: int(values["port"]), report=sys.argv[1]): print(port, flush=True)"""
NODE = """import { Client } from './sdk/typescript/build/src/index.js';
const config = await new Client().config('fleet/', ({ port }) => BigInt(port), { report: process.argv[1] });
for await (const port of config) console.log(String(port));"""
SHELL = """exec "$CONCORD" run --prefix fleet/ --random-delay 0 --settle 4s --timeout 2m --report $0 -- \
sh -c 'echo $PORT; [ $PORT -gt 0 ] && exec sleep 600'"""
PROGRAMS = {
    "python": [sys.executable, "-c", PYTHON],
    "node": ["node", "--input-type=module", "-e", NODE],
    "go": [sys.argv[1], "-reader"],
    "shell": ["sh", "-c", SHELL],
}
NAMES = {f"{language}{i}": line for language, line in PROGRAMS.items() for i in range(5)}


def apply(port: str, code: int, *flags: str) -> str:
    line = [os.environ["CONCORD"], "apply", "-f", "-", "--format=yaml", "--prefix=fleet/", "--timeout=2m", *flags]
    result = subprocess.run(line, input=f"port: {port}", capture_output=True, text=True)
    assert result.returncode == code, result.stderr
    return result.stderr


with ExitStack() as stack:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))

    def all_use(port: str) -> None:
        until(lambda: all((directory / name).read_text().split()[-1:] == [port] for name in NAMES))

    assert "no program reports" in apply("80", 1, "--wait=1ms")
    profile = json.loads(Path(os.environ["CONCORD_PROFILE_DIR"], "test.json").read_text())
    token = command("token", "create", "--name=fleet", "--prefix=fleet/", "--allow=read")
    (directory / "profile.json").touch(0o600)
    (directory / "profile.json").write_text(json.dumps({**profile, "token": token}))
    environment = {**os.environ, "CONCORD_PROFILE": str(directory)}
    for name, program in NAMES.items():
        output = stack.enter_context((directory / name).open("w"))
        process = stack.enter_context(subprocess.Popen([*program, name], stdout=output, stderr=subprocess.DEVNULL, env=environment))
        stack.callback(process.terminate)
    until(lambda: command("readers", "fleet/").count("token:fleet") == 20)
    for _ in range(2):  # a repeated pipeline fails again
        failure = apply("eighty", 1, "--wait=2m")
        assert all(f"{name}@token:fleet" in failure for name in NAMES) and failure.count("has rejected") == 20, failure
    assert "eighty" not in command("readers", "fleet/")
    all_use("80")
    assert "accepted by 20 readers" in apply("81", 0, "--wait=2m")
    assert "was undone" in apply("ninety", 1, "--wait=2m", "--undo-if=shell*@token:fleet")
    assert command("get", "fleet/port") == "81"
    all_use("81")
print("ok: 20 programs have kept their values, and the pipeline has named them")
