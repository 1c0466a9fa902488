"""A real temporary member for the tests of an application. pytest has it as the fixtures concord_member and concord_client."""

import os
import re
import shutil
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from ._blocking import Client
from ._errors import SettingsError


class Member:
    """Runs an empty cluster of one member on a free port of 127.0.0.1, until it is closed.

    ``program`` is the path of Concord. The default is the variable CONCORD, or else the program concord in PATH.
    """

    endpoint: str
    client: Client

    def __init__(self, program: str | None = None) -> None:
        name = program or os.environ.get("CONCORD") or "concord"
        if not (path := shutil.which(name)):
            raise SettingsError(f"cannot find the program {name}; install Concord, or set the variable CONCORD to its path")
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CONCORD_")}
        with ExitStack() as stack:
            log = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="concord-")), "log")
            command = [path, "dev", "--nodes=1", "--port=0", "--dns-addr=off", "--until-stdin-ends"]
            output = stack.enter_context(log.open("wb"))
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output, env=environment))
            stack.callback(process.terminate)  # a forked child can keep the pipe open
            deadline = time.monotonic() + 60
            while not (found := re.search(r"^ +endpoints +(\S+)\n", log.read_text(errors="replace"), re.MULTILINE)):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise SettingsError(f"{path} has not started a member: {log.read_text(errors='replace')}")
                time.sleep(0.01)
            self.endpoint = f"http://{found[1]}"
            self.client = stack.enter_context(Client(self.endpoint, token=""))
            self._stack = stack.pop_all()

    def close(self) -> None:
        """Close the client, stop the member, and delete its data."""
        self._stack.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()
