"""Which cluster to call. The rules are those of the `muster` program: variables, then `contexts.toml`."""

from __future__ import annotations

import dataclasses
import json
import os
import re
import ssl
from pathlib import Path
from typing import Any

from .errors import MusterError

# The part of TOML that `muster` writes: tables, texts and lists of texts. Python has `tomllib` only from 3.11 on.
_TOKEN = re.compile(r"""\s+|#.*|("(?:[^"\\\n]|\\.)*"|'[^'\n]*'|[\w-]+|[\[\].,=])""")


@dataclasses.dataclass(frozen=True)
class Context:
    """The members of a cluster as `host:port`, and the credentials for them. With `ca`, calls use TLS."""

    addresses: tuple[str, ...]
    token: str = dataclasses.field(default="", repr=False)
    ca: str | None = None
    certificate: str | None = None
    key: str | None = None

    @classmethod
    def load(cls, name: str | None = None) -> Context:
        """The context with this name, else that of `MUSTER_CONTEXT`, else the current one.

        `MUSTER_ADDRESS`, `MUSTER_TOKEN` and `MUSTER_TLS_CA` replace its values. An empty `MUSTER_TOKEN` is an
        error, because the token of the context may have more rights.
        """
        token = os.environ.get("MUSTER_TOKEN")
        if token is not None and not token.strip():
            hint = "set the variable to a token, or unset it to use your own credentials"
            raise MusterError("BAD_TOKEN", "MUSTER_TOKEN is empty", hint)
        folder = _config_dir()
        stored = _read(folder / "contexts.toml")
        known = stored.get("contexts", {})
        name = name or os.environ.get("MUSTER_CONTEXT") or stored.get("current")
        if name and name not in known:
            raise MusterError("NO_CONTEXT", f"there is no context {name!r}", "`muster context list` lists them")
        found = known.get(name, {})
        ca, certificate, key = (_file(found.get("tls", {}).get(kind), folder) for kind in ("ca", "certificate", "key"))
        addresses = found.get("addresses", [])
        if given := os.environ.get("MUSTER_ADDRESS"):
            ca = ca if certificate else os.environ.get("MUSTER_TLS_CA") or ca
            addresses = [_without_scheme(address.strip(), ca is not None) for address in given.split(",")]
        if not addresses:
            hint = "start a cluster with `muster dev`, or set MUSTER_ADDRESS and MUSTER_TOKEN"
            raise MusterError("NO_CONTEXT", "no context is selected, and no address is given", hint)
        return cls(tuple(addresses), token or found.get("token", ""), ca, certificate, key)

    def tls(self) -> ssl.SSLContext | None:
        """The settings of TLS, which trust only `ca`. `None` for a cluster without TLS."""
        if self.ca is None:
            return None
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            tls.load_verify_locations(self.ca)
            if self.certificate:
                tls.load_cert_chain(self.certificate, self.key)
        except OSError as error:
            files = ", ".join(filter(None, (self.ca, self.certificate, self.key)))
            raise MusterError("TLS", f"cannot read {files}: {error}") from error
        return tls


def _config_dir() -> Path:
    if own := os.environ.get("MUSTER_CONFIG_DIR"):
        return Path(own)
    return Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")) / "muster"


def _file(path: str | None, folder: Path) -> str | None:
    """The file, or the one of its name in a directory of contexts that was copied from another machine."""
    if not path:
        return None
    copy = folder / Path(path).name
    return str(copy) if not os.path.exists(path) and copy.exists() else path


def _without_scheme(address: str, has_tls: bool) -> str:
    scheme, separator, rest = address.rpartition("://")
    if scheme == "https" and not has_tls:
        raise MusterError("BAD_ADDRESS", f"{address} needs TLS, but there is no CA", "set MUSTER_TLS_CA")
    if separator and scheme not in ("http", "https"):
        raise MusterError("BAD_ADDRESS", f"{address!r} is not an address", "write host:port")
    return rest.rstrip("/")


def _read(file: Path) -> dict[str, Any]:
    try:
        return parse_toml(file.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, IndexError, AttributeError, TypeError) as error:
        hint = "`muster context use NAME` writes the file again"
        raise MusterError("BAD_CONTEXTS", f"cannot read {file}: {error}", hint) from error


def parse_toml(text: str) -> dict[str, Any]:
    """Parses tables, texts and lists of texts."""
    if rest := _TOKEN.sub("", text):
        raise ValueError(f"unexpected {rest[0]!r}")
    tokens = [token for token in reversed(_TOKEN.findall(text)) if token]

    def word() -> str:
        token = tokens.pop()
        if token in "[].,=":
            raise ValueError(f"unexpected {token!r}")
        return str(json.loads(token) if token[0] == '"' else token[1:-1] if token[0] == "'" else token)

    def skips(token: str) -> bool:
        return tokens[-1:] == [token] and bool(tokens.pop())

    def words(separator: str) -> list[str]:
        found = []
        while not skips("]"):
            found.append(word())
            skips(separator)
        return found

    root: dict[str, Any] = {}
    table = root
    while tokens:
        if skips("["):
            table = root
            for name in words("."):
                table = table.setdefault(name, {})
            continue
        key = word()
        if not skips("="):
            raise ValueError(f"{key!r} has no value")
        table[key] = words(",") if skips("[") else word()
    return root
