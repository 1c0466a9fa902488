"""Reads the JWT with which a platform identifies a workload."""

import asyncio
import json
import os
import re
import time
import urllib.request
from http.client import HTTPException
from pathlib import Path
from urllib.parse import quote

from ._errors import SettingsError, unavailable
from ._settings import first_line
from ._threads import in_thread

_GITHUB_URL, _GITHUB_TOKEN = "ACTIONS_ID_TOKEN_REQUEST_URL", "ACTIONS_ID_TOKEN_REQUEST_TOKEN"
_JWT = re.compile(r"e[wy][\w-]{14,}\.[\w-]+\.[\w-]*", re.ASCII)


class JWTSource:
    def __init__(self, spec: str) -> None:
        self._kind, _, self._argument = spec.partition(":")
        self._request: asyncio.Future[tuple[str, str]] | None = None
        self._requested_at = 0.0
        if self._kind not in ("file", "env", "github") or not self._argument or _JWT.fullmatch(Path(self._argument).name):
            raise SettingsError("invalid JWT source: write file:PATH, env:VARIABLE or github:AUDIENCE")
        if self._kind == "github" and not os.environ.get(_GITHUB_URL):
            raise SettingsError(f"invalid JWT source: {_GITHUB_URL} is not set; give the job the permission 'id-token: write'")
        if self._kind == "env" and not _JWT.fullmatch(self._read()[0]):
            raise SettingsError(f"invalid JWT source: the variable {self._argument} contains no JWT")
        if self._kind == "file" and not Path(self._argument).exists():
            raise SettingsError(f"invalid JWT source: the file {self._argument} does not exist")

    async def read(self, patience: float) -> str:
        """Return the current JWT. Each failure is temporary. Calls share a response of GitHub for a second."""
        if self._kind == "github":
            if not self._request or (self._request.done() and time.monotonic() - self._requested_at > 1):
                self._request, self._requested_at = asyncio.ensure_future(in_thread(self._read)), time.monotonic()
            done, _ = await asyncio.wait([self._request], timeout=patience)
            jwt, problem = done.pop().result() if done else ("", "GitHub has not responded in time")
        else:
            jwt, problem = self._read()
        if not _JWT.fullmatch(jwt):
            raise unavailable(f"cannot get a JWT from {self._kind}:{self._argument}: {problem or 'it contains none'}")
        return jwt

    def _read(self) -> tuple[str, str]:
        """Return the text of the source, or the reason of a failure."""
        try:
            if self._kind == "env":
                return os.environ.get(self._argument, "").strip(), ""
            if self._kind == "file":
                return first_line(self._argument, secret=False), ""  # Kubernetes lets all users of a pod read it
            url = os.environ[_GITHUB_URL]
            request = urllib.request.Request(f"{url}{'&' if '?' in url else '?'}audience={quote(self._argument, safe='')}")
            request.add_unredirected_header("Authorization", f"Bearer {os.environ.get(_GITHUB_TOKEN, '')}")
            with urllib.request.urlopen(request, timeout=10) as response:
                return str(json.loads(response.read(1 << 16))["value"]), ""
        except (SettingsError, OSError, HTTPException, ValueError, KeyError, TypeError) as error:
            return "", str(error)
