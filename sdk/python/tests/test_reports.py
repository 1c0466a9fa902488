"""What a configuration tells the cluster, and when its report ends."""

import asyncio
import subprocess
import sys

import pydantic
from support import LONG, Case, command, some, until

import concord

BLOCKING = """if True:
    import concord, os, sys
    config = concord.Client().config(sys.argv[1], report="leaving")
    input()
    if child := os.fork():
        os.waitpid(child, 0)
        print(flush=True)
        input()
"""
ASYNCIO = """if True:
    import asyncio, concord, sys
    async def main():
        await concord.AsyncClient().config(sys.argv[1], report="leaving")
        await asyncio.to_thread(input)
    asyncio.run(main())
"""


class Reports(Case):
    def is_reported(self) -> bool:
        return "leaving" in command("readers", f"{self.name}/")

    def start(self, source: str) -> subprocess.Popen[bytes]:
        self.client.put(f"{self.name}/port", "1")
        line = [sys.executable, "-c", source, f"{self.name}/"]
        process = self.enterContext(subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))
        self.addCleanup(process.kill)
        until(self.is_reported)
        return process

    def finish(self, process: subprocess.Popen[bytes]) -> None:
        process.communicate(b"\n", LONG)
        self.assertEqual(process.returncode, 0)
        self.assertFalse(self.is_reported())

    def test_exit_withdraws_only_the_own_report(self) -> None:
        process = self.start(BLOCKING)
        assert process.stdin and process.stdout
        process.stdin.write(b"\n")
        process.stdout.readline()
        self.assertTrue(self.is_reported(), "the exit of a forked child has withdrawn the report of its parent")
        self.finish(process)

    def test_end_of_the_event_loop_withdraws_the_report(self) -> None:
        self.finish(self.start(ASYNCIO))

    def test_close_at_the_end_of_a_pause(self) -> None:
        async def main() -> None:
            async with concord.AsyncClient(timeout=LONG) as client:
                reporter = (await client.config(f"{self.name}/", report="leaving"))._reporter
                # asyncio ends a timeout with a cancellation, which lasts for one step of the loop.
                while not some(reporter._task).cancelling():  # noqa: ASYNC110
                    await asyncio.sleep(0)
                async with asyncio.timeout(LONG):
                    await reporter.close()

        self.client.put(f"{self.name}/port", "1")
        asyncio.run(main())

    def test_reason_names_no_keys(self) -> None:
        self.client.put("reason/public/port", "1")
        model = pydantic.TypeAdapter(dict[str, dict[str, int]])
        self.client.config("reason/", model.validate_python, nested=True, report="web")
        self.client.put("reason/limits/merger", "x")
        until(lambda: "ValidationError" in command("readers", "reason/public/"))
        self.assertNotIn("merger", command("readers", "reason/public/"))
