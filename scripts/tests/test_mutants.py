"""Tests of scripts/mutants.py: which crates, lines and mutants it selects, and its copy of the checkout."""

import os
import re
import tempfile
import unittest
from pathlib import Path

import mutants
import quick

CRATES = quick.read_crates(quick.ROOT)
PURE = mutants.pure_crates(CRATES)
NAMES = [f"core/state/src/lib.rs:{line}:5: replace < with >" for line in range(1, 201)]
LINES = "".join(f"line {number}\n" for number in range(20))


class Arguments(unittest.TestCase):
    def test_pure_crates_are_core_the_agent_grading_and_saving(self):
        core = [f"core/{manifest.parent.name}/" for manifest in quick.ROOT.glob("core/*/Cargo.toml")]
        of_worker = ["worker/agent/", "worker/grading/", "worker/saving/"]
        self.assertCountEqual([crate.folder for crate in PURE], [*core, *of_worker])

    def test_crate_is_a_folder_or_a_package(self):
        for name in ("worker/grading", "worker/grading/", "./worker/grading", "muster-grading"):
            self.assertEqual(mutants.named_crate(name, CRATES).name, "muster-grading")

    def test_other_crate_is_refused_with_the_choices(self):
        for name, error in [("worker", "not a pure crate"), ("muster-api", "not a pure crate"), ("core", "unknown")]:
            with self.assertRaisesRegex(mutants.MutantsError, f"{error}.*\nhint: .*core/scheduler"):
                mutants.named_crate(name, CRATES)

    def test_count_is_a_positive_number(self):
        self.assertEqual(mutants.number("COUNT", "1", 1), 1)
        for text in ("0", "-1", "1.5", "all"):
            with self.assertRaisesRegex(mutants.MutantsError, "invalid COUNT"):
                mutants.number("COUNT", text, 1)


class Sample(unittest.TestCase):
    def test_sample_depends_on_the_seed_and_not_on_the_order(self):
        sample = mutants.sample_of(NAMES, 10, seed=1)
        self.assertEqual(len(sample), 10)
        self.assertEqual(mutants.sample_of(NAMES[::-1], 10, seed=1), sample[::-1])
        self.assertNotEqual(mutants.sample_of(NAMES, 10, seed=2), sample)

    def test_larger_sample_contains_the_smaller_one(self):
        self.assertLess(set(mutants.sample_of(NAMES, 10, seed=1)), set(mutants.sample_of(NAMES, 30, seed=1)))

    def test_count_above_the_number_of_mutants_selects_each_once(self):
        self.assertEqual(mutants.sample_of(NAMES * 2, 1000, seed=1), NAMES)

    def test_report_names_survivors_and_counts_all(self):
        outcomes = mutants.Outcomes(caught=["a", "b", "c"], survived=["d", "e"], hung=["f"], not_compiled=[])
        counts = "3 caught, 2 survived, 1 hung, 0 did not compile, in 61 s"
        self.assertEqual(mutants.report(outcomes, 61.2).split("\n"), ["hung: f", "survived: d", "survived: e", counts])


class Runner(unittest.TestCase):
    def test_slow_tests_are_skipped_with_both_runners(self):
        for uses_nextest in (True, False):
            options = mutants.runner_options(uses_nextest, skipped_tests=["slow"])
            self.assertEqual(options[-3:], [f"--cargo-test-arg={word}" for word in ("--", "--skip", "slow")])

    def test_short_cpu_limit_is_only_for_a_process_with_one_quick_test(self):
        for uses_nextest, skipped, seconds in [(True, ["slow"], 30), (True, [], 600), (False, ["slow"], 600)]:
            self.assertIn(f'"--cpu={seconds}"', " ".join(mutants.runner_options(uses_nextest, skipped)))


class Checkout(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.root = Path(folder.name)
        self.tree = self.root / "target/tree"
        self.git("init", "--initial-branch", "main")
        self.write(".gitignore", "/target\n")
        self.write("core/state/src/lib.rs", LINES)
        self.git("add", ".")
        self.git("commit", "--message", "Add files")

    def git(self, *arguments):
        settings = ["user.name=Test", "user.email=test@example.org", "commit.gpgsign=false"]
        quick.git(self.root, *quick.each_after("-c", settings), *arguments)

    def write(self, name, text="text\n"):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def added_lines(self):
        files = mutants.changed_sources(self.root, "HEAD", PURE)
        return re.findall(r"^\+(?:\+\+ )?(.*)", mutants.diff_since(self.root, "HEAD", files), re.MULTILINE)

    def test_only_sources_of_pure_crates_count_as_changed(self):
        others = ["worker/src/lib.rs", "worker/agent/tests/a.rs", "core/model/src/xid.toml", "core/state/Cargo.toml"]
        for name in ["worker/agent/src/new.rs", *others]:
            self.write(name)
        self.assertEqual(mutants.changed_sources(self.root, "HEAD", PURE), ["worker/agent/src/new.rs"])

    def test_unknown_base_is_an_error(self):
        with self.assertRaisesRegex(mutants.MutantsError, "`no-such-commit` is not a commit"):
            mutants.changed_sources(self.root, "no-such-commit", PURE)

    def test_diff_has_edits_and_untracked_files_with_any_settings_of_git(self):
        self.git("config", "diff.mnemonicPrefix", "true")
        self.git("config", "color.diff", "always")
        self.write("core/state/src/lib.rs", LINES + "edit\n")
        self.write("core/state/src/new.rs", "new\n")
        self.assertEqual(self.added_lines(), ["b/core/state/src/lib.rs", "edit", "b/core/state/src/new.rs", "new"])

    def test_moved_file_has_only_its_edits(self):
        self.git("mv", "core/state/src/lib.rs", "core/state/src/moved.rs")
        self.write("core/state/src/moved.rs", LINES + "edit\n")
        self.assertEqual(self.added_lines(), ["b/core/state/src/moved.rs", "edit"])

    def test_copy_undoes_an_interrupted_run_and_keeps_the_time_of_other_files(self):
        self.write("untracked.rs")
        mutants.copy_checkout(self.root, self.tree)
        (self.tree / "core/state/src/lib.rs").write_text(LINES.replace("line", "LINE"))
        (self.tree / "left-over").touch()
        for file in self.tree.rglob("*.rs"):
            os.utime(file, (1, 1))

        mutants.copy_checkout(self.root, self.tree)

        files = [file for file in self.tree.rglob("*") if file.is_file()]
        is_old = {file.name: file.stat().st_mtime == 1 for file in files}
        self.assertEqual(is_old, {".gitignore": False, "lib.rs": False, "untracked.rs": True})
        self.assertEqual((self.tree / "core/state/src/lib.rs").read_text(), LINES)
