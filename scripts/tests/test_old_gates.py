"""Tests of old_gates.py. Run them with `python3 -m unittest discover -s scripts`."""

import unittest

from old_gates import VERSIONS, Versions, old_gates

SOURCE = """\
pub const BASELINE: ClusterVersion = ClusterVersion(6);
pub const CURRENT: ClusterVersion = ClusterVersion(7);
pub const LAST_RELEASE: &str = "0.6.0";

impl Rules {
    pub fn is_new(self) -> bool {
        self.0 >= ClusterVersion(7)
    }
}
"""
NOW = Versions.read(SOURCE)
NEXT_RELEASE = Versions(7, 8, "0.7.0")


def lines(path: str, source: str, versions: Versions = NOW) -> list[int]:
    return sorted({line for line, _ in old_gates(path, source, versions)})


class OldGates(unittest.TestCase):
    def test_versions_come_from_the_source(self) -> None:
        self.assertEqual(NOW, Versions(6, 7, "0.6.0"))

    def test_gate_of_an_older_version_is_allowed_only_where_old_data_is_read(self) -> None:
        for gate in (
            "let old = ClusterVersion(5);",
            "if rules.has_additions_of_0_6() {",
            "needs_version_4(task)",
            "const KNOWS_VERSION_5: &str",
            "if state.version() >= BASELINE {",
            "if state.version() < CURRENT {",
            "if cluster.cluster_version >= 6 {",
            "if understood_by(&worker.version).0 >= LISTED_FROM {",
        ):
            self.assertEqual(lines("core/state/src/apply.rs", f"\n{gate}\n"), [2], gate)
            for path in ("core/state/src/stored/a.rs", "worker/src/stored.rs", "core/state/src/golden/row.rs"):
                self.assertEqual(lines(path, gate), [], gate)

    def test_step_from_the_last_release_passes_until_the_next_release(self) -> None:
        for path, source, line in (
            (VERSIONS, SOURCE, 6),
            ("core/state/src/apply.rs", "needs_version_7(task)", 1),
            ("cli/src/compat/a.rs", "//! Members of 0.6.0.\nif state.version() < CURRENT {", 1),
            ("packaging/scripts/before-install.sh", "last_release=0.6.0", 1),
            ("ansible/roles/settings/vars/main.yml", "settings_last_release: 0.6.0", 1),
        ):
            self.assertEqual(lines(path, source), [], path)
            self.assertEqual(lines(path, source, NEXT_RELEASE), [line], path)

    def test_rule_must_name_its_version_by_number(self) -> None:
        self.assertEqual(lines(VERSIONS, SOURCE.replace(">= ClusterVersion(7)", ">= CURRENT")), [6])

    def test_refusals_and_addresses_are_no_gates(self) -> None:
        self.assertEqual(lines("core/state/src/restore.rs", "Row::Version(version) if version > CURRENT => {"), [])
        self.assertEqual(lines("worker/src/session.rs", "if version < BASELINE { refuse() }"), [])
        self.assertEqual(lines("cli/src/compat.rs", '"10.0.0.2:7070"\nmod tests {\n    refuses("0.5.0");'), [])
