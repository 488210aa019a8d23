"""A shell that takes no comments at its prompt, and refuses a pattern that matches no file, as zsh does by default."""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path


def type_lines(lines: str, environment: Mapping[str, str], folder: Path) -> subprocess.CompletedProcess[str]:
    """Type the lines into an interactive bash. They are its standard input, so no command may read that."""
    return subprocess.run(
        ["bash", "--norc", "--noediting", "+O", "interactive_comments", "-O", "failglob", "-i"],
        input=f"{lines}\n",
        env={**environment, "HISTFILE": "/dev/null", "PS1": "", "PS2": ""},
        cwd=folder,
        start_new_session=True,  # or it would take over the terminal of the tests
        capture_output=True,
        text=True,
        check=False,
    )


def words_at_prompt(line: str) -> list[str]:
    """Return the command line that hsmctl gets when this line is pasted."""
    ended = type_lines(f"hsmctl() {{ printf '%s\\0' hsmctl \"$@\"; }}\n{line}", os.environ, Path.cwd())
    assert ended.returncode == 0, f"{line}\n{ended.stderr}"
    return ended.stdout.split("\0")[:-1]
