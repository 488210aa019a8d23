"""The installed hsmctl on a real terminal, with nothing of the test harness in its process."""

import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.forked_runs import require

PROGRAM = Path(sys.executable).with_name("hsmctl")
_POLL_SECONDS = 0.2
_ENDED = "hsmctl ended with"
_SHELL = ("sh", "-c", f'trap : INT; "$0" "$@"; echo "{_ENDED} $?."; exec cat')
"""Shows the exit code, which tmux itself can miss, and keeps the terminal open."""


class RealTerminal:
    """A user's home and a tmux server of its own. `environment` is all that hsmctl inherits."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.environment = {
            "HOME": str(home),
            "PATH": f"{PROGRAM.parent}:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "LANG": "C.UTF-8",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": "http://127.0.0.1:1",
        }
        self._starts = 0

    def open(self, *words: str, size: tuple[int, int] = (120, 40)) -> None:
        """Start hsmctl in a new terminal, which keeps its last screen after hsmctl has ended."""
        self.hang_up()
        self._starts += 1
        columns, lines = map(str, size)
        options = ("set", "-g", "status", "off", ";")
        self._tmux(*options, "new-session", "-d", "-x", columns, "-y", lines, *_SHELL, str(PROGRAM), *words)

    def hang_up(self) -> None:
        """Lose the terminal, as when an SSH connection breaks."""
        self._tmux("kill-server", check=False)

    @property
    def text(self) -> str:
        return self._tmux("capture-pane", "-p")

    def press(self, *keys: str) -> None:
        """Press keys by tmux's names, such as Enter or C-j. After Escape, wait for the screen before the next key."""
        if {"C-j", "Enter"} & {*keys}:
            time.sleep(0.5)  # a plan takes no answer that comes faster than a person's
        self._tmux("send-keys", "--", *keys)

    def type(self, text: str) -> None:
        self._tmux("send-keys", "-l", "--", text)

    def sees(self, *patterns: str, seconds: float = 120) -> str:
        """Wait for a screen that matches all these regular expressions, and return it."""
        deadline = time.monotonic() + seconds
        while True:
            screen = self.text
            missing = [pattern for pattern in patterns if not re.search(pattern, screen)]
            if not missing:
                return screen
            assert _ENDED not in screen, f"hsmctl ended without showing {missing}:\n{screen}"
            assert time.monotonic() < deadline, f"{missing} did not appear:\n{screen}"
            time.sleep(_POLL_SECONDS)

    def ends(self, code: int = 0) -> None:
        self.sees(rf"{_ENDED} {code}\.")

    def run(self, *words: str) -> str:
        """The output of a command that the same user runs beside the terminal; it must succeed."""
        return self._output(str(PROGRAM), *words)

    def _tmux(self, *words: str, check: bool = True) -> str:
        socket = self.home.with_name(f"tmux-{self._starts}")
        return self._output("tmux", "-u", "-f", "/dev/null", "-S", str(socket), *words, check=check)

    def _output(self, *command: str, check: bool = True) -> str:
        ran = subprocess.run(
            command, env=self.environment, cwd=self.home, input="", capture_output=True, text=True, check=False
        )
        assert not (check and ran.returncode), ran.stdout + ran.stderr
        return ran.stdout


@contextmanager
def real_terminal() -> Iterator[RealTerminal]:
    """A user with an empty home. The terminal and the user's lab are gone afterwards."""
    require("tmux", "tmux")
    with tempfile.TemporaryDirectory(prefix="hsmctl-", ignore_cleanup_errors=True) as folder:
        terminal = RealTerminal(Path(folder, "home"))
        terminal.home.mkdir(mode=0o700)
        try:
            yield terminal
        finally:
            terminal.hang_up()
            terminal.run("lab", "reset", "--yes")
