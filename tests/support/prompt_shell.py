"""A shell that takes no comments at its prompt, as zsh does by default."""

import subprocess
from collections.abc import Mapping
from pathlib import Path


def type_lines(lines: str, environment: Mapping[str, str], folder: Path) -> subprocess.CompletedProcess[str]:
    """Type the lines into an interactive bash. They are its standard input, so no command may read that."""
    return subprocess.run(
        ["bash", "--norc", "--noediting", "+O", "interactive_comments", "-i"],
        input=f"{lines}\n",
        env={**environment, "HISTFILE": "/dev/null", "PS1": "", "PS2": ""},
        cwd=folder,
        start_new_session=True,  # or it would take over the terminal of the tests
        capture_output=True,
        text=True,
        check=False,
    )
