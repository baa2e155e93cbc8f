"""Tests of scripts/quick.py: which files count as changed, and what runs for them."""

import re
import tempfile
import unittest
from pathlib import Path

import quick

CHECKOUT = quick.read_checkout(quick.ROOT)


def steps(*files):
    return {name: " ".join(command) for name, command in quick.plan_for(list(files), CHECKOUT).steps.items()}


def cluster_test_names():
    top = quick.ROOT / quick.CLUSTER_TESTS
    for file in top.rglob("*.rs"):
        modules = [part for part in file.relative_to(top).with_suffix("").parts if part not in ("mod", "main")]
        for name in re.findall(r"#\[(?:tokio::)?test\b.*?fn (\w+)", file.read_text(), re.DOTALL):
            yield "::".join([*modules, name])


class ChangedFiles(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.root = Path(folder.name)
        self.git("init", "--initial-branch", "main")
        self.commit("first", "kept")

    def git(self, *arguments):
        settings = ["user.name=Test", "user.email=test@example.org", "commit.gpgsign=false"]
        quick.git(self.root, *quick.each_after("-c", settings), *arguments)

    def commit(self, *names):
        for name in names:
            (self.root / name).write_text(name)
        self.git("add", *names)
        self.git("commit", "--message", "Add files")

    def changed(self):
        return quick.files_changed_since(self.root, quick.default_base(self.root))

    def test_edits_are_compared_with_the_last_commit(self):
        self.commit("second")
        (self.root / "first").write_text("edited")
        (self.root / "new file").touch()
        self.git("mv", "kept", "moved")
        self.assertEqual(self.changed(), ["first", "kept", "moved", "new file"])

    def test_clean_checkout_has_the_change_of_its_last_commit(self):
        self.assertEqual(self.changed(), [])
        self.commit("second")
        self.assertEqual(self.changed(), ["second"])

    def test_upstream_adds_own_commits_but_not_its_later_ones(self):
        self.git("branch", "--track", "topic", "main")
        self.commit("theirs")
        self.git("switch", "topic")
        self.commit("second")
        self.commit("third")
        self.assertEqual(self.changed(), ["second", "third"])

    def test_unknown_base_is_an_error(self):
        with self.assertRaisesRegex(quick.GitError, "no-such-commit"):
            quick.files_changed_since(self.root, "no-such-commit")


class Steps(unittest.TestCase):
    def test_library_gets_format_units_clippy_and_its_subject(self):
        found = steps("worker/checkpoints/src/lib.rs")
        self.assertEqual(list(found), ["rules", "typos", "format", "units", "clippy", "clusters"])
        self.assertEqual(found["units"], f"{quick.RUST_TESTS} --units -p muster -p muster-checkpoints --lib")
        self.assertEqual(found["clippy"], "clippy -p muster -p muster-checkpoints --all-targets")
        self.assertIn("--test cluster -- checkpoints:: --skip spot_notice_leaves_training", found["clusters"])

    def test_program_has_no_library_and_a_test_target(self):
        found = steps("cli/src/main.rs")
        self.assertEqual(found["units"], f"{quick.RUST_TESTS} --units -p muster --bin muster")
        self.assertRegex(found["crate-tests"], "-p muster --test usage .*-- --skip ")

    def test_manifest_of_the_workspace_gets_clippy_on_all_crates(self):
        self.assertEqual(steps("Cargo.toml")["clippy"], "clippy --workspace --all-targets")

    def test_cluster_test_gets_clippy(self):
        self.assertIn("--test cluster", steps("tests/tests/cluster/cost.rs")["clippy-tests"])

    def test_page_gets_its_examples_and_no_rust_test(self):
        found = steps("README.md", "docs/src/SUMMARY.md", "docs/src/deleted.md")
        self.assertEqual(list(found), ["rules", "typos", "links", "docs"])
        self.assertEqual(found["docs"], "scripts/suites/test-docs.sh README.md")

    def test_setup_of_a_page_runs_that_page(self):
        page = "getting-started/quick-start.md"
        self.assertEqual(quick.page_of(f"tests/docs/setup/{page}", quick.ROOT), f"docs/src/{page}")

    def test_python_gets_linters_and_tests(self):
        found = steps("python/muster/__init__.py", "scripts/quick.py")
        self.assertEqual(list(found), ["rules", "typos", "lint", "scripts", "models", "python"])

    def test_workflow_gets_actionlint(self):
        self.assertEqual(steps(".github/workflows/check.yml")["workflows"], "scripts/linter.sh actionlint")

    def test_suite_is_named_as_left_out(self):
        plan = quick.plan_for(["tests/ui/package.json"], CHECKOUT)
        self.assertIn("the suites of these files: make test-ui", plan.left_out)

    def test_file_belongs_to_the_innermost_crate(self):
        for file, name in [
            ("core/format/derive/src/lib.rs", "muster-format-derive"),
            ("core/format/tags.txt", "muster-format"),
            ("tests/src/lib.rs", "muster-tests"),
            ("tests/real/cluster.py", None),
            ("worker/README.md", None),
        ]:
            crate = quick.crate_of(file, CHECKOUT.crates)
            self.assertEqual(crate and crate.name, name, file)


class Subjects(unittest.TestCase):
    def test_longest_path_decides(self):
        checkout = quick.Checkout(quick.ROOT, [quick.Crate("new", "new/")], {"a/": ["a::"], "a/b/": ["b::"]}, [])
        found = [quick.subjects_of(file, checkout) for file in ("a/x", "a/b/x", "new/src/lib.rs", "other")]
        self.assertEqual(found, [["a::"], ["b::"], [quick.DEFAULT_SUBJECT], []])

    def test_cluster_file_runs_its_own_tests(self):
        for file, subject in ("jobs/gangs.rs", "jobs::gangs::"), ("jobs/mod.rs", "jobs::"):
            self.assertEqual(quick.subjects_of(quick.CLUSTER_TESTS + file, CHECKOUT), [subject])

    def test_list_names_only_paths_that_exist(self):
        self.assertEqual([path for path in CHECKOUT.subjects if not (quick.ROOT / path).exists()], [])

    def test_list_names_only_tests_and_targets_that_exist(self):
        names = "\n".join(cluster_test_names())
        targets = re.findall(r"^([a-z-]+):.*##", (quick.ROOT / "Makefile").read_text(), re.MULTILINE)
        words = {word for row in CHECKOUT.subjects.values() for word in row}
        filters = {word for word in words if "::" in word} | {quick.DEFAULT_SUBJECT, *quick.LONG_CLUSTER_TESTS}
        self.assertEqual([word for word in filters if word not in names], [])
        self.assertEqual([word for word in words - filters if word not in targets], [])
