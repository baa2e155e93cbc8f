#!/usr/bin/python
"""Finds out whether a service still runs with older files than those on the disk."""

from __future__ import annotations

DOCUMENTATION = r"""
module: unit_info
short_description: Tell whether a systemd service needs a restart
description:
  - Compares the start of a service with the last change of its program, configuration and unit.
  - Unlike a handler, this also works after a playbook was interrupted between the change and the
    restart.
  - Changes nothing.
options:
  name:
    description: Name of the service or mount.
    type: str
    required: true
  files:
    description: Files that the service reads only at its start. Missing ones are ignored.
    type: list
    elements: path
    default: []
  data:
    description: Files that exist after the first start.
    type: list
    elements: path
    default: []
author: The Muster authors
attributes:
  check_mode:
    description: Works the same.
    support: full
"""

EXAMPLES = r"""
- name: Compare the member with its files
  muster.cluster.unit_info:
    name: muster-coordinator.service
    files: [/usr/bin/muster, /etc/muster/coordinator.toml]
  register: member
"""

RETURN = r"""
active:
  description: Whether the service runs.
  type: bool
  returned: always
state:
  description: State of the service, as C(active), C(activating), C(failed) or C(inactive).
  type: str
  returned: always
missing:
  description: Files of O(data) that do not exist.
  type: list
  elements: str
  returned: always
outdated:
  description: Files that have changed since the service started. Empty if it does not run.
  type: list
  elements: str
  returned: always
"""

import os
import time

from ansible.module_utils.basic import AnsibleModule


def properties(module: AnsibleModule, name: str) -> dict[str, str]:
    wanted = "ActiveState,ExecMainStartTimestampMonotonic,ActiveEnterTimestampMonotonic"
    code, out, err = module.run_command(["systemctl", "show", name, "--property", wanted])
    if code != 0:
        module.fail_json(msg=f"systemd does not answer on this machine: {err.strip() or out.strip()}")
    return dict(line.split("=", 1) for line in out.splitlines() if "=" in line)


def changed_since(files: list[str], start: float, now: float) -> list[str]:
    """The files whose inode changed after `start`.

    The change time is used because packages keep the modification time of their build. A time in the future comes
    from a clock that was set back, and would cause a restart in every run.
    """
    outdated = []
    for path in files:
        try:
            changed = os.stat(path).st_ctime
        except OSError:
            continue
        if start < changed <= now:
            outdated.append(path)
    return outdated


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "name": {"type": "str", "required": True},
            "files": {"type": "list", "elements": "path", "default": []},
            "data": {"type": "list", "elements": "path", "default": []},
        },
        supports_check_mode=True,
    )
    unit = properties(module, module.params["name"])
    state = unit.get("ActiveState", "inactive")
    now = time.time()
    # A mount has no main process.
    started = unit.get("ExecMainStartTimestampMonotonic", unit.get("ActiveEnterTimestampMonotonic"))
    running_for = time.clock_gettime(time.CLOCK_MONOTONIC) - int(started or 0) / 1e6
    active = state in ("active", "reloading")
    module.exit_json(
        changed=False,
        active=active,
        state=state,
        missing=[path for path in module.params["data"] if not os.path.exists(path)],
        outdated=changed_since(module.params["files"], now - running_for, now) if active else [],
    )


if __name__ == "__main__":
    main()
