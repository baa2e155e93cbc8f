#!/usr/bin/python
"""Writes and removes the contexts of accounts. Out of scope: creating and revoking their tokens."""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = r"""
module: contexts
short_description: Give accounts a context for the cluster, or remove it
description:
  - Reads and writes each home with the rights of its account. So it works on NFS with C(root_squash), and a link
    in a home leads nowhere that the account could not write. Unlike C(become_user), it needs no ACLs.
  - Moves a context to the new members if this cluster was restored from its cluster, and that one is down.
options:
  accounts:
    description: Names of the accounts.
    type: list
    elements: str
    required: true
  addresses:
    description: Addresses of the members.
    type: list
    elements: str
    required: true
  state:
    description: V(absent) also covers all accounts in O(record).
    type: str
    choices: [present, absent]
    default: present
  name:
    description: Name of a new context.
    type: str
    default: default
  ca:
    description: CA of the cluster, as PEM.
    type: str
    default: ""
  tokens:
    description: New tokens, by account.
    type: dict
    default: {}
  issued:
    description: The user of each token that the cluster knows, by its ID.
    type: dict
    default: {}
  restored:
    description: The cluster was just restored, perhaps with another CA and from a backup without the tokens.
    type: bool
    default: false
  record:
    description: File with the IDs of the tokens that were written on this host. It has no secrets.
    type: path
    default: /var/lib/muster/client-tokens.json
author: The Muster authors
attributes:
  check_mode:
    description: Predicts whether a file would change.
    support: full
"""

EXAMPLES = r"""
- name: Remove the context of an account
  muster.cluster.contexts:
    accounts: [ana]
    addresses: ["10.0.0.1:7070"]
    state: absent
"""

RETURN = r"""
need_token:
  description: Accounts without a token that works. Call the module again with O(tokens).
  type: list
  elements: str
  returned: always
in_use:
  description: The ID of the token in the context for this cluster, by account.
  type: dict
  returned: always
notes:
  description: A line for each context that stays as it is, with the reason.
  type: list
  elements: str
  returned: always
recorded:
  description: The account of each token that was ever written on this host, by its ID.
  type: dict
  returned: always
is_first:
  description: Whether the host had no O(record) yet.
  type: bool
  returned: always
"""

CA_FILES = "muster-ca*.pem"
MEMBER_CA = "/var/lib/muster/coordinator/tls/ca.pem"
# The exit code of `muster` if no member answers.
UNREACHABLE = 3
HEADER = re.compile(r"""\[contexts\.(?:"([^"]*)"|'([^']*)'|([\w-]+))(?:\.tls)?\]""")


class AccountError(Exception):
    """The context of an account cannot be written."""


@dataclass
class Context:
    """A part of contexts.toml. Python 3.9 has no parser for TOML, and `muster` writes the file in one form."""

    name: str
    text: str = ""

    def values(self, key: str) -> list[str]:
        found = re.search(rf"^{key} *= *(\[[^=]*?[\"',\s]\] *$|.*)", self.text, re.MULTILINE)
        return [value for _, value in re.findall(r"""(["'])(.*?)\1""", found[1])] if found else []

    def value(self, key: str) -> str:
        return next(iter(self.values(key)), "")

    @property
    def token_id(self) -> str:
        """Empty unless the token is `mt.USER.ID.SECRET`. That of the first user has no ID."""
        token = self.value("token")
        return token.split(".")[-2] if token.startswith("mt.") else ""

    @property
    def is_written(self) -> bool:
        """Whether the collection has written it for an account of a client host."""
        return bool(self.value("ca")) and Path(self.value("ca")).match(CA_FILES)

    def reaches(self, addresses: list[str]) -> bool:
        return bool(set(self.values("addresses")) & set(addresses))


def parse(text: str) -> tuple[str, list[Context]]:
    """The name of the selected context, and all contexts."""
    head, found = Context(""), dict[str, Context]()
    part = head
    for line in text.splitlines(keepends=True):
        if header := HEADER.match(line):
            name = header[1] or header[2] or header[3]
            part = found.setdefault(name, Context(name))
        part.text += line
    return head.value("current"), list(found.values())


@dataclass
class Cluster:
    addresses: list[str]
    name: str
    ca: str
    issued: dict[str, str]
    is_restored: bool


@dataclass
class Account:
    entry: pwd.struct_passwd
    program: str
    is_dry: bool
    is_changed: bool = False
    # The ID of the token in its context for this cluster.
    token_id: str = ""
    notes: list[str] = field(default_factory=list)

    @property
    def directory(self) -> Path:
        return Path(self.entry.pw_dir, ".config/muster")

    @contextlib.contextmanager
    def rights(self) -> Iterator[None]:
        """Gives this process the rights of the account."""
        if os.geteuid() == self.entry.pw_uid:
            yield
            return
        group, groups = os.getegid(), os.getgroups()
        os.initgroups(self.entry.pw_name, self.entry.pw_gid)
        os.setresgid(self.entry.pw_gid, self.entry.pw_gid, group)
        # The saved ID is the way back. A program that this process starts does not inherit it.
        os.setresuid(self.entry.pw_uid, self.entry.pw_uid, 0)
        try:
            yield
        finally:
            os.setresuid(0, 0, 0)
            os.setresgid(group, group, group)
            os.setgroups(groups)

    def muster(self, *arguments: str, codes: tuple[int, ...] = (0,)) -> subprocess.CompletedProcess[str]:
        environment = {"HOME": self.entry.pw_dir, "MUSTER_CONFIG_DIR": str(self.directory)}
        command = [self.program, *arguments]
        done = subprocess.run(command, env=environment, cwd="/", capture_output=True, text=True, check=False)
        if done.returncode not in codes:
            raise AccountError(done.stderr.strip())
        return done

    def read(self) -> tuple[str, list[Context]]:
        return parse(read(self.directory / "contexts.toml"))

    def write(self, path: Path, text: str, mode: int) -> None:
        if read(path) == text:
            return
        self.is_changed = True
        if not self.is_dry:
            self.directory.parent.mkdir(0o700, exist_ok=True)
            self.directory.mkdir(0o700, exist_ok=True)
            replace(path, text, mode)

    def delete(self, path: Path) -> None:
        if os.path.lexists(path):
            self.is_changed = True
            if not self.is_dry:
                path.unlink()

    def create_home(self) -> None:
        """An account of a directory service can lack its home until the first login."""
        home = Path(self.entry.pw_dir)
        if not self.is_dry and not os.path.lexists(home):
            home.mkdir(0o700, parents=True)
            os.chown(home, self.entry.pw_uid, self.entry.pw_gid)

    def create_context(self, name: str, token: str, ca: Path, addresses: list[str]) -> None:
        file = self.directory / "new-token"
        self.write(file, token, 0o600)
        if self.is_dry:
            return
        try:
            options = ["--token-file", str(file), "--tls-ca", str(ca), "--address", ",".join(addresses)]
            said = self.muster("context", "create", "--context", name, *options).stderr
            if "hint: " in said:
                self.notes.append("; ".join(said.splitlines()))
        finally:
            file.unlink()

    def is_down(self, context: Context) -> bool:
        """Whether the cluster of a context has no majority. A single old member may still answer."""
        done = self.muster("--context", context.name, "cluster", "check", codes=(0, 1, UNREACHABLE, 4))
        return done.stdout.strip() == "down"


def read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except FileNotFoundError:
        return ""


def replace(path: Path, text: str, mode: int) -> None:
    partial = path.with_name(f"{path.name}.partial")
    partial.unlink(missing_ok=True)
    with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "w", encoding="utf-8") as file:
        file.write(text)
    partial.replace(path)


def is_ancestor(context: Context, cluster: Cluster, has_own: bool) -> bool:
    """Whether this cluster was restored from that of a context with other addresses."""
    if context.token_id in cluster.issued:
        return True
    # Earlier versions wrote the CAs of all clusters to one file, so it proves less than a token.
    return not has_own and context.is_written and read(Path(context.value("ca"))) == cluster.ca


def ca_file(account: Account, own: list[Context], others: list[Context], cluster: Cluster) -> Path:
    """A file that no context of another cluster uses."""
    taken = {context.value("ca") for context in others}
    files = [Path(context.value("ca")) for context in own if context.is_written]
    suffix = re.sub(r"[^\w.]+", "-", cluster.addresses[0])
    files += [account.directory / "muster-ca.pem", account.directory / f"muster-ca-{suffix}.pem"]
    return next((file for file in files if file.parent == account.directory and str(file) not in taken), files[-1])


def ensure(account: Account, cluster: Cluster, token: str | None) -> bool:
    """Gives the account its context. Returns whether it still needs a token."""
    # 1. Find the contexts of this cluster, and those of the cluster that it replaces.
    current, contexts = account.read()
    contexts.sort(key=lambda context: (not context.is_written, context.name != cluster.name))
    own = [context for context in contexts if context.reaches(cluster.addresses)]
    ancestors = [context for context in contexts if context not in own and is_ancestor(context, cluster, bool(own))]
    moved = [context for context in ancestors if account.is_down(context)]
    if ancestors and not moved and not own:
        account.notes.append(f"context `{ancestors[0].name}` stays as it is, because its cluster still works")
        return False
    if cluster.is_restored and not own and not moved:
        moved = [it for it in contexts if it.is_written and it.name == cluster.name and account.is_down(it)]
    own += moved
    account.token_id = own[0].token_id if own else ""
    # 2. Give them the CA and the addresses. With its own token, `muster` takes a context for the same cluster.
    ca = ca_file(account, own, [context for context in contexts if context not in own], cluster)
    account.write(ca, cluster.ca, 0o644)
    for context in own[:1] + [context for context in own[1:] if context in moved]:
        lacks_address = not set(cluster.addresses) <= set(context.values("addresses"))
        if context.token_id and (lacks_address or (context.is_written and context.value("ca") != str(ca))):
            account.create_context(context.name, context.value("token"), ca, cluster.addresses)
    if token:
        account.create_context(own[0].name if own else cluster.name, token, ca, cluster.addresses)
    if own and current and account.read()[0] != current:
        account.muster("context", "use", current)
    # 3. Check the token. If no member answers, a new one would not help.
    if token or not own or (account.is_dry and account.is_changed):
        return not token and not own
    return account.muster("--context", own[0].name, "auth", "can-i", "ps", codes=(0, 1)).returncode != 0


def remove(account: Account, addresses: list[str]) -> None:
    """Removes the contexts that the collection has written for this cluster, also that of root on a member."""

    def is_removed(context: Context) -> bool:
        is_first_user = context.value("token").startswith("mu.") and account.entry.pw_uid == 0
        is_ours = context.is_written or (is_first_user and not context.value("ca"))
        return context.value("ca") == MEMBER_CA or (is_ours and context.reaches(addresses))

    current, contexts = account.read()
    left = [context for context in contexts if not is_removed(context)]
    if not left:
        account.delete(account.directory / "contexts.toml")
        account.delete(account.directory / "contexts.lock")
    elif left != contexts:
        head = f"current = {json.dumps(current)}\n\n" if current in [context.name for context in left] else ""
        account.write(account.directory / "contexts.toml", head + "".join(context.text for context in left), 0o600)
    used = {context.value("ca") for context in left}
    for file in [account.directory / "new-token", *account.directory.glob(CA_FILES)]:
        if str(file) not in used:
            account.delete(file)
    if not account.is_dry:
        with contextlib.suppress(OSError):
            account.directory.rmdir()
    for context in left:
        if context.is_written:
            place = account.directory / "contexts.toml"
            account.notes.append(f"{place}: the token of the context `{context.name}`, which is of another cluster")


def written_tokens(account: Account) -> dict[str, str]:
    contexts = account.read()[1]
    return {it.token_id: account.entry.pw_name for it in contexts if it.is_written and it.token_id}


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "accounts": {"type": "list", "elements": "str", "required": True},
            "addresses": {"type": "list", "elements": "str", "required": True},
            "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
            "name": {"type": "str", "default": "default"},
            "ca": {"type": "str", "default": ""},
            "tokens": {"type": "dict", "default": {}, "no_log": True},
            "issued": {"type": "dict", "default": {}},
            "restored": {"type": "bool", "default": False},
            "record": {"type": "path", "default": "/var/lib/muster/client-tokens.json"},
        },
        supports_check_mode=True,
    )
    params = module.params
    cluster = Cluster(params["addresses"], params["name"], params["ca"], params["issued"], params["restored"])
    is_removal, record = params["state"] == "absent", Path(params["record"])
    program = "" if is_removal else os.path.realpath(module.get_bin_path("muster", required=True))
    is_first, before = not record.exists(), json.loads(read(record) or "{}")
    recorded, need_token, notes, changed = dict(before), [], [], False
    in_use = {}
    # Versions without the record may have written tokens for accounts that are not listed any more.
    former = [*before.values(), *cluster.issued.values()] if is_removal or is_first else []
    for name in dict.fromkeys(params["accounts"] + former):
        try:
            account = Account(pwd.getpwnam(name), program, module.check_mode)
        except KeyError:
            continue
        is_served = not is_removal and name in params["accounts"]
        try:
            if is_served:
                account.create_home()
            with account.rights():
                if is_served and ensure(account, cluster, params["tokens"].get(name)):
                    need_token.append(name)
                recorded = written_tokens(account) | recorded
                if is_removal:
                    remove(account, cluster.addresses)
        except (OSError, AccountError) as error:
            if is_served:
                module.fail_json(msg=f"The context of {name} cannot be written: {error}")
            if is_removal:
                account.notes.append(f"{account.directory}: perhaps a token, because of this error: {error}")
        notes += [note if is_removal else f"{name}: {note}" for note in account.notes]
        changed |= account.is_changed
        in_use[name] = account.token_id
    may_record = not is_removal and not module.check_mode and (os.geteuid() == 0 or os.access(record.parent, os.W_OK))
    if may_record and (is_first or recorded != before):
        record.parent.mkdir(0o755, exist_ok=True)
        replace(record, json.dumps(recorded, indent=1), 0o644)
    module.exit_json(
        changed=changed or bool(need_token and module.check_mode),
        need_token=need_token,
        in_use=in_use,
        notes=notes,
        recorded=recorded,
        is_first=is_first,
    )


if __name__ == "__main__":
    main()
