"""The %-tokens, variables and names of an SSH configuration, which `ssh -G` prints as they are written."""

from __future__ import annotations

import getpass
import hashlib
import os
import re
import socket
from collections.abc import Mapping
from pathlib import Path

from hsmctl.base.errors import UsageError

HINT = "check the SSH configuration: ssh -G HOST"


def tokens(host: str, hostname: str, port: int, user: str, alias: str, jump_host: str) -> dict[str, str]:
    """The values of the tokens (ssh_config(5), TOKENS)."""
    local_name = socket.gethostname()
    connection = f"{local_name}{hostname}{port}{user}{jump_host}"
    return {
        "%": "%",
        "C": hashlib.sha1(connection.encode(errors="surrogateescape")).hexdigest(),  # noqa: S324 - OpenSSH's name
        "d": str(Path.home()),
        "h": hostname,
        "i": str(os.getuid()),
        "j": jump_host,
        "k": alias or host,
        "L": local_name.partition(".")[0],
        "l": local_name,
        "n": host,
        "p": str(port),
        "r": user,
        "u": getpass.getuser(),
    }


def expanded(value: str, values: Mapping[str, str]) -> str:
    """Expand the %-tokens in a text."""
    try:
        return re.sub("%(.)", lambda found: values[found[1]], value)
    except KeyError as error:
        raise UsageError(value, f"hsmctl does not support %{error.args[0]}", HINT) from None


def path(value: str, values: Mapping[str, str]) -> str:
    """Expand ~, ${variables} and %-tokens in a path."""
    try:
        named = re.sub(r"\$\{(\w+)\}", lambda found: os.environ[found[1]], value)
    except KeyError as error:
        raise UsageError(value, f"the variable {error.args[0]} is not set", HINT) from None
    try:
        return expanded(str(Path(named).expanduser()), values)
    except (RuntimeError, ValueError):
        raise UsageError(value, "it names the home folder of an unknown user", HINT) from None


def checked_name(host: str, name: str) -> str:
    """Refuse names with characters that a shell interprets, because ProxyCommand may contain them (CVE-2023-51385)."""
    if name.startswith("-") or re.search(r"""['`"$\\;&<>|(){}\s\x00-\x1f]""", name):
        raise _not_allowed(host, name)
    return name


def checked_user(host: str, user: str) -> str:
    r"""Refuse the user names that ssh(1) refuses. `DOMAIN\user`, `user@domain` and `HOST$` are allowed."""
    if re.search(r"""^-|['`";&<>|(){}\x00-\x1f\x7f]|\s-|\\$""", user):
        raise _not_allowed(host, user)
    return user


def _not_allowed(host: str, name: str) -> UsageError:
    return UsageError(
        f"no SSH settings for {host}", f"{name!r} contains characters that are not allowed in a name", HINT
    )
