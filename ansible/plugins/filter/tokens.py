"""Filters that compare the tokens of the cluster with the accounts of the inventory.

`roles` has the role of each account of this host, and `listed` its roles on all hosts. `written` is the result of the
module `contexts`. Only tokens that it has recorded are changed, because an admin has created the others.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timezone
from typing import Any

Token = dict[str, Any]

# It has its role without a token, and the playbooks need it.
FIRST_USER = "admin"


def token_plan(
    tokens: list[Token], roles: dict[str, str], listed: dict[str, list[str]], written: dict[str, Any], lifetime: str
) -> dict[str, list[Any]]:
    """The IDs of the tokens to revoke, the roles to take away, and the accounts that get a new token."""
    recorded = {token["id"]: token for token in tokens if is_recorded(token, written)}
    create = list(written["need_token"])
    former_roles = []
    for user, role in roles.items():
        token = recorded.get(written["in_use"].get(user))
        if not token:
            continue
        if token["role"] not in listed[user] and user != FIRST_USER:
            former_roles.append({"user": user, "role": token["role"]})
        if (token["role"] != role or is_due(token, lifetime)) and user not in create:
            create.append(user)
    revoke = [token["id"] for token in recorded.values() if token["user"] not in listed]
    return {"revoke": revoke, "former_roles": former_roles, "create": create}


def is_recorded(token: Token, written: dict[str, Any]) -> bool:
    """The record comes from files that users can edit, so it counts only for their own tokens."""
    return bool(written["recorded"].get(token["id"]) == token["user"]) and not token.get("login")


def is_due(token: Token, lifetime: str) -> bool:
    """Whether half of a token's life is over, or it lacks the end that it should have."""
    if not token["expires"]:
        return lifetime != "none"
    created, expires = (datetime.fromisoformat(token[key].replace("Z", "+00:00")) for key in ("created", "expires"))
    return datetime.now(timezone.utc) >= created + (expires - created) / 2


def token_warnings(
    tokens: list[Token], listed: dict[str, list[str]], written: dict[str, Any], lifetime: str
) -> list[str]:
    """Warnings about valid tokens without an end that the playbook does not revoke by itself."""
    warnings = []
    for token in tokens:
        if token["state"] != "valid" or token["expires"]:
            continue
        user, revoke = token["user"], f"`muster token revoke {token['id']}` on a member"
        if user in listed and is_recorded(token, written) and lifetime != "none":
            warnings.append(
                f"WARNING: a former token of {user} never expires. Run {revoke}, after {user} has repeated "
                "`muster job put` and `muster notify set`, which end with their token."
            )
        elif user not in listed and (user in written["recorded"].values() or may_be_written(token, written)):
            warnings.append(
                f"WARNING: {user} is not in muster_client_users, but has a token that never expires. If that user "
                f"has left, run {revoke}."
            )
    return warnings


def may_be_written(token: Token, written: dict[str, Any]) -> bool:
    """Whether a version without a record of its tokens may have created this one."""
    is_of_a_person = token["role"] in ("submitter", "contributor")
    return bool(written["is_first"] and token["created_by"] == FIRST_USER and is_of_a_person)


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {"token_plan": token_plan, "token_warnings": token_warnings}
