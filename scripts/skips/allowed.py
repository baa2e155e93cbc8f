#!/usr/bin/env python3
"""Reads the skips of a run from standard input, and fails if tests/allowed-skips.txt lacks one of them."""

from __future__ import annotations

import html
import os
import re
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

LIST = Path(__file__).resolve().parents[2] / "tests/allowed-skips.txt"
WITHOUT_INSTALLATIONS = "[without installations]"


@dataclass(frozen=True)
class Allowance:
    pattern: re.Pattern[str]
    is_only_without_installations: bool


def parse(text: str) -> list[Allowance]:
    """Raises `ValueError` for a pattern whose paragraph does not begin with a reason."""
    allowances = []
    has_reason = False
    is_conditional = False
    for line in text.splitlines():
        if line == WITHOUT_INSTALLATIONS:
            is_conditional = True
        elif line.startswith("#"):
            has_reason = True
        elif not line.strip():
            has_reason = False
        elif has_reason:
            allowances.append(Allowance(re.compile(line), is_conditional))
        else:
            raise ValueError(f"the pattern `{line}` has no reason above it")
    return allowances


def installs_peers() -> bool:
    """Whether `install_packages` of scripts/env.sh installs all packages on this machine."""
    return os.geteuid() == 0 and shutil.which("apt-get") is not None and not os.path.isdir("/run/systemd/system")


def unlisted(skips: list[str], allowances: list[Allowance], has_installations: bool) -> list[str]:
    patterns = [it.pattern for it in allowances if not (has_installations and it.is_only_without_installations)]
    # The skips of Rust tests may come from a report in XML.
    return [skip for skip in skips if not any(pattern.search(html.unescape(skip)) for pattern in patterns)]


def main() -> int:
    skips = sys.stdin.buffer.read().decode(errors="replace").split("\n")
    found = unlisted([skip for skip in skips if skip], parse(LIST.read_text()), installs_peers())
    if not found:
        return 0
    print("\nerror: tests/allowed-skips.txt does not allow these skips:", *found, sep="\n")
    print("hint: provide what the test needs; if the skip is a decision, add it to that list with its reason")
    return 1


if __name__ == "__main__":
    sys.exit(main())
