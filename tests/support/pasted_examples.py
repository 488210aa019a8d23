"""Pastes the examples of a page into one shell that takes no comments, as a reader with zsh does."""

import re
from collections.abc import Mapping
from pathlib import Path

from support.prompt_shell import type_lines
from support.shown_output import Example, assert_printed, block_examples

LAB_WITHOUT_KEYS = "hsmctl lab reset --yes && hsmctl lab up --hsms 2 --seed-keys 0 || exit"
"""On this lab the many commands of the key tasks take half the time."""


def examples(text: str) -> list[list[Example]]:
    """The lines that a reader types, each with the output shown below it, block by block."""
    return [block_examples(block) for block in re.findall(r"```console\n(.*?)```", text, re.S)]


def paste(blocks: list[list[Example]], environment: Mapping[str, str], folder: Path, set_up: str = "") -> None:
    """Run the lines after `set_up`, and assert that each ends and prints as shown."""
    steps = [example for block in blocks for example in block]
    script = f"{{ {set_up or 'true'}\n}} </dev/null\n"
    for n, example in enumerate(steps):
        script += f"{{ {example.line}\n}} </dev/null >{n}.printed 2>&1; echo $? >{n}.code\n"
    if "HSMCTL_STATE_HOME=" in script:  # a reader's lab is in the state folder, and is not found from another
        script = f"unset HSMCTL_LAB_HOME\n{script}"
    ended = type_lines(script, environment, folder)
    assert ended.returncode == 0, ended.stderr
    for n, example in enumerate(steps):
        printed = (folder / f"{n}.printed").read_text()
        assert int((folder / f"{n}.code").read_text()) == example.exit_code, f"$ {example.line}\n{printed}"
        assert_printed(example, printed)
