"""Finds the blocks of commands in Markdown, and compares their output with the documented one."""

import dataclasses
import re

OUTPUT_FENCE = "```text output\n"
# The lines up to the closing fence.
BODY = r"((?:(?!```).*\n)*)```$"
BLOCK = re.compile(rf"^```sh ?([\w-]*)\n{BODY}(?:\n+{OUTPUT_FENCE}{BODY})?", re.MULTILINE)
# In documented output, this line stands for any number of lines.
ELLIPSIS = "…"


@dataclasses.dataclass(frozen=True)
class Block:
    """A `sh` block."""

    # The word after `sh`, or an empty string.
    tag: str
    commands: str
    # The `text output` block that directly follows it.
    output: str | None


def blocks(text: str) -> list[Block]:
    """All `sh` blocks of a text."""
    return [Block(*match.groups()) for match in BLOCK.finditer(text)]


def normalize(output: str) -> list[str]:
    """The lines of an output, with 0 for each number or duration and one space between words."""
    output = re.sub(r"\d+( m?s\b)?", "0", output)
    return [" ".join(line.split()) for line in output.strip().splitlines()]


def output_matches(documented: str, printed: str) -> bool:
    """Whether all lines are equal and in the same order, except for numbers and spacing."""
    pattern = "".join(
        r"(?:.*\n)*" if line == ELLIPSIS else re.escape(line) + r"\n"
        for line in normalize(documented)
    )
    return bool(re.fullmatch(pattern, "".join(f"{line}\n" for line in normalize(printed))))
