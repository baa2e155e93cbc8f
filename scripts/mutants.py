#!/usr/bin/env python3
"""`make mutants`: plants a seeded sample of bugs in the pure crates, and prints those that no test catches.

cargo-mutants edits a copy of the checkout in target/mutants, so no interruption can leave a mutant in the checkout.
The copy and its build results stay for the next run. Only the tests of the mutated crate run, and those
of tests/slow-tests.txt only with --slow, because each survivor would wait for all of them.

Exits with 1 if a mutant survives, and with 2 if there is no result.
"""

from __future__ import annotations

import argparse
import fcntl
import filecmp
import hashlib
import json
import os
import random
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import quick
from quick import ROOT, Crate, GitError, git

WORK = ROOT / "target/mutants"
TREE = WORK / "tree"
RESULTS = WORK / "mutants.out"
NEXTEST_CONFIG = WORK / "nextest.toml"
PURE_FOLDER = re.compile(r"(core/[^/]+|worker/agent|worker/grading|worker/saving)/")
# It serves the tests of other crates, so it has no `#[cfg(test)]`.
TEST_SUPPORT = "core/state/src/test_state.rs"
DEFAULT_COUNT = 30
# A mutant with an endless loop fails its test at one of these limits, and so counts as caught. Unlike a timeout, a
# limit of CPU time also holds on a busy machine. The short one is for a process with one test of at most 4 s.
SHORT_CPU_SECONDS = 30
LONG_CPU_SECONDS = 600
MEMORY_BYTES = 4 << 30
# For a test that waits without computing, which is rare in a pure crate.
TIMEOUTS = ("--timeout-multiplier=5", "--minimum-test-timeout=900")
# Exit codes of cargo-mutants: all caught, some survived, some hung.
FINISHED = (0, 2, 3)
BASELINE_FAILED = 4


class MutantsError(Exception):
    def __init__(self, message: str, hint: str) -> None:
        super().__init__(f"error: {message}\nhint: {hint}")


@dataclass(frozen=True)
class Outcomes:
    caught: list[str]
    survived: list[str]
    hung: list[str]
    not_compiled: list[str]


def log(message: str) -> None:
    print(f"mutants: {message}", file=sys.stderr, flush=True)


def number(name: str, text: str, minimum: int) -> int:
    if not re.fullmatch(r"[0-9]+", text) or int(text) < minimum:
        raise MutantsError(f"invalid {name} `{text}`", f"use a whole number of at least {minimum}")
    return int(text)


def pure_crates(crates: list[Crate]) -> list[Crate]:
    return sorted((crate for crate in crates if PURE_FOLDER.fullmatch(crate.folder)), key=lambda crate: crate.folder)


def named_crate(name: str, crates: list[Crate]) -> Crate:
    """The pure crate with this folder or package name."""
    found = [crate for crate in crates if crate.name == name or Path(crate.folder) == Path(name)]
    if pure_crates(found):
        return found[0]
    folders = ", ".join(crate.folder.rstrip("/") for crate in pure_crates(crates))
    raise MutantsError(f"`{name}` is not a pure crate" if found else f"unknown CRATE `{name}`", f"use one of {folders}")


def changed_sources(root: Path, base: str, crates: list[Crate]) -> list[str]:
    """The changed Rust files of these crates, also deleted ones."""
    if not quick.is_commit(root, base):
        raise MutantsError(f"BASE `{base}` is not a commit", "name a branch or a commit, as in BASE=HEAD~1")
    sources = tuple(f"{crate.folder}src/" for crate in crates)
    return [file for file in quick.files_changed_since(root, base) if file.startswith(sources) and file.endswith(".rs")]


def diff_since(root: Path, base: str, files: list[str]) -> str:
    """The changed lines of these files. An untracked file is new, and a moved one has only its edits."""
    ancestor = git(root, "merge-base", "HEAD", base).strip()
    # The options override a user's settings of git.
    plain = ["--no-color", "--no-ext-diff", "--src-prefix=a/", "--dst-prefix=b/", "--find-renames"]
    diff = git(root, "diff", *plain, ancestor, "--", *files)
    for file in filter(None, git(root, "ls-files", "--others", "--exclude-standard", "-z", "--", *files).split("\0")):
        command = ["git", "diff", *plain, "--no-index", os.devnull, file]
        # It exits with 1 because the files differ.
        diff += subprocess.run(command, cwd=root, stdout=subprocess.PIPE, text=True, check=False).stdout
    return diff


def copy_checkout(root: Path, tree: Path) -> None:
    """Makes `tree` equal to the checkout. Only a file that differs gets a new time, so Cargo keeps its results."""
    listed = git(root, "ls-files", "--cached", "--others", "--exclude-standard", "-z").split("\0")
    names = {Path(name) for name in listed if (root / name).is_file()}
    for copy in list(tree.rglob("*")):
        if copy.is_file() and copy.relative_to(tree) not in names:
            copy.unlink()
    for name in names:
        copy = tree / name
        if copy.is_dir():
            shutil.rmtree(copy)
        if not copy.exists() or not filecmp.cmp(root / name, copy, shallow=False):
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(root / name, copy)


def sample_of(mutants: list[str], count: int, seed: int) -> list[str]:
    """The sample, in the order of the source. With the same seed, a larger sample contains the smaller one."""
    ranked = sorted(set(mutants), key=lambda name: hashlib.sha256(f"{seed} {name}".encode()).digest())
    chosen = set(ranked[:count])
    return [name for name in dict.fromkeys(mutants) if name in chosen]


def cargo_mutants(*arguments: str) -> list[str]:
    place = [f"--dir={TREE}", f"--output={WORK}", f"--exclude={TEST_SUPPORT}"]
    return [str(ROOT / "scripts/linter.sh"), "cargo-mutants", "mutants", "--level=error", *place, *arguments]


def list_mutants(selection: list[str]) -> list[str]:
    command = cargo_mutants("--list", "--colors=never", *selection)
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise MutantsError("cannot list the mutants", "correct the error above")
    return done.stdout.splitlines()


def has_nextest() -> bool:
    """Whether nextest is installed, and can stop all tests at the first failure. `cargo test` always runs all."""
    usage = subprocess.run(["cargo", "nextest", "run", "--help"], capture_output=True, text=True, check=False).stdout
    return "N:immediate" in usage


def runner_options(uses_nextest: bool, skipped_tests: list[str]) -> list[str]:
    """The options of cargo-mutants that select the tests, and limit their processes."""
    cpu_seconds = SHORT_CPU_SECONDS if uses_nextest and skipped_tests else LONG_CPU_SECONDS
    limits = ["prlimit", f"--cpu={cpu_seconds}", f"--data={MEMORY_BYTES}", "--core=0"]
    for_cargo = ["--tests", f"--config=target.'cfg(unix)'.runner={json.dumps(limits)}"]
    for_tests = ["--", *quick.each_after("--skip", skipped_tests)]
    if uses_nextest:
        for_tests = [f"--config-file={NEXTEST_CONFIG}", "--max-fail=1:immediate", *for_tests]
    return [
        f"--test-tool={'nextest' if uses_nextest else 'cargo'}",
        *(f"--cargo-arg={argument}" for argument in for_cargo),
        *(f"--cargo-test-arg={argument}" for argument in for_tests),
    ]


def test_environment() -> dict[str, str]:
    # With the first two, tests would write what they are to compare.
    removed = ("MUSTER_WRITE_GOLDEN", "UPDATE_DOCS", "MUSTER_SCALE", "NEXTEST_PROFILE", "CARGO_MUTANTS_JOBS")
    return {name: value for name, value in os.environ.items() if name not in removed} | {
        "CARGO_TARGET_DIR": str(WORK / "build"),
        "CARGO_INCREMENTAL": "1",
        "MUSTER_INCREMENTAL": "1",
        "RUST_BACKTRACE": "0",
        # The smallest failing case is of no interest, and a stored case would change the tests of later mutants.
        "PROPTEST_MAX_SHRINK_ITERS": "0",
        "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1",
    }


def test_mutants(selection: list[str], left_out: set[str], runs_slow_tests: bool) -> Outcomes:
    uses_nextest = has_nextest()
    if not uses_nextest:
        log("a current cargo-nextest would make this faster")
    slow_tests = [row[0] for row in quick.rows_of(ROOT / "tests/slow-tests.txt")]
    runner = runner_options(uses_nextest, skipped_tests=[] if runs_slow_tests else slow_tests)
    # The settings of the gate start the slow tests first, and would fail a test because the machine is busy.
    is_slow = " | ".join(f"test({name})" for name in slow_tests)
    NEXTEST_CONFIG.write_text(f"[[profile.default.overrides]]\nfilter = '{is_slow}'\npriority = -100\n")

    # `--iterate` leaves out exactly the names in this file. `--re` has no effect on mutants that delete a field.
    shutil.rmtree(RESULTS, ignore_errors=True)
    RESULTS.mkdir()
    (RESULTS / "caught.txt").write_text("".join(f"{name}\n" for name in left_out))
    options = ["--iterate", "--in-place", "--caught", "--unviable", *TIMEOUTS, *runner, *selection]
    with subprocess.Popen(cargo_mutants(*options), env=test_environment(), stdout=sys.stderr) as tool:
        try:
            status = tool.wait()
        except KeyboardInterrupt:
            # Only this signal makes it stop its compiler and its tests.
            tool.send_signal(signal.SIGINT)
            tool.wait()
            raise
    logs = RESULTS.relative_to(ROOT) / "log"
    if status == BASELINE_FAILED:
        raise MutantsError("the build or the tests fail without a mutant", f"see {logs}/baseline.log")
    if status not in FINISHED:
        raise MutantsError(f"cargo-mutants has exited with {status}", f"see its message above, and {logs}")
    return read_outcomes(RESULTS)


def read_outcomes(folder: Path) -> Outcomes:
    def names(file: str) -> list[str]:
        return (folder / f"{file}.txt").read_text().splitlines()

    return Outcomes(names("caught"), names("missed"), names("timeout"), names("unviable"))


def report(outcomes: Outcomes, seconds: float) -> str:
    lines = [f"hung: {name}" for name in outcomes.hung] + [f"survived: {name}" for name in outcomes.survived]
    lines.append(
        f"{len(outcomes.caught)} caught, {len(outcomes.survived)} survived, {len(outcomes.hung)} hung, "
        f"{len(outcomes.not_compiled)} did not compile, in {seconds:.0f} s"
    )
    return "\n".join(lines)


def repeat_command(args: argparse.Namespace, base: str | None, count: int, seed: int) -> str:
    values = {"CRATE": args.crate, "BASE": base, "MATCH": args.match, "COUNT": str(count), "SEED": str(seed)}
    values["SLOW"] = "1" if args.slow else None
    return " ".join(["make mutants", *(f"{name}={shlex.quote(value)}" for name, value in values.items() if value)])


def run(args: argparse.Namespace) -> int:
    started = time.monotonic()
    count = number("COUNT", args.count, 1) if args.count else DEFAULT_COUNT
    seed = number("SEED", args.seed, 0) if args.seed else random.randrange(1_000_000)

    # 1. The crates, and the changed files unless a whole crate is wanted.
    workspace = quick.read_crates(ROOT)
    crates = [named_crate(args.crate, workspace)] if args.crate else pure_crates(workspace)
    base = args.base or (None if args.crate else quick.default_base(ROOT))
    files = changed_sources(ROOT, base, crates) if base else []
    if base and not files:
        where = args.crate or "the pure crates"
        log(f"no source of {where} differs from {base}\nhint: make mutants BASE=COMMIT, or only CRATE=FOLDER")
        return 0

    # 2. The copy, which one run uses at a time.
    WORK.mkdir(parents=True, exist_ok=True)
    with (WORK / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise MutantsError("another `make mutants` runs in this checkout", "wait for its end") from None
        copy_checkout(ROOT, TREE)

        # 3. The sample.
        selection = []
        if base:
            crates = [crate for crate in crates if any(file.startswith(crate.folder) for file in files)]
            (WORK / "change.diff").write_text(diff_since(ROOT, base, files))
            selection.append(f"--in-diff={WORK / 'change.diff'}")
        selection += [f"--package={crate.name}" for crate in crates]
        mutants = list_mutants(selection)
        matching = [name for name in mutants if args.match in name]
        if mutants and not matching:
            raise MutantsError(f"no mutant has `{args.match}` in its name", "MATCH is a part of a printed line")
        if not mutants:
            log(f"the lines that differ from {base} have no mutants" if base else f"{args.crate} has no mutants")
            return 0
        sample = sample_of(matching, count, seed)
        repeat = repeat_command(args, base, count, seed)
        log(f"{len(sample)} of {len(matching)}: {repeat}")
        if args.dry_run:
            print("\n".join(sample))
            return 0

        # 4. The tests.
        outcomes = test_mutants(selection, set(mutants) - set(sample), args.slow)
    print(f"\n{report(outcomes, time.monotonic() - started)}\nrepeat: {repeat}")
    if outcomes.survived:
        print(f"hint: {RESULTS.relative_to(ROOT)}/diff has each mutant")
        print("hint: MATCH=FILE:LINE: tries those of one line again, and SLOW=1 adds the crate's slow tests")
    return 1 if outcomes.survived else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--base", help="mutate the lines that differ from this commit; default: as in `make quick`")
    parser.add_argument("--crate", help="folder or package; without --base, all its lines")
    parser.add_argument("--match", default="", help="only mutants with this text in their name")
    parser.add_argument("--count", help=f"size of the sample; default: {DEFAULT_COUNT}")
    parser.add_argument("--seed", help="default: a random one")
    parser.add_argument("--slow", action="store_true", help="also run the crate's tests of tests/slow-tests.txt")
    parser.add_argument("--dry-run", action="store_true", help="only print the sample")
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    try:
        return run(parser.parse_args())
    except MutantsError as error:
        print(error, file=sys.stderr)
    except GitError as error:
        print(f"error: cannot find the changed files: {error}\nhint: make mutants BASE=COMMIT", file=sys.stderr)
    except KeyboardInterrupt:
        log("interrupted; the checkout is unchanged")
        return 130
    return 2


if __name__ == "__main__":
    sys.exit(main())
