"""Filters for the inventory and for the documents of the `muster` command."""

from __future__ import annotations

import os


def member_addresses(members, port: int) -> list[str]:
    """Addresses of the members, as host:port.

    The defaults of a role apply only to the current host, so the same rule is repeated here for the others:
    muster_address, else ansible_host, else the name of the host.
    """
    addresses = []
    for member in members:
        host = member.get("muster_address") or member.get("ansible_host") or member["inventory_hostname"]
        addresses.append(f"[{host}]:{port}" if ":" in host else f"{host}:{port}")
    return addresses


def member_id(members: list[dict], name: str) -> str:
    """The ID of the member with this ID or address, as text. Empty if there is none."""
    found = [str(member["id"]) for member in members if name in (str(member["id"]), member["address"])]
    return found[0] if found else ""


def older_than(members: list[dict], workers: list[dict], release: str) -> list[str]:
    """The members and workers with a program from before this release, as text. Lost workers do not count."""

    def number(version: str) -> list[int]:
        return [int(part) for part in version.split(".")[:2]]

    named = [(f"member {member['id']} ({member['address']})", member.get("version")) for member in members]
    named += [(f"worker {worker['name']}", worker.get("version")) for worker in workers if worker["state"] != "lost"]
    return [f"{name} runs version {version}" for name, version in named if version and number(version) < number(release)]


def context_of(contexts: list[dict], addresses: list[str]) -> dict:
    """The context with one of these addresses. Empty if there is none."""
    return next((context for context in contexts if set(context["addresses"]) & set(addresses)), {})


def local_file(path: str, inventory_dir: str | None = None) -> str:
    """The absolute path of a file on the control machine, from the current directory or else that of the inventory.

    Any other path stays as it is, so Ansible still looks for it beside the playbook.
    """
    places = (os.path.join(start, os.path.expanduser(path)) for start in (os.curdir, inventory_dir) if start)
    return next((os.path.abspath(place) for place in places if os.path.isfile(place)), path)


class FilterModule:
    def filters(self):
        return {
            "member_addresses": member_addresses,
            "member_id": member_id,
            "older_than": older_than,
            "context_of": context_of,
            "local_file": local_file,
        }
