"""Finds the members and the credentials, with the same rules as the command line."""

import codecs
import hashlib
import json
import os
import ssl
import stat
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, TypedDict
from urllib.parse import urlsplit

from ._errors import SettingsError

StrPath = str | os.PathLike[str]


class Options(TypedDict, total=False):
    """The keyword arguments of a client. They have the meaning of the flags with the same names."""

    profile: StrPath
    endpoint_order: str
    token: str
    token_file: StrPath
    jwt_source: str
    user: str
    password: str
    tls_ca: StrPath
    tls_cert: StrPath
    tls_key: StrPath
    tls_server_name: str


_VARIABLES = {
    "endpoints": "CONCORD_ENDPOINTS",
    "token": "CONCORD_TOKEN",
    "token_file": "CONCORD_TOKEN_FILE",
    "jwt_source": "CONCORD_JWT_SOURCE",
    "user": "CONCORD_USER",
    "tls_ca": "CONCORD_CLIENT_TLS_CA",
    "tls_cert": "CONCORD_CLIENT_TLS_CERT",
    "tls_key": "CONCORD_CLIENT_TLS_KEY",
    "tls_server_name": "CONCORD_CLIENT_TLS_SERVER_NAME",
}
_NO_LOGIN = {"token": "", "token_file": "", "jwt_source": "", "user": ""}
_ORDERS = ("listed", "random", "prefer-first", "fixed")
_MAX_FILE_BYTES = 1 << 20


@dataclass(frozen=True)
class Endpoint:
    host: str
    port: int
    tls: bool
    address: str = ""
    """One result of the lookup of ``host``."""

    def __str__(self) -> str:
        return f"{self.authority} ({self.address})" if self.address else self.authority

    @property
    def authority(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Settings:
    endpoints: str = ""
    endpoint_order: str = "listed"
    token: str = field(default="", repr=False)
    token_file: str = ""
    jwt_source: str = ""
    user: str = field(default="", repr=False)  # can have the form NAME:PASSWORD
    password: str = field(default="", repr=False)
    authorities: str = ""
    tls_ca: str = ""
    tls_cert: str = ""
    tls_key: str = ""
    tls_server_name: str = ""
    profile: str = ""
    """The absolute path of the profile."""
    cluster: str = ""
    cluster_id: str = ""
    followed: frozenset[str] = frozenset()
    """The fields that have their values from the profile."""

    def reloaded(self) -> "Settings":
        """Return the settings with the changes of the profile, unless it has become invalid, or belongs to another cluster."""
        with suppress(SettingsError, OSError):
            if self.profile and Path(self.profile).is_file():  # a pipe can be read only once
                values: dict[str, Any] = _read_profile(self.profile, own_login="token" not in self.followed)
                changed = replace(self, **{name: values[name] for name in self.followed if values[name]})
                if values["cluster"] == self.cluster and changed.members():
                    return changed
        return self

    def expected_cluster(self) -> str:
        """Return the cluster ID of the profile. It is empty if the endpoints are not those of a profile."""
        return self.cluster_id if "endpoints" in self.followed else ""

    def members(self) -> list[Endpoint]:
        scheme = "https" if self.authorities or self.tls_ca or self.tls_cert or self.tls_server_name else "http"
        return [_parse_endpoint(text.strip(), scheme) for text in (self.endpoints or "127.0.0.1:2379").split(",")]

    def read_token(self) -> str:
        token = self.token.strip()
        if self.token_file and not token:
            token = first_line(self.token_file, secret=True)
            if not token:
                raise SettingsError(f"the token file {self.token_file} is empty")
        if not (token.isascii() and token.isprintable()):
            raise SettingsError("the token contains an invalid character; copy it again")
        return token

    def read_tls(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as in Go, an intermediate authority can be trusted
        try:
            if self.tls_ca or self.authorities:
                pem = _read_text(self.tls_ca) if self.tls_ca else self.authorities
                context.load_verify_locations(cadata=pem.encode("ascii", "ignore").decode())
            else:
                context.load_default_certs()
            if self.tls_cert:
                context.load_cert_chain(self.tls_cert, self.tls_key, password="")  # never prompts
        except (OSError, ValueError) as error:
            files = ", ".join(filter(None, [self.tls_ca, self.tls_cert, self.tls_key]))
            raise SettingsError(f"cannot load the certificates in {files or 'the profile'}: {error}") from error
        return context


def resolve(endpoints: str | Sequence[str] | None, options: Options) -> Settings:
    """Combine the arguments with a profile, or else with the variables."""
    if unknown := options.keys() - Options.__optional_keys__:
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}")
    given = {name: str(value) for name, value in options.items() if value is not None}
    if endpoints is not None:
        given["endpoints"] = endpoints if isinstance(endpoints, str) else ",".join(endpoints)
    if "" in (given.get("endpoints"), given.get("profile")):
        raise SettingsError("the endpoints or the name of the profile are empty")
    logins = given.keys() & _NO_LOGIN.keys()
    if len(logins) > 1:
        raise SettingsError("specify only one of token, token_file, jwt_source and user")
    if profile := given.pop("profile", "") or _default_profile(given):
        base = _read_profile(profile, own_login=bool(logins))
    else:
        base = {name: os.environ.get(variable, "") for name, variable in _VARIABLES.items()}
    values = {"password": os.environ.get("CONCORD_PASSWORD", ""), **base, **(_NO_LOGIN if logins else {}), **given}
    if values["token"] or values["token_file"]:
        values["user"] = values["jwt_source"] = ""
    elif source := values["jwt_source"]:
        kind, _, path = source.partition(":")
        values.update(user="", jwt_source=f"file:{Path(path).absolute()}" if kind == "file" and path else source)
    elif ":" in values["user"]:
        values["user"], values["password"] = values["user"].split(":", 1)
    elif values["user"] and not values["password"]:
        raise SettingsError(f"missing password of user {values['user']}: set CONCORD_PASSWORD or the argument password")
    if bool(values["tls_cert"]) != bool(values["tls_key"]):
        raise SettingsError("a client certificate and its key must be specified together")
    saved_order = "" if "endpoints" in given else base.get("endpoint_order")
    values["endpoint_order"] = given.get("endpoint_order") or os.environ.get("CONCORD_ENDPOINT_ORDER") or saved_order or "listed"
    if values["endpoint_order"] not in _ORDERS:
        raise SettingsError(f"invalid order of endpoints {values['endpoint_order']!r}: must be one of {', '.join(_ORDERS)}")
    followed = (name for name in ("endpoints", "token", "authorities", "tls_server_name") if values.get(name) and name not in given)
    return Settings(**values, followed=frozenset(followed))


def _default_profile(given: dict[str, str]) -> str:
    if name := os.environ.get("CONCORD_PROFILE"):
        for variable in _VARIABLES.values():
            if os.environ.get(variable):
                raise SettingsError(f"both CONCORD_PROFILE and {variable} are set; unset one of them")
        return name
    # An empty variable counts: a script that has failed to compute its endpoints must not reach
    # another cluster.
    if any(name in given or variable in os.environ for name, variable in _VARIABLES.items()):
        return ""
    try:
        names = sorted(path.stem for path in _profile_directory().glob("[!.]*.json") if path.is_file())
    except (OSError, RuntimeError):  # the user has no accessible home directory
        return ""
    if len(names) > 1:
        raise SettingsError(f"there are several profiles: {', '.join(names)}; select one with CONCORD_PROFILE or the argument profile")
    return "".join(names)


def _profile_directory() -> Path:
    if directory := os.environ.get("CONCORD_PROFILE_DIR"):
        return Path(directory)
    if os.name == "posix" and os.geteuid() == 0:
        return Path("/etc/concord/profiles")
    base = Path(os.environ.get("XDG_CONFIG_HOME", ""))
    return (base if base.is_absolute() else Path.home() / ".config") / "concord" / "profiles"


def _read_profile(name: str, *, own_login: bool) -> dict[str, str]:
    is_path = "/" in name or "\\" in name or name.endswith(".json")
    path = Path(name) if is_path else _profile_directory() / f"{name}.json"
    try:
        if path.is_dir():
            path /= "profile.json"
        profile = json.loads(_read_text(path, secret=True))
        if profile["version"] != 1 or not profile["endpoints"]:
            raise ValueError("it needs the version 1 and at least one endpoint")
        values = {key: profile.get(key) or "" for key in ("cluster", "token", "jwt_source", "user", "authorities", "tls_cert", "tls_key")}
        values.update(endpoints=",".join(profile["endpoints"]), tls_server_name=profile.get("server_name", ""), token_file="")
        values["cluster_id"] = profile.get("cluster_id") or ""
        values["endpoint_order"] = profile.get("endpoint_order") or ""
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise SettingsError(f"invalid profile {path}: {error}") from None
    values |= _rotated_keys(path.absolute(), values["token"])
    return values | {"profile": str(path.absolute())} | _parent_credentials(path, own_login=own_login)


def _rotated_keys(profile: Path, token: str) -> dict[str, str]:
    """Return the keys with which 'concord cluster rotate-keys' has replaced those in the profile of a member's machine."""
    directory = Path("/var/lib/concord") if profile.parent == Path("/etc/concord/profiles") else profile.parent
    with suppress(SettingsError, ValueError, KeyError, TypeError):
        login = json.loads(_read_text(directory / "rotated-keys" / "login.json", secret=True))
        if hashlib.sha256(token.encode()).hexdigest() in login["replaces"]:
            return {"token": login["token"], "authorities": login["authorities"]}
    return {}


def _parent_credentials(profile: Path, *, own_login: bool) -> dict[str, str]:
    """Return the credentials with which a parent such as 'concord run --token-file' has replaced those of the profile."""
    try:
        caller: Any = json.loads(os.environ.get("CONCORD_PROFILE_CALLER") or "null")
        if caller is None or not profile.samefile(caller["profile"]):
            return {}
    except OSError:
        return {}
    except (ValueError, KeyError, TypeError):
        raise SettingsError("invalid value for CONCORD_PROFILE_CALLER; unset the variable") from None
    values = {key: caller[key] for key in ("tls_cert", "tls_key") if key in caller}
    if "login" in caller and not own_login:
        if caller["login"].get("withheld"):
            raise SettingsError("the parent command passes on no token or password from its command line; start it with --token-file")
        values |= {key: caller["login"].get(key, "") for key in _NO_LOGIN}
    return values


def first_line(path: StrPath, *, secret: bool) -> str:
    lines = map(str.strip, _read_text(path, secret=secret).splitlines())
    return next((line for line in lines if line and not line.startswith("#")), "")


def _read_text(path: StrPath, *, secret: bool = False) -> str:
    try:
        with Path(path).open("rb") as file:
            info, data = os.fstat(file.fileno()), file.read(_MAX_FILE_BYTES + 1)
    except OSError as error:
        raise SettingsError(f"cannot read {path}: {error.strerror}") from error
    shared = 0o033 if os.environ.get("KUBERNETES_SERVICE_HOST") else 0o037  # root can share a secret with a group, or with a pod
    forbidden = shared if info.st_uid == 0 else 0o077
    if secret and os.name == "posix" and stat.S_ISREG(info.st_mode) and info.st_mode & forbidden:
        raise SettingsError(f"other users can access {path}; run 'chmod 600' for it")
    if len(data) > _MAX_FILE_BYTES:
        raise SettingsError(f"{path} is larger than 1 MiB")
    return data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig", "replace")


def _parse_endpoint(text: str, scheme: str) -> Endpoint:
    try:
        url = urlsplit(text if "://" in text else f"{scheme}://{text}")
        extra = url.path.strip("/") or url.query or url.fragment or url.username or " " in text
        if url.scheme in ("http", "https") and url.hostname and url.port and not extra:
            return Endpoint(url.hostname.encode("idna").decode(), url.port, url.scheme == "https")
    except ValueError:
        pass
    raise SettingsError(f"the endpoint {text!r} does not have the form HOST:PORT or https://HOST:PORT")
