"""Suspends the UI and gives the terminal to `ssh`, for the `:shell` command."""

import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from textual.app import App, SuspendNotSupported

from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.shell_lines import shell_line

_SSH_FAILED = 255


def ssh_command(host: ClientEntry, ssh_config: Path | None) -> list[str]:
    """Return the command that logs in to a client host."""
    options = {"-F": ssh_config, "-l": host.user, "-p": host.port, "-o": "ConnectTimeout=20"}
    words = ["ssh"]
    for option, setting in options.items():
        if setting:
            words += [option, str(setting)]
    return [*words, "--", host.host]


def open_shell(app: App[Any], host: ClientEntry, ssh_config: Path | None) -> None:
    """Hide the UI until the shell ends. Running changes continue on their threads."""
    try:
        with app.suspend():
            failure = _run_ssh(ssh_command(host, ssh_config))
    except SuspendNotSupported:
        failure = "there is no terminal"
    if failure:
        app.notify(f"no shell on {host.name}: {failure}", severity="error", markup=False, timeout=15)


def _run_ssh(command: Sequence[str]) -> str:
    """Run ssh and return why it failed, or an empty string. Ctrl-C ends only ssh; Ctrl-Z stops hsmctl too."""
    previous_sigint_handler = signal.signal(signal.SIGINT, lambda *_: None)
    previous_sigtstp_handler = signal.signal(signal.SIGTSTP, signal.SIG_DFL)
    try:
        exit_code = subprocess.run(command, check=False).returncode  # noqa: S603 - the host is from the configuration
    except OSError as error:
        return f"ssh cannot be started: {error.strerror}"
    finally:
        signal.signal(signal.SIGINT, previous_sigint_handler)
        signal.signal(signal.SIGTSTP, previous_sigtstp_handler)
    if exit_code == _SSH_FAILED:
        return shell_line(t"the connection failed; {command} shows why")
    return ""
