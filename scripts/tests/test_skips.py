"""Tests of scripts/skips: the list of the gate, and the search for tests that return without a reason."""

import textwrap
import unittest

from skips import allowed, silent

ALLOWANCES = allowed.parse(allowed.LIST.read_text())
DECISIONS = [
    "rust: skipped: checkpoints::spot::torch_gang: no torch: `make test-real` installs it and runs this test",
    "rust: skipped: a test: /a/../shared/traces/sysfs-amd-kfd/mi300x-cpx.tar.gz is missing",
    "rust: skipped: a test: this machine cannot isolate tasks: &quot;no namespaces&quot;",
    "packages: packages: skipped, rpmbuild is missing (apt-get install dpkg rpm binutils systemd)",
    "ansible: test_one_host (OneHost) ... skipped 'systemd-nspawn is not installed (apt-get install systemd)'",
    "rust: skipped: upgrade::a: no program of 0.3.0 in the cache; scripts/released.sh 605b647 builds it",
    "deny: skipped: advisories, because their database cannot be reached: no answer in 60 s",
]
FAILED_INSTALLATIONS = [
    "ui: missing chromium, and not installed: apt-get has failed; the tests of the dashboard are skipped",
    "ui: test-ui: skipped: playwright-core and axe-core are missing",
    "ansible: ansible: the tests of the collection are skipped, because Ansible could not be installed",
    "serving: test_streams: skipped, PyPI cannot be reached",
    "rust: skipped: a test: MUSTER_OIDC is not set: `make test-system` sets it, after scripts/node-env.sh oidc",
    "test-packages: packages: skipped, rpmbuild is missing (apt-get install dpkg rpm binutils systemd)",
]


class AllowedSkips(unittest.TestCase):
    def test_decisions_pass_and_failed_installations_do_not(self):
        for has_installations in True, False:
            found = allowed.unlisted(DECISIONS + FAILED_INSTALLATIONS, ALLOWANCES, has_installations)
            self.assertEqual(found, FAILED_INSTALLATIONS)

    def test_missing_package_passes_only_where_none_is_installed(self):
        skips = ["rust: skipped: a test: there is no podman"]
        self.assertEqual(allowed.unlisted(skips, ALLOWANCES, has_installations=True), skips)
        self.assertEqual(allowed.unlisted(skips, ALLOWANCES, has_installations=False), [])

    def test_pattern_needs_a_reason(self):
        with self.assertRaisesRegex(ValueError, "`second` has no reason"):
            allowed.parse("# A reason.\nfirst\n\nsecond\n")


def silent_lines(body, attribute="#[test]"):
    """The body begins on line 7, and is indented as in a module of tests."""
    helper = 'fn has_tool() -> bool {\n    skip("no tool");\n}\n'
    source = f"{helper}{attribute}\nfn case() {{\n    prepare();\n{textwrap.indent(body, '    ')}\n}}\n"
    return silent.silent_returns(textwrap.indent(source, "    "))


class SilentReturns(unittest.TestCase):
    def test_return_without_a_reason_is_found(self):
        for body in [
            "if !git() {\n    return;\n}",
            "if !git() {\n    return Ok(());\n}",
            "let Ok(time) = created() else { return };",
            "let Ok(time) = created() else {\n    return;\n};",
        ]:
            self.assertEqual(silent_lines(body), [7], body)
            self.assertEqual(silent_lines(body, "#[tokio::test(start_paused = true)]"), [7], body)

    def test_return_in_a_loop_over_cases_is_found(self):
        self.assertEqual(silent_lines("for case in all {\n    let Ok(time) = created() else { return };\n}"), [8])

    def test_return_with_a_reason_or_from_a_closure_passes(self):
        for body in [
            'if !git() {\n    muster_skip::skip("no git");\n    return;\n}',
            "if !has_tool() {\n    return;\n}",
            "let Some(cluster) = contained() else { return };",
            "let ask = || {\n    let Ok(it) = read() else { return };\n};",
            "spawn(|| {\n    if is_done() {\n        return;\n    }\n});",
        ]:
            self.assertEqual(silent_lines(body), [], body)

    def test_other_functions_may_return(self):
        for attribute in "#[must_use]", "#[test]\n#[ignore]":
            self.assertEqual(silent_lines("if !git() {\n    return;\n}", attribute), [])
