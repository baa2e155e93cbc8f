#!/usr/bin/env python3
"""Runs the examples of README.md, docs/src and tests/docs/pages, so that an outdated page fails.

  scripts/doc_examples.py [--muster BINARY] [--long] [PAGE…]     without pages, all of them

The program is a new debug build, unless --muster or MUSTER_BIN names one. tests/docs/pages has examples
that only serve as tests. Each page becomes one shell script, and a failure names its file and line. The
pages run in parallel, each with its own directory, loopback addresses and cluster:

- Shell examples run in the order of the page. Each command must exit with 0.
- `muster dev`, `muster coordinator` and `muster worker --name NAME` in the foreground run in the
  background, like in another terminal. A page that starts no cluster gets one with simulated GPUs.
- In `console` examples, the commands behind `$ ` must print the text below them. Numbers and
  spaces may differ, and `...` stands for any text.
- An example whose first line is `# NAME.yaml` or `// NAME.ts` becomes a file with this name. Job files
  must pass `muster validate`.
- A job file that no shell example names must succeed on a second cluster with simulated GPUs. There,
  tests/docs/stand_in.py replaces the programs in STAND_INS.
- In a CI file, the commands of `run:` and `script:` run with its `MUSTER_` variables. An expression
  `${{ a.b }}` becomes the variable `$a_b`.
- `127.0.0.1`, `10.0.0.N` and `muster.example` become loopback addresses that only this page uses.
- `/etc/muster`, `/srv/muster`, `/run/muster` and `/var/lib/muster` in shell examples become paths of
  the page.
- A page fails if it has a `muster` command or a job file in an example that does not run, or a
  script with a `muster` command that no example starts.

HTML comments in a page control this:

- `<!-- not run: REASON -->` directly above an example excludes it.
- `<!-- long: REASON -->` directly above an example runs it only with `--long` (`make test-docs`).
- `<!-- output varies: REASON -->` directly above an example runs it without comparing its output.
  Exit code 4 of `muster` (only warnings) counts as success there.
- `<!-- needs PROGRAM -->` skips the examples below it if the program is neither installed nor next
  to the binary, and `<!-- needs root -->` for other users.
- `<!-- test: NAME -->` in FOLDER/PAGE.md runs the section `## NAME` of tests/docs/setup/FOLDER/PAGE.md
  at this place. Its examples prepare what the page assumes, or check a result. `$REPOSITORY` is the
  directory of the source code.
"""

import argparse
import contextlib
import dataclasses
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from demo import processes_of

ROOT = Path(__file__).resolve().parent.parent
PAGES = ("README.md", "docs/src/**/*.md", "tests/docs/pages/*.md")
SETUP = ROOT / "tests/docs/setup"
LIMIT_SECONDS = 400  # for all pages together
LONG_LIMIT_SECONDS = 3600
PARALLEL = 8
SHELLS = ("bash", "sh")
PROGRAMS = ("python", "ts")  # they may contain a job file, but are none
DEFAULT_CLUSTER = "muster dev --data-dir ~/cluster --workers 3 --cpus 16 --memory 64GiB --gpus 8xH100-80GB"
# Programs of the reader, and tools whose reason is in docs/src/contributing/testing.md.
STAND_INS = ("train.py", "train.sh", "prepare.py", "report.py", "eval.py", "torchrun")

FENCE = re.compile(r"( *)```(\S*)\s*$")
NOT_RUN = re.compile(r"<!-- not run: \S.* -->")
LONG = re.compile(r"<!-- long: \S.* -->")
VARIES = re.compile(r"<!-- output varies: \S.* -->")
NEEDS = re.compile(r"<!-- needs (\S+) -->")
TEST = re.compile(r"<!-- test: (.+) -->")
FILE_NAME = re.compile(r"(?:#|//) ([\w-][\w.-]*\.\w+)$")
JOB_FILE = re.compile(r'^(tasks:|run:|\[tasks\b|#MUSTER )|"tasks":', re.MULTILINE)
COMMAND = re.compile(r"\bmuster [a-z-]|:7070/")
DAEMON = re.compile(r"\bmuster (dev|coordinator)\b")
ADDRESS = re.compile(r"\b(?:127|10)\.0\.0\.(?=[\d$])")
DIRECTORY = re.compile(r"(?:(?<=\s)|(?<==)|(?<=file://))(?=/(?:etc|srv|run|var/lib)/muster\b)")
# `muster` is a name and no program behind an option (`--tag muster`) and in rules of nft.
CALL = re.compile(r"(?P<name>(?:\s--?\w[\w-]*|\binet) +)?(?<![\w/.`-])muster +(?=[a-z-])")
CI_FILE = re.compile(r"^(steps|  script):$", re.MULTILINE)
CI_EXPRESSION = re.compile(r"\$\{\{ (\w+)\.(\w+) \}\}")
CI_VARIABLE = re.compile(r"\b(MUSTER_\w+): ([^\s{}]+)")
CI_COMMAND = re.compile(r" +- (?:run: (?!\|)|(?![\w-]+:))(.*)| {6}(.*)")

# Begins the script of each page. HOST is the page's address.
PREAMBLE = r"""
set -o pipefail
trap 'echo "$? $LINENO" >"$HOME/failure"; exit 1' ERR
export MUSTER_COORDINATOR_LISTEN=HOST:7070
muster() {
    if [[ "$BASHPID $*" =~ ^$$\ worker\ --.*--name\ ([^ ]+) ]]; then
        local name=${BASH_REMATCH[1]}
        command muster "$@" &
        until command muster workers | grep -w "$name" | grep -w ready; do
            kill -0 $! || return
            sleep 0.1
        done
        return 0
    fi
    if [ -n "$varies" ]; then
        command muster "$@" || [ $? = 4 ]
        return
    fi
    if [[ "$*" == *--check-config* || ! "$1" =~ ^(dev|coordinator)$ ]]; then
        command muster "$@"
        return
    fi
    local address=$MUSTER_COORDINATOR_LISTEN
    if [[ "$*" =~ --listen\ ([^ ]+) ]]; then
        address=${BASH_REMATCH[1]}
    elif [ "$1" = dev ]; then
        set -- "$@" --listen "$address"
    fi
    [ "$BASHPID" = "$$" ] || exec muster "$@"
    # A daemon in the foreground replaces the one that listens on its address.
    if [ "$address" = "$daemon_address" ]; then
        kill "$daemon"
        wait "$daemon" || true
    fi
    # A new file, so that the output of an earlier daemon does not count.
    rm -f "$HOME/daemon"
    touch "$HOME/daemon"
    command muster "$@" >"$HOME/daemon" 2>&1 &
    daemon=$! daemon_address=$address
    until grep -qE '^address: |another cluster, stays selected' "$HOME/daemon" ||
        command muster cluster status 2>/dev/null | grep -qE "$address +(leader|follower)"; do
        kill -0 "$daemon" || { cat "$HOME/daemon"; return 1; }
        sleep 0.1
    done
    # The workers of `muster dev` join shortly after the start.
    if [ "$1" = dev ] && [[ "$*" != *"--workers 0"* ]]; then
        for _ in {1..50}; do
            ! command muster workers 2>/dev/null | grep -q w1 || break
            sleep 0.1
        done
    fi
}
run_job() (
    cp "$2" ~/programs/job && cd ~/programs || exit
    unset MUSTER_ADDRESS MUSTER_TOKEN MUSTER_CONTEXT
    export MUSTER_CONFIG_DIR=~/jobs-context PATH=$PWD:$PATH
    if mkdir ~/jobs 2>/dev/null; then
        command muster dev --data-dir ~/jobs --listen HOST:7171 --workers 2 --cpus 32 --memory 256GiB \
            --gpus 8xH100-80GB --usd-per-hour 8 &
        until command muster workers 2>/dev/null | grep -q w2; do
            kill -0 $! || exit
            sleep 0.1
        done
    fi
    command muster submit --format "$1" job --wait
)
"""


@dataclasses.dataclass(frozen=True)
class Line:
    """A line of a page or of its setup. `place` is its file and number."""

    place: str
    text: str


def read_lines(path: Path) -> list[Line]:
    return [Line(f"{relative(path)}:{number}", text) for number, text in enumerate(path.read_text().splitlines(), 1)]


def with_setup(page: Path) -> list[Line]:
    """The lines of a page, with a section of its setup in place of each marker."""
    setup = SETUP / page.parent.name / page.name
    sections: dict[str, list[Line]] = {}
    section: list[Line] = []
    for line in read_lines(setup) if setup.exists() else []:
        if line.text.startswith("## "):
            section = sections.setdefault(line.text.removeprefix("## "), [])
        section.append(line)
    lines: list[Line] = []
    for line in read_lines(page):
        marker = TEST.fullmatch(line.text.strip())
        if marker and marker[1] not in sections:
            sys.exit(f"error: {line.place}: {relative(setup)} has no unused section `## {marker[1]}`")
        lines += sections.pop(marker[1]) if marker else [line]
    if sections:
        sys.exit(f"error: {relative(page)} has no marker for these sections of its setup: {', '.join(sections)}")
    return lines


@dataclasses.dataclass(frozen=True)
class Block:
    """A fenced example. `line` is the line of its opening fence, starting with 1."""

    line: int
    language: str
    text: str
    not_run: bool = False
    varies: bool = False
    long: bool = False

    @property
    def is_script(self) -> bool:
        return self.text.startswith("#!")

    @property
    def is_ci(self) -> bool:
        return self.language == "yaml" and bool(CI_FILE.search(self.text))

    @property
    def is_shell(self) -> bool:
        """Whether the page runs this example, instead of showing a file."""
        return self.language == "console" or self.is_ci or (self.language in SHELLS and not self.is_script)

    @property
    def is_job(self) -> bool:
        is_text = self.language == "text" or (self.language in PROGRAMS and not self.is_script)
        return not self.is_shell and not is_text and bool(JOB_FILE.search(self.text))

    @property
    def file(self) -> str | None:
        """The name in the first line, or in the second one below `#!`."""
        lines = self.text.split("\n", 2)
        name = FILE_NAME.match(lines[1 if self.is_script else 0])
        return name[1] if name and not self.is_shell else None

    @property
    def script(self) -> list[str]:
        """The commands, each on its line of the example."""
        lines = self.text.splitlines()
        if self.is_ci:
            return [ci_command(line) for line in lines]
        if self.language != "console":
            return lines
        commands, continued = [], False
        for line in lines:
            is_command = continued or line.startswith("$ ")
            commands.append(line.removeprefix("$ ") if is_command else "")
            continued = is_command and line.endswith("\\")
        return commands

    @property
    def runs(self) -> bool:
        return not self.not_run and (self.is_shell or self.is_job or bool(self.file))

    @property
    def has_command(self) -> bool:
        """Whether the example has a `muster` command, also behind `sudo` or in a CI file."""
        if self.language not in (*SHELLS, "console", "yaml", ""):
            return False
        lines = (f" {line}".partition(" #")[0] for line in self.script)
        return any(not call["name"] for line in lines for call in CALL.finditer(line))

    def shows(self, printed: str) -> bool:
        """Whether a `console` example has what its commands have printed."""
        shown = (line for line, command in zip(self.text.splitlines(), self.script, strict=True) if not command)
        text = re.escape(" ".join(" ".join(shown).split()))
        text = re.sub(r"\d+(\\\.\d+)*", r"[\\d.]+", text)
        # Each piece takes its first match. One expression for all would try each combination before it fails.
        pieces = rf"\A{text}\Z".replace(r"\.\.\.", "…").replace(r"\ ", r"\s+?").split("…")
        position = 0
        for piece in pieces:
            found = re.compile(piece).search(printed, position)
            if not found:
                return False
            position = found.end()
        return True


def ci_command(line: str) -> str:
    """The shell command for a line of a CI file; empty if the line has no command or variable."""
    line = CI_EXPRESSION.sub(r"$\1_\2", line)
    if command := CI_COMMAND.fullmatch(line):
        return command[1] or command[2] or ""
    return "; ".join(f"export {name}={value}" for name, value in CI_VARIABLE.findall(line))


def blocks(page: str) -> Iterator[Block]:
    lines = page.splitlines()
    start: tuple[int, re.Match[str], str] | None = None
    above = ""
    for number, line in enumerate(lines, 1):
        fence = FENCE.match(line)
        if start is None:
            if fence:
                start = (number, fence, above)
            above = line if line.strip() else above
        elif fence and not fence[2]:
            first, opening, comment = start
            text = "".join(row.removeprefix(opening[1]) + "\n" for row in lines[first : number - 1])
            yield Block(first, opening[2], text, *(bool(mark.search(comment)) for mark in (NOT_RUN, VARIES, LONG)))
            start, above = None, ""


def page_script(examples: list[Block]) -> str:
    """The script of a page: each command has the line number that it has in the page with its setup."""
    script = ["" for _ in range(max((b.line + b.text.count("\n") for b in examples), default=0) + 1)]
    script[0] = 'source "$HOME/preamble"; '
    uses = [block for block in examples if block.is_shell and COMMAND.search(block.text)]
    if uses and not DAEMON.search(uses[0].text):
        script[0] += DEFAULT_CLUSTER + "; "
    commands = "".join(block.text for block in examples if block.is_shell)
    for block in examples:
        script[block.line - 1] += f'exec >"$HOME/output-{block.line}" 2>&1; varies={"1" * block.varies}; '
        if block.is_shell:
            lines = [DIRECTORY.sub("$HOME", line) for line in block.script]
            script[block.line : block.line + len(lines)] = lines
        elif block.file:
            script[block.line - 1] += f'cp "$HOME/example-{block.line}" {block.file}; '
        if block.is_job:
            name = block.file or f'"$HOME/example-{block.line}"'
            kind = "script" if block.is_script else block.language
            script[block.line - 1] += f"muster validate --format {kind} {name}"
            if not block.file or block.file not in commands:
                script[block.line - 1] += f"; run_job {kind} {name}"
    return "\n".join(script) + "\n"


@dataclasses.dataclass(frozen=True)
class Failure:
    """An example that did not do what the page shows."""

    line: int
    command: str
    expected: str
    actual: str

    def __str__(self) -> str:
        return f"{self.command}\n  expected: {self.expected}\n  actual: {self.actual}"


def untested(examples: list[Block]) -> Failure | None:
    """The first example with a `muster` command or a job file that the page does not run."""
    commands = "".join(block.text for block in examples if block.is_shell and block.runs)
    for block in examples:
        is_started = not block.is_script or block.is_job or (block.file is not None and block.file in commands)
        if (block.has_command or block.is_job) and not (block.runs and is_started):
            expected = "every `muster` command and job file runs"
            hint = "prepare what it needs in tests/docs/setup, or move the other commands to their own example"
            return Failure(block.line, block.text.split("\n")[0], expected, f"it does not run\n  hint: {hint}")
    return None


class Page:
    """A page with its directory and its addresses."""

    def __init__(self, path: Path, home: Path, host: str, muster: Path, long: bool):
        self.path = path
        self.home = home
        self.lines = with_setup(path)
        text = "".join(line.text + "\n" for line in self.lines)
        self.programs = f"{os.environ['PATH']}:{muster.parent}:/usr/sbin"
        text = ADDRESS.sub(host.removesuffix("1"), text).replace("muster.example", host)
        self.host = host
        self.untested = untested(list(blocks(text)))
        missing = next((need for need in NEEDS.finditer(text) if not self.has(need[1])), None)
        self.missing = missing[1] if missing else None
        examples = [block for block in blocks(text[: missing.start()] if missing else text) if block.runs]
        self.examples = [block for block in examples if long or not block.long]
        self.left_out = len(examples) - len(self.examples)

    def has(self, need: str) -> bool:
        return os.geteuid() == 0 if need == "root" else bool(shutil.which(need, path=self.programs))

    def run(self, muster: Path, until: float) -> Failure | None:
        """Runs the examples, and ends all processes that they started."""
        directory = self.home / "work"
        directory.mkdir(parents=True)
        if self.untested:
            return self.untested
        if any(re.search(r"\b(examples|scripts)/", block.text) for block in self.examples if block.is_shell):
            for entry in ROOT.iterdir():
                if not entry.name.startswith(".") and entry.name != "target":
                    (directory / entry.name).symlink_to(entry)
        (self.home / "bin").mkdir()
        (self.home / "bin/muster").symlink_to(muster)
        (self.home / "tmp").mkdir()
        (self.home / "programs").mkdir()
        for program in STAND_INS:
            shutil.copy(ROOT / "tests/docs/stand_in.py", self.home / "programs" / program)
        (self.home / "preamble").write_text(PREAMBLE.replace("HOST", self.host))
        (self.home / "script").write_text(page_script(self.examples))
        for block in self.examples:
            (self.home / f"example-{block.line}").write_text(block.text)
        try:
            with (self.home / "output-0").open("w") as output:
                process = subprocess.Popen(
                    ["bash", self.home / "script"],
                    cwd=directory,
                    env=self.environment(),
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    start_new_session=True,
                )
            code = process.wait(max(0.0, until - time.monotonic()))
        except subprocess.TimeoutExpired:
            return self.stopped("the commands end in time", "the time limit was reached")
        finally:
            stop(self.home)
        return self.failure(code)

    def environment(self) -> dict[str, str]:
        """Only what the examples need, so that no setting or account of the user has an effect."""
        path = [str(self.home / "bin"), str(Path(sys.executable).parent), self.programs]
        cache = os.environ.get("MUSTER_CACHE", str(Path.home() / ".cache/muster"))
        return {
            "PATH": ":".join(path),
            "HOME": str(self.home),
            "TMPDIR": str(self.home / "tmp"),
            "LANG": "C.UTF-8",
            "MUSTER_CACHE": cache,
            "REPOSITORY": str(ROOT),
            # Workers must not ask the metadata service of the machine that runs this script.
            "MUSTER_NOTICE_SOURCES": "",
            "AWS_EC2_METADATA_DISABLED": "true",
            # The tasks of the examples use this Python and this home directory, which may be private.
            "MUSTER_WORKER_ISOLATION": "none",
            # Where pyenv finds Python; without the variable it looks in the home directory.
            **{name: os.environ[name] for name in ("PYENV_ROOT",) if name in os.environ},
        }

    def failure(self, code: int) -> Failure | None:
        report = self.home / "failure"
        if report.exists():
            status, line = map(int, report.read_text().split())
            return Failure(line, self.command(line), "exit code 0", f"exit code {status}{self.printed(line)}")
        if code != 0:
            return self.stopped("exit code 0", f"exit code {code}")
        for block in self.examples:
            compared = block.language == "console" and not block.varies
            if compared and not block.shows(self.printed(block.line, whole=True).strip()):
                return Failure(block.line, block.text.split("\n")[0], block.text, self.printed(block.line))
        return None

    def command(self, line: int) -> str:
        """The command in this line. A job file is validated and run in the line of its opening fence."""
        block = next((b for b in reversed(self.examples) if b.line <= line), None)
        if block is None:
            return DEFAULT_CLUSTER
        return block.script[line - block.line - 1] if line > block.line else f"job file {block.file or ''}"

    def stopped(self, expected: str, actual: str) -> Failure:
        """The failure of the last example that has started."""
        started = [b for b in self.examples if (self.home / f"output-{b.line}").exists()]
        block = started[-1] if started else Block(0, "", "start of the cluster\n")
        return Failure(block.line, block.text.split("\n")[0], expected, actual + self.printed(block.line))

    def printed(self, line: int, whole: bool = False) -> str:
        """The output of the example with this line: all of it, or its end for a report."""
        first = max((block.line for block in self.examples if block.line <= line), default=0)
        file = self.home / f"output-{first}"
        text = file.read_text(errors="replace").splitlines() if file.exists() else []
        return "".join(f"\n    {row}" for row in (text if whole else text[-30:]))


def stop(directory: Path) -> None:
    """Ends all processes that have this directory in their environment or command line."""
    until = time.monotonic() + 5
    while (found := list(processes_of(directory))) and time.monotonic() < until:
        for process in found:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(process, signal.SIGKILL)
        time.sleep(0.02)


def run_pages(muster: Path, paths: list[Path], long: bool = False) -> int:
    """Runs the pages, prints the failures, and returns their number."""
    started = time.monotonic()
    network = random.randint(1, 250)
    # The path is short because it contains the workers' sockets, whose paths are limited to 108 bytes.
    with tempfile.TemporaryDirectory(prefix="mu", ignore_cleanup_errors=True) as name:
        home = Path(name).resolve()
        # No name may begin with another, because `stop` finds the processes of a page by its directory.
        pages = [Page(path, home / f"{n:03}", f"127.{network}.{n}.1", muster, long) for n, path in enumerate(paths, 1)]
        for page in pages:
            if page.missing:
                print(f"{relative(page.path)}: examples are skipped, they need {page.missing}")
        left_out = sum(page.left_out for page in pages)
        pages = [page for page in pages if page.examples or page.untested]
        # The longest pages start first.
        pages.sort(key=lambda page: -sum(len(block.script) for block in page.examples if block.is_shell))
        until = started + (LONG_LIMIT_SECONDS if long else LIMIT_SECONDS)

        def run(page: Page) -> Failure | None:
            failure = page.run(muster, until)
            # Each cluster reserves 256 MiB, so all of them together would fill a small disk.
            shutil.rmtree(page.home, ignore_errors=True)
            return failure

        pool = ThreadPoolExecutor(PARALLEL)
        try:
            results = list(pool.map(run, pages))
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
            stop(home)
            pool.shutdown()
    failures = [(page, failure) for page, failure in zip(pages, results, strict=True) if failure]
    for page, failure in failures:
        print(f"{page.lines[max(failure.line, 1) - 1].place}: {failure}")
    count = sum(len(page.examples) for page in pages)
    seconds = time.monotonic() - started
    print(
        f"doc examples: {count} on {len(pages)} pages, {left_out} more in `make test-docs`, "
        f"{len(failures)} pages failed, {seconds:.0f} s"
    )
    return len(failures)


def relative(path: Path) -> Path:
    return path.relative_to(ROOT) if path.is_relative_to(ROOT) else path


def build() -> Path:
    """Builds this checkout, so that the examples never test an outdated program."""
    built = subprocess.run([ROOT / "scripts/build.sh", "debug"], stdout=subprocess.PIPE, text=True, check=False)
    if built.returncode != 0:
        sys.exit(built.returncode)
    return Path(built.stdout.strip())


def main() -> int:
    parser = argparse.ArgumentParser(description="Runs the examples of the documentation.")
    default = os.environ.get("MUSTER_BIN") or None
    parser.add_argument("--muster", type=Path, default=default, help="default: MUSTER_BIN, else a new build")
    parser.add_argument("--long", action="store_true", help="also run the examples that are marked as long")
    parser.add_argument("pages", type=Path, nargs="*", help="default: README.md, docs/src and tests/docs/pages")
    options = parser.parse_args()
    muster = options.muster or build()
    if not os.access(muster, os.X_OK):
        print(f"error: {muster} is not a program\nhint: leave out --muster and MUSTER_BIN", file=sys.stderr)
        return 1
    paths = options.pages or [path for pattern in PAGES for path in sorted(ROOT.glob(pattern))]
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))
    return 1 if run_pages(muster.resolve(), [path.resolve() for path in paths], options.long) else 0


if __name__ == "__main__":
    sys.exit(main())
