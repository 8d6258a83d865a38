"""What documents show: commands, and answers that real ones must be like."""

import re
import subprocess
import textwrap
from typing import Any

from .waiting import PATIENCE

TIME = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{3})?Z"


def assert_like(got: Any, shown: Any, where: str = "answer") -> None:
    """Each field that is shown is there, with a value of the same type; there may be more."""
    if isinstance(shown, dict):
        assert isinstance(got, dict), where
        for name, value in shown.items():
            assert name in got, f"{where}.{name} is missing"
            assert_like(got[name], value, f"{where}.{name}")
    elif isinstance(shown, list):
        assert isinstance(got, list) and got, where
        for element in got:
            assert_like(element, shown[0], f"{where}[]")
    elif isinstance(shown, float):
        assert isinstance(got, (int, float)) and not isinstance(got, bool), where
    else:
        assert type(got) is type(shown), f"{where}: {got!r}"
    if isinstance(shown, str) and (time := re.fullmatch(TIME, shown)):
        found = re.fullmatch(TIME, got)
        assert found and bool(found[1]) == bool(time[1]), where


def translated(text: str, names: dict[str, str]) -> str:
    """With the hosts and ports of here in place of the document's."""
    for shown, here in names.items():
        text = text.replace(shown, here)
    return text


def run_shell(command: str, names: dict[str, str], **how: Any) -> subprocess.CompletedProcess:
    """Runs it with bash, as translated."""
    return subprocess.run(["bash", "-c", translated(command, names)], capture_output=True, text=True, timeout=30 * PATIENCE, **how)


def code_blocks(page: str) -> dict[str, list[str]]:
    """The fenced blocks of a Markdown page, by the heading above them. A block that is only indented is an error.

    Blocks marked `output` show what a command prints, and are left out.
    """
    blocks: dict[str, list[str]] = {}
    heading = ""
    for found in re.finditer(r"^ *```(?P<kind>\w*)\n(?P<block>(?s:.*?))^ *```$|^#+ (?P<heading>.*)|^(?: {4}|\t| *~~~).*", page, re.M):
        assert found.lastgroup, f"not in a fenced block: {found[0]}"
        if found["heading"]:
            heading = found["heading"]
        elif found["kind"] != "output":
            blocks.setdefault(heading, []).append(textwrap.dedent(found["block"]))
    return blocks
