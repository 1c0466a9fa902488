"""The keys and values that a configuration contains."""

import asyncio
import json
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal

import pydantic
from support import Case, command, until

from concord._config import ConfigKeys

TABLE = json.loads(Path(__file__).parents[3].joinpath("test/testdata/settings.json").read_text())["keys"]
SETTINGS = [case for case in TABLE if not case.get("ignored")]


def flatten(nested: dict[str, Any], path: str = "") -> dict[str, Any]:
    flat: dict[str, Any] = {}
    for name, value in nested.items():
        flat |= flatten(value, f"{path}{name}/") if isinstance(value, dict) else {path + name: value}
    return flat


class Config(Case):
    def test_table_of_all_readers(self) -> None:
        lease = self.enterContext(self.client.lease(ttl=600))
        early = self.client.config("table/")
        for case in reversed(TABLE):
            name = case["name"].replace("{lease}", lease.id).replace("{decimal lease}", str(int(lease.id, 16)))
            expiry: dict[str, Any] = {"lease": {"lease": lease.id}, "ttl": {"ttl": 600}, "": {}}
            self.client.put(f"table/{name}", case["text"], **expiry[case.get("expiry", "")])
        texts = {case["name"]: case["text"] for case in SETTINGS}
        self.assertEqual(self.client.config("table/").value, texts)
        until(lambda: TABLE[0]["name"] in early.value)
        self.assertEqual(early.value, texts)

        untyped = flatten(self.client.config("table/", nested=True).value)
        self.assertEqual({name: repr(value) for name, value in untyped.items()}, {case["name"]: repr(case["value"]) for case in SETTINGS})

        declared = {case["name"]: case["declared"] for case in SETTINGS if "declared" in case}
        fields: dict[str, Any] = {name: (type(value), ...) for name, value in declared.items()}
        model = pydantic.create_model("Declared", __config__=pydantic.ConfigDict(strict=True), **fields)
        self.assertEqual(self.client.config("table/", model.model_validate, nested=True).value.model_dump(), declared)

    def test_model_that_accepts_the_file(self) -> None:
        class First(pydantic.BaseModel):
            version: Literal["1"]

        class Second(pydantic.BaseModel):
            version: Literal["2"]

        class Model(pydantic.BaseModel):
            api: Annotated[First | Second, pydantic.Field(discriminator="version")]
            ids: Annotated[list[str], pydantic.BeforeValidator(lambda text: text.split(","))]
            price: Decimal

        for name, text in {"api/version": "1", "ids": "123", "price": "19.90"}.items():
            self.client.put(f"model/{name}", text)
        value = self.client.config("model/", Model.model_validate, nested=True).value
        self.assertEqual((value.api.version, value.ids, str(value.price)), ("1", ["123"], "19.90"))

    def test_missing_settings(self) -> None:
        with self.assertLogs("concord"):
            config = self.client.config("missing/", report="web")
        self.client.put("missing/port", "1")
        until(lambda: config.value)
        self.client.delete("missing/port")
        until(lambda: not config.value)
        self.assertIsNone(config.error)
        self.client.put("missing/port", "1")
        self.client.put("missing/host", "a")
        command("del", "missing/", "--prefix")
        until(lambda: "LookupError" in command("readers", "missing/"))
        self.assertEqual(config.value, {"port": "1", "host": "a"})
        self.assertIsInstance(config.error, LookupError)

    def test_last_key_is_missing_after_a_reset(self) -> None:
        put = {"type": "put", "key": "app/flag", "value": "on"}
        for revision, cluster, lost in [(9, "a", False), (9, "b", True), (1, "a", True)]:
            keys = ConfigKeys("app/")
            asyncio.run(keys.update({"reset": True, "revision": 5, "position": "5@a", "events": [put]}))
            asyncio.run(keys.update({"reset": True, "revision": revision, "position": f"{revision}@{cluster}", "events": []}))
            self.assertEqual(keys.lost, lost, (revision, cluster))

    def test_prefix_without_a_slash(self) -> None:
        self.client.put("slashless/port", "1")
        with self.assertLogs("concord") as logs:
            self.client.config("slashless")
        self.assertIn("does not end with a slash", logs.output[0])
