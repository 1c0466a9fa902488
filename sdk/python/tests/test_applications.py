"""Workers and configurations in the programs around them."""

import asyncio
import json
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress
from pathlib import Path

import pydantic
from support import LONG, Case, command, some, until

import concord


class Database(pydantic.BaseModel, strict=True):
    port: int
    password: str
    hosts: list[str]
    limit: int | None
    ratio: float
    pattern: str


class Settings(pydantic.BaseModel):
    debug: bool
    db: Database


class Applications(Case):
    def file(self, content: object) -> str:
        path = Path(self.enterContext(tempfile.TemporaryDirectory()), "file.json")
        path.write_text(json.dumps(content))
        return str(path)

    def test_nested_model(self) -> None:
        file = {"debug": False, "db": {"port": 1, "password": "1234", "hosts": ["a"], "limit": None, "ratio": 1.0, "pattern": "[1]"}}
        command("apply", "-f", self.file(file), "--prefix", "nested/")
        config = self.client.config("nested/", Settings.model_validate, nested=True)
        self.assertEqual(config.value.model_dump(), file)
        self.assertEqual(self.client.config("nested/db/", nested=True).value["limit"], None)
        self.client.put("items/a", '["x",1]')
        either = pydantic.TypeAdapter(dict[str, str | list[str]])
        self.assertRaises(ValueError, self.client.config, "items/", either.validate_python, nested=True)
        self.client.put("slashes/routes//api/limit", "5")
        self.assertRaisesRegex(ValueError, "empty level", self.client.config, "slashes/", nested=True)
        self.client.put("nested/db", "x")
        until(lambda: "also keys below" in str(config.error))

    def test_nested_text_keeps_its_characters(self) -> None:
        class Lax(pydantic.BaseModel):
            version: str
            mode: int

        self.client.put("lax/version", "1.10")
        self.client.put("lax/mode", "0o644")
        self.assertEqual(self.client.config("lax/", Lax.model_validate, nested=True).value, Lax(version="1.10", mode=0o644))

    def test_fixtures_stay_away_from_the_real_cluster(self) -> None:
        source = """if True:
            import concord, pytest
            client = concord.Client()
            config = client.config("real/", cache=__file__ + ".cache")

            @pytest.fixture(autouse=True, scope="module")
            def clean():
                client.delete_prefix("real/")
                yield
                client.delete_prefix("real/")

            @pytest.mark.parametrize("text", ["a", "b"])
            def test(concord_client, text):
                concord_client.put("real/k", text)
                assert config.value == {"k": text}

            def test_without_a_member():
                pass
        """
        self.client.put("real/kept", "1")
        path = Path(self.file(None)).with_name("test_own.py")
        path.write_text(source)
        flags = ["-q", "--disable-plugin-autoload", "-p", "concord._pytest_plugin"]
        subprocess.run([sys.executable, "-m", "pytest", *flags, path], check=True, timeout=600)
        path.with_name("conftest.py").write_text("import concord; concord.Client().delete_prefix('real/')")
        subprocess.run([sys.executable, "-m", "pytest", *flags, "-o", "usefixtures=concord_member", path], check=True, timeout=600)
        self.assertIsNotNone(self.client.get("real/kept"))
        self.assertIn('"settings":{"kept":"1"}', path.with_suffix(".py.cache").read_text())

    def test_signal_handler_during_the_first_call(self) -> None:
        source = """if True:
            import concord, concord._background as background
            client, start = concord.Client(), background.start_thread
            def interrupted(work):
                background.start_thread = start
                client.get("a")
                start(work)
            background.start_thread = interrupted
            client.get("a")
        """
        subprocess.run([sys.executable, "-c", source], check=True, timeout=120)

    def test_equal_values_are_delivered(self) -> None:
        self.client.put("ordered/rules", '{"a": 1, "b": 2}')
        config = self.client.config("ordered/", lambda values: json.loads(values["rules"]))
        self.client.put("ordered/rules", '{"b": 2, "a": 1}')
        until(lambda: list(config.value) == ["b", "a"])

    def test_errors_of_rules(self) -> None:
        command("schema", "set", "ruled/", "-f", self.file({"properties": {"port": {"type": "integer"}}}))
        command("quota", "set", "ruled/", "--max-keys", "1")
        self.client.put("ruled/port", "1")
        self.assertRaises(concord.SchemaError, self.client.put, "ruled/port", "x")
        self.assertRaises(concord.QuotaError, self.client.put, "ruled/other", "x")

    def test_stop_finishes_the_job(self) -> None:
        queue, stop = self.client.queue(self.name), threading.Event()
        queue.add("first")
        queue.add("second")
        queue.work(lambda _: stop.set(), stop=stop)
        self.assertEqual(some(queue.claim()).text, "second")
        stop.clear()
        threading.Timer(0.2, stop.set).start()
        queue.work(self.fail, stop=stop)

    def test_only_a_stop_does_not_count(self) -> None:
        queue = self.client.queue(self.name, retry_delay=0.001)
        queue.add("x")
        for code in (0, 1):
            with suppress(SystemExit), some(queue.claim()):
                sys.exit(code)

        async def fail_twice() -> None:
            async with concord.AsyncClient(timeout=LONG) as client:
                job = some(await client.queue(self.name, retry_delay=0.001).claim())
                with suppress(TimeoutError):
                    async with asyncio.timeout(0), job:
                        await asyncio.Event().wait()
                with self.assertRaises(KeyError):
                    async with some(await client.queue(self.name, ttl=3, retry_delay=0.001).claim()) as job:
                        until(lambda: not job.held)
                        raise KeyError

        asyncio.run(fail_twice())
        self.assertEqual(some(queue.claim()).attempt, 4)
