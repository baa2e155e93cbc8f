#!/usr/bin/env python3
"""Records the interface that a built program reports: cli.txt, openapi.json and job.schema.json.

    tests/released/record.py target/release/muster tests/released/COMMIT/interface

Each row of cli.txt is a command line that the program accepts. The recorder appends `--help`, so that
the program executes nothing.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

# Example values by the name that `--help` shows.
VALUES = {
    "ADDR": "127.0.0.1:7070",
    "ADDR,…": "127.0.0.1:7070,127.0.0.1:7071",
    "ADDRESS": "10.0.0.4:7070",
    "AGE": "90d",
    "AMOUNT,…": "gpus=8",
    "ARTIFACT|JOB": "7",
    "BOOL": "false",
    "CEL": "worker.spot==false",
    "CHANGES": "fifo",
    "CMD": "true",
    "COLLECTION=TIME": "datasets/raw=1h",
    "DATE": "2026-12-01",
    "DOMAIN,…": "a.example",
    "DURATION": "30s",
    "EVENT,…": "budget",
    "FIRST-LAST": "1-5",
    "FROM-TO": "9000-9099",
    "GPU": "GPU-1",
    "GPUS": "2xH100",
    "HOST,…": "a.example",
    "ID": "7",
    "JOB": "7",
    "K=V": "key=value",
    "LEVEL": "info",
    "LIST": "systemd",
    "LOCAL:REMOTE": "8888:8888",
    "LOW-HIGH": "10-60",
    "MONTH": "2026-10",
    "MS": "5",
    "N": "1",
    "N,…": "1,64",
    "NAMES": "default",
    "NUMBER": "1",
    "ORDER": "fifo",
    "PERCENT": "95%",
    "PORT": "7071",
    "PRIORITY": "60",
    "RANGE": "0-9",
    "RATE": "10/s",
    "ROLE": "viewer",
    "S": "5",
    "SCOPE": "queue:a",
    "SECONDS": "60",
    "SIGNAL": "USR1",
    "SIZE": "1GiB",
    "SPEC": "8xH100-80GB",
    "STATE": "running",
    "SYSTEM": "slurm",
    "TIME": "1h",
    "URL": "http://127.0.0.1:5000",
    "URL,…": "https://a.example",
    "USD": "2.5",
    "USER,…": "ada,bob",
    "UUID": "GPU-1",
    "WHEN": "1h",
    "WORKER": "w1",
    "YYYY-MM": "2026-10",
}
# Example values by option, where the name of the value is not specific enough.
OPTIONS = {
    "--boot-share": "50",
    "--cpus": "2.5",
    "--email": "ada@example.org",
    "--isolation": "none",
    "--log-format": "json",
    "--notice-azure-freeze": "drain",
    "--notice-rebalance": "ignore",
    "--store-url": "s3://bucket/prefix",
    "--usd": "2.5",
}

HEADER = """\
# Command lines of `muster`, recorded by tests/released/record.py.
# kind: verb    a complete command line, or a verb that only has verbs below it
#       option  an option, with each of its values if there are few; one that may be repeated is there twice
#       value   a value of an argument
#
"""

OPTION = re.compile(r"^ {2,6}(?:(-\w)(?:, )?)?(--[\w-]+)?(?: \[?<([^>]+)>\]?)?(?:\.\.\.)?(?:$|\s{2,})")


class Program:
    """The program, in an empty directory and without a cluster."""

    def __init__(self, path: str, folder: str) -> None:
        self.path = path
        self.folder = folder
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("MUSTER_")}
        self.environment["MUSTER_CONFIG_DIR"] = folder

    def run(self, words: list[str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.path, *words], cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False
        )

    def accepts(self, words: list[str]) -> bool:
        return self.run([*words, "--help"]).returncode == 0

    def help(self, verb: list[str]) -> str:
        ran = self.run([*verb, "-h"])
        if ran.returncode != 0:
            sys.exit(f"error: muster {' '.join(verb)} -h: {ran.stderr}")
        return ran.stdout


def entries(text: str) -> list[str]:
    """The entries of all lists in a help text, each on one line."""
    found: list[str] = []
    for line in text.splitlines():
        if re.match(r"^ {2,6}[-<\[\w]", line):
            found.append(line)
        elif found and line.startswith("        "):
            found[-1] += "  " + line.strip()
    return found


def values(entry: str, name: str | None, option: str) -> list[str]:
    """Example values: all values of a short list, otherwise one."""
    listed = re.search(r"\[possible\s+values:\s+([^\]]+)\]", entry)
    if listed:
        return re.split(r",\s+", listed[1])
    return [OPTIONS.get(option) or VALUES.get(name or "") or (name or "name").lower()]


def options(program: Program, verb: list[str], text: str) -> list[tuple[str, str]]:
    rows: list[tuple[str, str]] = []
    for entry in entries(text):
        match = OPTION.match(entry)
        if not match or match[2] == "--help":
            continue
        for name in filter(None, (match[1], match[2])):
            given = [f"{name}={value}" for value in values(entry, match[3], match[2] or name)] if match[3] else [name]
            default = re.search(r"\[default:\s+([^\]]+)\]", entry)
            if default and not program.accepts([*verb, given[0]]):
                # The example is out of range.
                given = [f"{name}={default[1]}"]
            if "[<" in match[0]:
                # The value is optional.
                given.append(name)
            for word in given:
                if not program.accepts([*verb, word]):
                    sys.exit(f"error: muster {' '.join(verb)} {word}: {program.run([*verb, word, '--help']).stderr}")
                words = [word, word] if match[3] and program.accepts([*verb, word, word]) else [word]
                rows.append(("option", " ".join(["muster", *verb, *words])))
    return rows


def usage(text: str) -> list[str]:
    line = next(line for line in text.splitlines() if line.startswith("Usage:"))
    return re.findall(r"\[-- [^\]]+\]|<--(?:[^<>]|<[^>]+>)+>|\S+", line.removeprefix("Usage:"))


def complete(program: Program, verb: list[str], text: str) -> list[tuple[str, str]]:
    """The verb with everything that its usage line requires, and with each value of its arguments."""
    words, rows = usage(text)[1 + len(verb) :], []
    arguments = {m[1]: e for e in entries(text) if (m := re.match(r"^ +[<\[]([^>\]]+)[>\]]", e))}
    takes_value = {m[2]: m[3] for e in entries(text) if (m := OPTION.match(e))}
    line, skip = list(verb), False
    for at, word in enumerate(words):
        if skip or word.startswith("["):
            skip = False
        elif word == "--":
            line.append(word)
        elif word.startswith("--") and not takes_value.get(word):
            line.append(word)
        elif word.startswith("--"):
            name = words[at + 1].strip("<>.")
            line.append(f"{word}={values('', name, word)[0]}")
            skip = True
        elif word.startswith("<--"):
            name, _, value = word.strip("<>").split("|")[0].partition(" ")
            line.append(f"{name}={values('', value.strip('<>'), name)[0]}" if value else name)
        elif word.strip("<>.") == "COMMAND":
            return [("verb", " ".join(["muster", *verb, "help"]))]
        else:
            name = word.strip("<>.")
            known = values(arguments.get(name, ""), name, "")
            rows += [("value", " ".join(["muster", *line, value])) for value in known[1:]]
            line.append(known[0])
    own = line[: line.index("--")] if "--" in line else line
    if not program.accepts(own):
        sys.exit(f"error: muster {' '.join(own)}: {program.run([*own, '--help']).stderr}")
    return [("verb", " ".join(["muster", *line])), *rows]


def walk(program: Program, verb: list[str]) -> list[tuple[str, str]]:
    text = program.help(verb)
    rows = complete(program, verb, text) + options(program, verb, text)
    commands = re.search(r"^Commands:\n((?: .*\n)+)", text, re.MULTILINE)
    # The program's own help has examples before its usage, and then groups, some with several names in a line.
    listed = commands[1] if commands else "" if verb else text.split("\nUsage:")[1].split("\nOptions:")[0]
    lines = re.findall(r"^ {2}([a-z][\w-]*(?:, [\w-]+)*)", listed, re.MULTILINE)
    for name in (name for line in lines for name in line.split(", ")):
        if name != "help":
            rows += walk(program, [*verb, name])
    return rows


def main() -> None:
    path, folder = str(Path(sys.argv[1]).resolve()), Path(sys.argv[2])
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as empty:
        program = Program(path, empty)
        rows = sorted(walk(program, []), key=lambda row: row[1])
        text = HEADER + "# kind    command line\n" + "".join(f"{kind:<8}  {line}\n" for kind, line in rows)
        (folder / "cli.txt").write_text(text)
        for what, name in (("openapi", "openapi.json"), ("job", "job.schema.json")):
            (folder / name).write_text(program.run(["schema", what]).stdout)


if __name__ == "__main__":
    main()
