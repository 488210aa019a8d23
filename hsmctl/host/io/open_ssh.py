"""Builds commands that reach a client host through the system's OpenSSH instead of paramiko.

`HostConnections` falls back to them where only OpenSSH can log in: with Kerberos, a keychain or a second factor. hsmctl
never lets ssh prompt. If a login needs input, the operator opens a control master connection once, and hsmctl reuses
it.

`config` is the SSH configuration file to use, or None for ssh's default, and `deadline` is a value of
`time.monotonic()`.
"""

import shlex
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from hsmctl.base.command import ShellCommand
from hsmctl.base.settings.hints import set_client
from hsmctl.host.io.ssh_config import SshAddress, destination

_NO_QUESTIONS = ("BatchMode=yes", "StrictHostKeyChecking=yes", "ControlMaster=no")
_ONLY_A_COMMAND = ("RemoteCommand=none", "ClearAllForwardings=yes", "ForwardAgent=no", "ForwardX11=no")
_CONTROL_PATH = "~/.ssh/hsmctl-%C"


def ssh_without_prompt(address: SshAddress, config: Path | None) -> tuple[str, ...]:
    """Return the command that runs `sh` on a host through OpenSSH, and fails where that would ask a question."""
    options = (f"-o{option}" for option in (*_NO_QUESTIONS, *_ONLY_A_COMMAND))
    # The ssh of a jump host does not get these options, and without a terminal it would ask in a window.
    return ("env", "SSH_ASKPASS_REQUIRE=never", "ssh", "-T", *options, *destination(address, config), "sh")


def has_control_master(address: SshAddress, config: Path | None, deadline: float) -> bool:
    """Ask OpenSSH whether it keeps a connection to the host open."""
    words = destination(address, config)
    try:
        check = subprocess.run(  # noqa: S603 - the words come from the user's own settings
            ["ssh", "-O", "check", *words],  # noqa: S607 - the user's ssh
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=max(0.0, deadline - time.monotonic()),
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return False
    return check.returncode == 0


def exec_hint(client: str, address: SshAddress, config: Path | None, ssh_program: Sequence[str]) -> str:
    """Return a hint on how to open a control master with `ssh`, and set the client's `exec` to use it."""
    words = ("-S", _CONTROL_PATH, *destination(address, config))
    advice = "if ssh can log in, run " + ShellCommand(t"{ssh_program} -fNM {words}") + ", then: "
    return advice + set_client(client, exec=shlex.join(("ssh", "-T", *words)))
