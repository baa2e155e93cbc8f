#!/usr/bin/env python3
"""Prints the places where a Rust test returns early and gives no reason. The arguments are files.

It relies on the layout of rustfmt, and looks only at the statements of the test and of its `for` loops, because a
`return` further inside may belong to a closure. `let Some(…) = helper() else { return }` passes: such a helper
prints its reason.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path

# The attributes, the indentation, the name and the body of a function.
FUNCTION = re.compile(r"^((?: *#\[.*\n)*)( *)(?:pub\S* )?(?:async )?fn (\w+)(.*[^;}]\n(?:.*\n)*?)\2\}$", re.MULTILINE)
# A statement of the body, with the indentation of the body removed.
STATEMENT = re.compile(r"^\S.*\n(?:(?:[ }{)\]]|else\b).*\n)*", re.MULTILINE)
EARLY_RETURN = re.compile(r"else \{ return( Ok\(\(\)\))? \};$|^ {4}return( Ok\(\(\)\))?;$", re.MULTILINE)
CALLS_HELPER = re.compile(r"let \(?Some\(")


def is_silent(statement: str, skipping_functions: list[str]) -> bool:
    own_lines = re.sub(r"^ {5}.*\n|^ {4}let .*\n", "", statement, flags=re.MULTILINE)
    if not EARLY_RETURN.search(own_lines) or not statement.startswith(("if ", "let ")):
        return False
    is_closure = re.match(r"let [^=]*= (move |async )?(\||async)", statement)
    has_reason = any(re.search(rf"(?<![\w.]){name}\(", statement) for name in skipping_functions)
    return not (is_closure or has_reason or CALLS_HELPER.match(statement))


def silent_statements(block: str, first_line: int, skipping_functions: list[str]) -> Iterator[int]:
    """The block's statements have the indentation of one level."""
    block = re.sub(r"^ {4}", "", block, flags=re.MULTILINE)
    for statement in STATEMENT.finditer(block):
        line = first_line + block.count("\n", 0, statement.start())
        if statement[0].startswith("for "):
            yield from silent_statements(statement[0].partition("\n")[2], line + 1, skipping_functions)
        elif is_silent(statement[0], skipping_functions):
            yield line


def silent_returns(source: str) -> list[int]:
    """The first line of each such statement."""
    if "return" not in source:
        return []
    functions = list(FUNCTION.finditer(source))
    skipping_functions = ["skip", *(function[3] for function in functions if "skip(" in function[4])]
    lines: list[int] = []
    for function in functions:
        if re.search(r"#\[(tokio::)?test\b", function[1]) and "#[ignore" not in function[1]:
            body = re.sub(f"^{function[2]}", "", function[4], flags=re.MULTILINE)
            lines += silent_statements(body, source.count("\n", 0, function.start(4)) + 1, skipping_functions)
    return lines


if __name__ == "__main__":
    for file in map(Path, sys.argv[1:]):
        for line in silent_returns(file.read_text()) if file.exists() else []:
            print(f"{file}:{line}")
