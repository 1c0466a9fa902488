"""Compares the public names of both libraries with those that the manual of the last release shows.

The standard input has one current name per line, such as "python Client.put(value) at 1".

    released_names.py FILE      compare them with the list in FILE
    released_names.py --list    print those that the manual shows
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[3]


def read_manual(language: str) -> str:
    pages = [f"docs/guides/{language}.md", f"docs/reference/{language}-api.md", "docs/reference/libraries.md", f"sdk/{language}/README.md"]
    return "\n".join((ROOT / page).read_text() for page in pages)


def shown(lines: list[str], manuals: dict[str, str]) -> Iterator[str]:
    """Yield the lines of which the manual of their language has each identifier. Special methods belong to their class."""
    words = {language: set(re.findall(r"\w+", text)) for language, text in manuals.items()}
    for line in lines:
        language, name = line.split()[:2]
        if all(word in words[language] or word.startswith("__") for word in re.findall(r"\w+", name)):
            yield line


def name_of(line: str) -> str:
    """Return the class, function, method or field of a line, without a parameter."""
    return line.split()[1].partition("(")[0].removesuffix(".__init__")


def unnamed_breaks(released: list[str], current: list[str], changelog: str) -> Iterator[str]:
    """Yield a message for each missing line whose name is not in backticks in the first section of the changelog."""
    section = changelog.partition("\n## ")[2].partition("\n## ")[0]
    missing = set(released) - set(current)
    for line in sorted(missing):
        name = name_of(line)
        owner = f"{line.split()[0]} {name.rpartition('.')[0]}"
        if owner not in missing and f"`{name}`" not in section:
            yield f"{line} does not exist; undo this, or write `{name}` with the upgrade step in the newest section of CHANGELOG.md"


def main() -> None:
    (argument,) = sys.argv[1:]
    current = sys.stdin.read().splitlines()
    if argument == "--list":
        print(*shown(current, {language: read_manual(language) for language in ("python", "typescript")}), sep="\n")
        return
    released = Path(argument).read_text().splitlines()
    if problems := list(unnamed_breaks(released, current, (ROOT / "CHANGELOG.md").read_text())):
        sys.exit("\n".join(problems))
    print(f"the changelog names each break of the {len(released)} names in {argument}")


if __name__ == "__main__":
    main()
