import asyncio
import json
import os
import socket
import tempfile
import unittest
from pathlib import Path
from typing import Unpack
from unittest.mock import patch

import concord
from concord._members import Members
from concord._settings import Options, resolve

LISTED = [f"127.0.0.{n}:1" for n in (1, 2, 3)]
ALL = {"123", "132", "213", "231", "312", "321"}


def orders(endpoints: list[str] | None, **options: Unpack[Options]) -> set[str]:
    """Return the orders that many clients choose, as the last digits of the addresses. Each must keep its order."""

    async def choose() -> str:
        members = Members(resolve(endpoints, options))
        first = await members.best_first(5)
        with patch("concord._members._REFRESH_PAUSE", 0):
            members.refresh()
        assert await members.best_first(5) == first
        return "".join((endpoint.address or endpoint.host)[-1] for endpoint in first)

    async def choose_all() -> set[str]:
        return {await choose() for _ in range(120)}

    return asyncio.run(choose_all())


class Order(unittest.TestCase):
    def test_option(self) -> None:
        self.assertEqual(orders(LISTED), {"123"})
        self.assertEqual(orders(LISTED, endpoint_order="random"), ALL)
        with patch.dict(os.environ, CONCORD_ENDPOINT_ORDER="prefer-first"):
            self.assertEqual(orders(LISTED), {"123", "132"})
        self.assertRaisesRegex(concord.SettingsError, "nearest", concord.Client, LISTED, endpoint_order="nearest")

    def test_profile(self) -> None:
        path = Path(self.enterContext(tempfile.NamedTemporaryFile()).name)
        path.write_text(json.dumps({"version": 1, "endpoints": LISTED, "endpoint_order": "random"}))
        self.assertEqual(orders(None, profile=path), ALL)
        self.assertEqual(orders(LISTED, profile=path), {"123"})

    def test_addresses_of_a_name(self) -> None:
        found = [(0, 0, 0, "", (address, 1)) for address in ("127.0.0.1", "::3", "127.0.0.2")]
        with patch.object(socket, "getaddrinfo", return_value=found):
            self.assertEqual(orders(["members.invalid:1"]), {"123", "213"})
            self.assertEqual(orders(["members.invalid:1"], endpoint_order="fixed"), {"132"})
