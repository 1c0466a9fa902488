"""The file in which a configuration is cached. docs/contributing/formats.md describes its format.

All methods block. They raise OSError, or ValueError if the content or the owner of the file is wrong.
"""

import hashlib
import json
import os
import re
import secrets
import stat
import sys
from contextlib import suppress
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any, get_origin

_MAGIC, _VERSION = b"concord library cache, format ", b"1"
_MAX_ZEROS = 16 << 20


@dataclass(frozen=True)
class Saved:
    """The content of a cache file."""

    prefix: str
    cluster: str
    revision: int
    time_ms: int
    profile_cluster: str
    endpoints: list[str]
    credential: str
    settings: dict[str, str]


def encode(saved: Saved) -> bytes:
    body = json.dumps(asdict(saved), separators=(",", ":")).encode()
    return b"\n".join([_MAGIC + _VERSION, _checksum(body), body])


def decode(data: bytes) -> Saved:
    header, _, rest = data.partition(b"\n")
    checksum, _, body = rest.partition(b"\n")
    if rest and header.startswith(_MAGIC) and header != _MAGIC + _VERSION:
        version = header.removeprefix(_MAGIC)[:20].decode(errors="replace")
        raise ValueError(f"this library cannot read the format {version!r}")
    with suppress(ValueError, RecursionError):
        if header == _MAGIC + _VERSION and checksum == _checksum(body) and _is_complete(content := json.loads(body)):
            return Saved(**{field.name: content[field.name] for field in fields(Saved)})
    raise ValueError("the file is damaged")


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(body).hexdigest().encode()


def _is_complete(content: Any) -> bool:
    if not isinstance(content, dict):
        return False
    if any(type(content.get(field.name)) is not (get_origin(field.type) or field.type) for field in fields(Saved)):
        return False
    return all(isinstance(text, str) for text in [*content["endpoints"], *content["settings"].values()])


class CacheFile:
    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path).absolute()  # the program can change its working directory later

    def is_empty(self) -> bool:
        try:
            return self.path.stat().st_size == 0
        except FileNotFoundError:
            return True

    def read(self) -> Saved | None:
        """Return None if the file is missing or erased."""
        target = self._target()
        if self.is_empty():
            return None
        with target.open("r+b") as file:  # values that could never be erased must not be used
            info = os.fstat(file.fileno())
            is_public = sys.platform != "win32" and info.st_mode & stat.S_IWOTH
            if is_public or not _has_trusted_owner(info):
                raise ValueError("the file belongs to another user, or all users can write it")
            return decode(file.read())

    def write(self, saved: Saved) -> None:
        target = self._target()
        temporary = target.with_name(f".{target.name}.{secrets.token_hex(8)}.tmp")
        try:
            with open(temporary, "xb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
                file.write(encode(saved))
                file.flush()
                os.fsync(file.fileno())
            temporary.replace(target)
        finally:
            temporary.unlink(missing_ok=True)
        with suppress(OSError):  # not all systems can flush a directory
            _flush(target.parent, os.O_RDONLY)

    def erase(self) -> None:
        """Empty the file, which also works on a full disk. Delete the copies that killed processes have left."""
        target = self._target()
        os.truncate(target, 0)
        _flush(target, os.O_RDWR)
        temporary = re.compile(rf"\.{re.escape(target.name)}\.[0-9a-f]{{16}}\.tmp")
        with suppress(OSError):  # the directory can be read-only
            for other in target.parent.iterdir():
                if temporary.fullmatch(other.name):
                    other.unlink(missing_ok=True)

    def _target(self) -> Path:
        """Return the path without symbolic links. A file of another kind must never be replaced."""
        if self.path.is_symlink() and not _has_trusted_owner(self.path.lstat()):
            raise ValueError("the path is a symbolic link of another user")
        target = Path(os.path.realpath(self.path))
        if target.exists() and not _is_cache(target):
            raise ValueError("the file exists and is not a cache of this library")
        return target


def _is_cache(path: Path) -> bool:
    """A power failure can cut a cache short, or fill it with zeros."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        start = file.read(len(_MAGIC))
        if _MAGIC.startswith(start):
            return True
        data = start + file.read(_MAX_ZEROS)
        return data.count(0) == os.fstat(file.fileno()).st_size


def _has_trusted_owner(info: os.stat_result) -> bool:
    return sys.platform == "win32" or info.st_uid in (0, os.geteuid())


def _flush(path: Path, flags: int) -> None:
    descriptor = os.open(path, flags)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
