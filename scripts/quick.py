#!/usr/bin/env python3
"""Chooses the checks and tests of `make quick` from the files that have changed.

It prints them as commands for scripts/suites/quick.sh, and runs none of them.
"""

from __future__ import annotations

import argparse
import json
import shlex
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RUST_TESTS = "scripts/suites/test-rust.sh"
CLUSTER_TESTS = "tests/tests/cluster/"
DEFAULT_SUBJECT = "jobs::first_steps::"
# Each of them trains a model twice, which takes minutes.
LONG_CLUSTER_TESTS = ("spot_notice_leaves_training", "container_with_digits")
WORKSPACE_FILES = ("Cargo.toml", "Cargo.lock", "clippy.toml", "rustfmt.toml", ".cargo/config.toml")
# The folders of these crates also hold suites and benchmarks in other languages.
SHARED_FOLDERS = ("bench/", "tests/")
# Cargo enables the features that the selected packages need, so `-p CRATE` alone would compile outside packages
# again. `--workspace` would link the unit tests of every crate above the changed one. The program needs all features
# and has no library, so selecting it too gives the results of `--workspace`, and `--lib` builds nothing of it.
PROGRAM = "muster"


class GitError(Exception):
    pass


@dataclass(frozen=True)
class Crate:
    name: str
    folder: str  # with a final slash
    has_library: bool = True
    tested_programs: tuple[str, ...] = ()
    test_targets: tuple[str, ...] = ()  # those that `cargo test` runs


@dataclass(frozen=True)
class Checkout:
    root: Path
    crates: list[Crate]
    subjects: dict[str, list[str]]  # tests/subjects.txt
    slow_tests: list[str]  # tests/slow-tests.txt


@dataclass
class Plan:
    steps: dict[str, list[str]] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)


def git(root: Path, *arguments: str) -> str:
    done = subprocess.run(["git", "-C", str(root), *arguments], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise GitError(done.stderr.strip() or f"git {' '.join(arguments)} has failed")
    return done.stdout


def is_commit(root: Path, name: str) -> bool:
    try:
        git(root, "rev-parse", "--verify", f"{name}^{{commit}}")
    except GitError:
        return False
    return True


def files_changed_since(root: Path, base: str) -> list[str]:
    """Committed, staged, unstaged and untracked files. A moved file counts at both places."""
    # What only the other branch has changed is not part of this change.
    ancestor = git(root, "merge-base", "HEAD", base).strip()
    tracked = git(root, "diff", "--name-only", "--no-renames", "-z", ancestor, "--")
    untracked = git(root, "ls-files", "--others", "--exclude-standard", "-z")
    return sorted(set((tracked + untracked).split("\0")) - {""})


def default_base(root: Path) -> str:
    if is_commit(root, "@{upstream}"):
        return git(root, "rev-parse", "--abbrev-ref", "@{upstream}").strip()
    # Without edits, the last commit is the change.
    if not files_changed_since(root, "HEAD") and is_commit(root, "HEAD~1"):
        return "HEAD~1"
    return "HEAD"


def rows_of(file: Path) -> list[list[str]]:
    return [line.split() for line in file.read_text().splitlines() if line.strip() and not line.startswith("#")]


def read_crates(root: Path) -> list[Crate]:
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    crates = []
    for package in json.loads(subprocess.check_output(command, cwd=root))["packages"]:
        tested = [(target["kind"][0], target["name"]) for target in package["targets"] if target["test"]]
        crate = Crate(
            name=package["name"],
            folder=f"{Path(package['manifest_path']).parent.relative_to(root)}/",
            has_library=any(kind not in ("bin", "test") for kind, _ in tested),
            tested_programs=tuple(name for kind, name in tested if kind == "bin"),
            test_targets=tuple(name for kind, name in tested if kind == "test"),
        )
        crates.append(crate)
    return crates


def read_checkout(root: Path) -> Checkout:
    subjects = {row[0]: row[1:] for row in rows_of(root / "tests/subjects.txt")}
    slow_tests = [row[0] for row in rows_of(root / "tests/slow-tests.txt")]
    return Checkout(root, read_crates(root), subjects, slow_tests)


def crate_of(file: str, crates: list[Crate]) -> Crate | None:
    """The crate whose code or test data the file is."""
    around = [crate for crate in crates if file.startswith(crate.folder)]
    if not around or file.endswith("/README.md"):
        return None
    crate = max(around, key=lambda crate: len(crate.folder))
    is_of_cargo = file.removeprefix(crate.folder).startswith(("src/", "tests/", "Cargo.toml"))
    return crate if is_of_cargo or crate.folder not in SHARED_FOLDERS else None


def subjects_of(file: str, checkout: Checkout) -> list[str]:
    """The words of tests/subjects.txt for a file: parts of the names of cluster tests, and targets of `make`."""
    if file.endswith("/README.md"):
        return []
    if file.startswith(CLUSTER_TESTS) and file.endswith(".rs") and (checkout.root / file).exists():
        return subjects_of_cluster_file(file, checkout.root)
    paths = [path for path in checkout.subjects if file.startswith(path)]
    if paths:
        return checkout.subjects[max(paths, key=len)]
    return [DEFAULT_SUBJECT] if file in WORKSPACE_FILES or crate_of(file, checkout.crates) else []


def subjects_of_cluster_file(file: str, root: Path) -> list[str]:
    """The file's own tests. A file without tests serves those of its folder."""
    modules = file.removeprefix(CLUSTER_TESTS).removesuffix(".rs").split("/")
    text = (root / file).read_text()
    if modules[-1] in ("mod", "main") or not ("#[test]" in text or "#[tokio::test" in text):
        modules.pop()
    return ["::".join(modules) + "::" if modules else DEFAULT_SUBJECT]


def page_of(file: str, root: Path) -> str | None:
    """The page whose examples the file holds or prepares."""
    if file.startswith("tests/docs/setup/"):
        file = "docs/src/" + file.removeprefix("tests/docs/setup/")
    is_page = file == "README.md" or (file.startswith(("docs/src/", "tests/docs/pages/")) and file.endswith(".md"))
    return file if is_page and (root / file).is_file() and "```" in (root / file).read_text() else None


def is_script(file: str) -> bool:
    """A file without a suffix may be one; scripts/lint-scripts.sh reads its first line."""
    return Path(file).suffix in (".py", ".sh", "")


def each_after(option: str, values: list[str] | tuple[str, ...]) -> list[str]:
    return [word for value in values for word in (option, value)]


def packages_of(crates: list[Crate]) -> list[str]:
    return each_after("-p", sorted({PROGRAM, *(crate.name for crate in crates)}))


def add_text_checks(plan: Plan, files: list[str], root: Path) -> None:
    existing = [file for file in files if (root / file).is_file()]
    plan.steps["rules"] = ["scripts/repository_rules.sh"]
    if existing:
        plan.steps["typos"] = ["scripts/linter.sh", "typos", "--format", "brief", "--force-exclude", "--", *existing]
    # A link also breaks if its target is deleted.
    if existing != files or any(file.endswith(".md") for file in files):
        plan.steps["links"] = ["scripts/doc_links.py"]
    if scripts := [file for file in existing if is_script(file)]:
        plan.steps["lint"] = ["scripts/lint-scripts.sh", *scripts]
    if any(file.startswith(".github/") for file in files):
        plan.steps["workflows"] = ["scripts/linter.sh", "actionlint"]
    if any(file.endswith(".rs") or file in WORKSPACE_FILES for file in files):
        plan.steps["format"] = ["cargo", "fmt", "--all", "--check"]


def add_crate_tests(plan: Plan, crates: list[Crate], slow_tests: list[str]) -> None:
    units = ["--lib"] if any(crate.has_library for crate in crates) else []
    units += each_after("--bin", [name for crate in crates for name in crate.tested_programs])
    if units:
        plan.steps["units"] = [RUST_TESTS, "--units", *packages_of(crates), *units]
    if targets := [name for crate in crates for name in crate.test_targets]:
        selection = [*packages_of(crates), *each_after("--test", targets)]
        plan.steps["crate-tests"] = [RUST_TESTS, "--units", *selection, "--", *each_after("--skip", slow_tests)]
        plan.left_out.append(f"tests/slow-tests.txt in the test targets {', '.join(targets)}: make test-system")


def add_clippy(plan: Plan, files: list[str], crates: list[Crate]) -> None:
    if any(file in WORKSPACE_FILES for file in files):
        plan.steps["clippy"] = ["clippy", "--workspace", "--all-targets"]
    elif crates:
        plan.steps["clippy"] = ["clippy", *packages_of(crates), "--all-targets"]
        plan.left_out.append("clippy on the tests of other crates, and on crates that the program lacks: make check")
    # `--all-targets` leaves out the targets that `cargo test` leaves out.
    if any(file.startswith(("tests/tests/", "tests/src/")) for file in files):
        plan.steps["clippy-tests"] = ["clippy", "--workspace", "--test", "cluster", "--test", "chaos"]


def add_python_tests(plan: Plan, files: list[str]) -> None:
    discover = ["python3", "-m", "unittest", "discover", "--start-directory"]
    # The tests of scripts also cover these folders, and compare the list of subjects with the cluster tests.
    covered = ("scripts/", "packaging/", "bench/", "tests/subjects.txt", "tests/allowed-skips.txt", CLUSTER_TESTS)
    if any(file.startswith(covered) for file in files):
        plan.steps["scripts"] = [*discover, "scripts"]
    if any(file.startswith(("python/", "coordinator/openapi.json")) for file in files):
        plan.steps["models"] = ["scripts/python_models.py", "--check"]
        plan.steps["python"] = [*discover, "python/tests", "--top-level-directory", "python"]


def add_subjects(plan: Plan, files: list[str], checkout: Checkout) -> None:
    words = sorted({word for file in files for word in subjects_of(file, checkout)})
    if filters := [word for word in words if "::" in word]:
        selection = ["--workspace", "--test", "cluster", "--", *filters, *each_after("--skip", LONG_CLUSTER_TESTS)]
        plan.steps["clusters"] = [RUST_TESTS, "--selected", *selection]
        plan.left_out.append("cluster tests of other subjects, and two long trainings: make test-system")
    else:
        plan.left_out.append("all cluster tests: make test test-system")
    if targets := [word for word in words if "::" not in word]:
        plan.left_out.append(f"the suites of these files: make {' '.join(targets)}")


def plan_for(files: list[str], checkout: Checkout) -> Plan:
    """The steps in the order in which they run: those that find a mistake soonest come first."""
    owners = {crate_of(file, checkout.crates) for file in files}
    crates = [crate for crate in checkout.crates if crate in owners]
    plan = Plan()
    add_text_checks(plan, files, checkout.root)
    add_crate_tests(plan, crates, checkout.slow_tests)
    add_clippy(plan, files, crates)
    add_python_tests(plan, files)
    add_subjects(plan, files, checkout)
    if pages := sorted({page for file in files if (page := page_of(file, checkout.root))}):
        plan.steps["docs"] = ["scripts/suites/test-docs.sh", *pages]
    plan.left_out += [
        f"the tests of {len(checkout.crates) - len(crates)} unchanged crates, also those that use this code: make test",
        "long examples, and those of unchanged pages: make test-docs",
        "rustdoc, dependencies, and the linters on unchanged files: make check",
    ]
    return plan


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--base", help="default: the upstream branch, else the last commit, else its parent")
    base = parser.parse_args().base
    try:
        base = base or default_base(ROOT)
        files = files_changed_since(ROOT, base)
    except GitError as error:
        print(f"error: cannot find the changed files: {error}\nhint: make quick BASE=COMMIT", file=sys.stderr)
        return 2
    if not files:
        print(f"quick: nothing differs from {base}\nhint: make quick BASE=HEAD~1", file=sys.stderr)
        return 0
    print(f"quick: files that differ from {base}: {len(files)}", file=sys.stderr)
    plan = plan_for(files, read_checkout(ROOT))
    for name, command in plan.steps.items():
        print(shlex.join(["run", name, *command]))
    for text in plan.left_out:
        print(shlex.join(["leave_out", text]))
    return 0


if __name__ == "__main__":
    sys.exit(main())
