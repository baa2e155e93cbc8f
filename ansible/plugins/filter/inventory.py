"""Filters that check the variables of the inventory, and read its users."""

from __future__ import annotations

import difflib
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleFilterError
from ansible.module_utils.common.yaml import yaml_load

ROLES = Path(__file__).resolve().parents[2] / "roles"


def known_variables() -> set[str]:
    """The options in the argument specs of all roles."""
    specs = [yaml_load(file.read_text(encoding="utf-8")) for file in ROLES.glob("*/meta/argument_specs.yml")]
    entries = [entry for spec in specs for entry in spec["argument_specs"].values()]
    return {name for entry in entries for name in entry.get("options", {})}


def mistyped(names: Iterable[str]) -> list[str]:
    """A warning for each name with the prefix of the collection that no role reads."""
    known = sorted(name for name in known_variables() if name.startswith("muster_"))
    warnings = []
    for name in sorted({name for name in names if name.startswith("muster_")} - set(known)):
        similar = difflib.get_close_matches(name, known, n=1, cutoff=0.8)
        hint = f" Did you mean {similar[0]}?" if similar else ""
        warnings.append(f"WARNING: the collection has no variable {name}, so it has no effect.{hint}")
    return warnings


def user_roles(users: Iterable[Any], default: str | None) -> dict[str, str | None]:
    """The role of each entry of muster_client_users, which is a name or {name: …, role: …}."""
    roles = {}
    for user in users:
        entry = user if isinstance(user, Mapping) else {"name": user}
        if "name" not in entry or set(entry) - {"name", "role"}:
            raise AnsibleFilterError(f"muster_client_users has {user}; write a name, or {{name: NAME, role: ROLE}}")
        roles[str(entry["name"])] = entry.get("role", default)
    return roles


def listed_roles(hosts: Iterable[tuple[Iterable[Any], str]]) -> dict[str, list[str | None]]:
    """The roles of each account. `hosts` has muster_client_users and muster_client_role of each host."""
    listed: dict[str, list[str | None]] = {}
    for users, default in hosts:
        for user, role in user_roles(users, default).items():
            listed.setdefault(user, []).append(role)
    return listed


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {"mistyped": mistyped, "user_roles": user_roles, "listed_roles": listed_roles}
