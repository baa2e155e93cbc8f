#!/usr/bin/env python3
"""Prints the code that serves programs from before the last release, as FILE:LINE: REASON. The arguments are files.

The baseline is read from version.rs. So when a release raises it, this lists the gates that can go. Modules called
`stored` read old data, and may name any version, as may golden bytes and the tests of released data.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

VERSIONS = "core/model/src/compat/version.rs"
READS_OLD_DATA = re.compile(r"(^|/)(stored(_test)?(/|\.rs$)|golden(/|\.rs$))|^tests/tests/cluster/(released|upgrade)")
COMPAT = re.compile(r"(^|/)compat(/|\.rs$)")

LITERAL = re.compile(r"\bClusterVersion\((\d+)\)")
# As in `needs_version_4` or `has_additions_of_0_5`.
GATE_NAME = re.compile(r"\w+_(?:version|of_0)_(\d+)\b", re.IGNORECASE)
RELEASE = re.compile(r"(?<![\d.])0\.(\d+)\.\d+(?!\.?\d)")
# Scripts that cannot read version.rs have a copy of `LAST_RELEASE`.
COPY = re.compile(r"^\w*last_release(?:=|: )(\S+)")
ORDER = r" (?:<|<=|>=|>) "
# A refusal of what is `< BASELINE` or `> CURRENT` stays right in each release, and passes.
COMPARISON = re.compile(
    rf"{ORDER}ClusterVersion\b| (?:<=|>=|>) (?:version::)?BASELINE\b"
    rf"|\.version(?:\(\))?\)? (?:<|<=|>=) (?:version::)?CURRENT\b"
    rf"|(?:cluster_version|\bunderstood_by\(.*\)(?:\.0)?){ORDER}[\dA-Z]"
)


@dataclass(frozen=True)
class Versions:
    baseline: int
    current: int
    last_release: str

    @staticmethod
    def read(source: str) -> Versions:
        def constant(name: str) -> str:
            (value,) = re.findall(rf'^pub const {name}: .* = (?:ClusterVersion\(|")([\d.]+)', source, re.MULTILINE)
            return str(value)

        return Versions(int(constant("BASELINE")), int(constant("CURRENT")), constant("LAST_RELEASE"))


def old_rules(source: str, versions: Versions) -> Iterator[tuple[int, str]]:
    """Each rule must name the current version by its number, so that it fails here after the next release."""
    for block in re.finditer(r"^impl Rules \{\n.*?^\}", source, re.MULTILINE | re.DOTALL):
        for rule in re.finditer(r"\bfn (\w+)\(.*?^    \}", block[0], re.MULTILINE | re.DOTALL):
            if LITERAL.findall(rule[0]) != [str(versions.current)]:
                line = source.count("\n", 0, block.start() + rule.start()) + 1
                yield line, f"delete the rule {rule[1]}, or compare with ClusterVersion({versions.current})"


def reasons_of_rust(path: str, line: str, is_test: bool, versions: Versions) -> Iterator[str]:
    code = line.partition("//")[0]
    if any(int(number) < versions.baseline for number in LITERAL.findall(code)):
        yield "a version below the baseline belongs in a module called `stored`"
    if any(int(number) <= versions.baseline for number in GATE_NAME.findall(code)):
        yield "each supported program has this version: delete the gate"
    if not COMPAT.search(path):
        if COMPARISON.search(code):
            yield f"ask a rule of {VERSIONS} instead of comparing versions"
    # The test of a refusal names a release that is too old.
    elif not is_test and any(int(minor) < versions.baseline for minor in RELEASE.findall(line)):
        yield f"`compat` holds only the step from {versions.last_release}"


def old_gates(path: str, source: str, versions: Versions) -> list[tuple[int, str]]:
    """The lines of this file that break the rule, each with the next step."""
    if path == VERSIONS:
        return list(old_rules(source, versions))
    lines = list(enumerate(source.splitlines(), 1))
    if not path.endswith(".rs"):
        copies = [(number, copy[1]) for number, line in lines if (copy := COPY.match(line))]
        return [(number, f"write {versions.last_release}") for number, copy in copies if copy != versions.last_release]
    if READS_OLD_DATA.search(path):
        return []
    tests_from = next((number for number, line in lines if line == "mod tests {"), len(lines) + 1)
    return [(at, why) for at, line in lines for why in reasons_of_rust(path, line, at > tests_from, versions)]


if __name__ == "__main__":
    known = Versions.read(Path(VERSIONS).read_text())
    for file in map(Path, sys.argv[1:]):
        for at, why in old_gates(str(file), file.read_text(), known) if file.exists() else []:
            print(f"{file}:{at}: {why}")
