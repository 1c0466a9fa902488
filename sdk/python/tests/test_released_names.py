"""The comparison with the names of the last release."""

import unittest

from released_names import shown, unnamed_breaks

NAMES = [
    "python Client",
    "python Client.__init__(timeout)",
    "python Client.put",
    "python Client.put(ttl) at 2",
    "python Client.put(debug)",
    "python Helper",
    "typescript Client",
    "typescript Client.put",
]
MANUALS = {"python": "`Client(timeout)` has `put(key, ttl)`.", "typescript": "`Client` has a `Helper`."}


def problems(removed: list[str], section: str = "") -> list[str]:
    current = [name for name in NAMES if name not in removed]
    return list(unnamed_breaks(list(shown(NAMES, MANUALS)), current, f"# Changelog\n\n## 2\n{section}"))


class ReleasedNames(unittest.TestCase):
    def test_names_that_the_manual_does_not_show_can_change(self) -> None:
        self.assertEqual(problems(["python Helper", "python Client.put(debug)", "typescript Client.put"]), [])

    def test_a_break_needs_its_name_in_the_changelog(self) -> None:
        for name, removed in [
            ("Client.put", ["python Client.put(ttl) at 2"]),
            ("Client", ["python Client.__init__(timeout)"]),
            ("Client", ["python Client", "python Client.put", "python Client.put(ttl) at 2"]),
        ]:
            with self.subTest(removed):
                (problem,) = problems(removed)
                self.assertIn(f"write `{name}`", problem)
                self.assertEqual(problems(removed, f"- `{name}` has changed."), [])

    def test_other_mentions_explain_nothing(self) -> None:
        for section in ["- Client.put and `Client` have changed.", "\n## 1\n- `Client.put` is new."]:
            with self.subTest(section):
                self.assertEqual(len(problems(["python Client.put"], section)), 1)
