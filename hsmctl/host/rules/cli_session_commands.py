"""Decides which commands of cloudhsm-cli need its interactive mode, which some client hosts lack.

A quorum token ends with its session (user guide, quorum-auth-chsm-cli-admin), and MFA is a dialog. For a host without
that mode, `no_session` builds an error that lists the commands for the operator to type.
"""

import re
from collections.abc import Sequence

from hsmctl.base.errors import Conflict, PinError
from hsmctl.base.settings.hints import config_unset
from hsmctl.host.rules.cli_word import cli_word

_QUOTED = re.compile(r'"[^"]*"')
_TOKEN_OPTION = re.compile(r" --(?:token|signed-token|approval) ")
_FILE_NAMES = {
    "--token": "TOKEN_FILE",
    "--signed-token": "TOKEN_FILE",
    "--approval": "TOKEN_FILE",
    "--public-key": "PUBLIC_KEY_FILE",
    "--path": "FILE",
    "--data-path": "FILE",
}
"""The placeholders that replace hsmctl's temporary paths in commands for the operator to type."""
_FILE_OPTION = re.compile(rf"(?<= )({'|'.join(_FILE_NAMES)}) \S+")


class NoSession(Conflict):
    """A command needs the interactive mode of cloudhsm-cli, and the host has none. Nothing was sent."""


class PartlyRefused(PinError):
    """A login has succeeded, but one of the HSMs has refused it, or may have."""


def login_line(user: str, role: str, cluster_id: str = "", *, mfa_file: str = "") -> str:
    """Return the command that logs in, by default to the session's cluster; with MFA its token goes to `mfa_file`."""
    line = f"login --username {user} --role {role}"
    if cluster_id:
        line += f" --cluster-id {cli_word(cluster_id)}"
    if mfa_file:
        line += f" mfa-token-sign --token {mfa_file}"
    return line


def token_line(service: str, path: str, reference: str = "") -> str:
    """Return the command that writes a quorum token into a file; `reference` is the key that it is for, if any."""
    line = f"quorum token-sign generate --service {service} --token {path}"
    if reference:
        line += f" {key_option(reference)}"
    return line


def key_option(reference: str) -> str:
    """Return the option that selects one key."""
    return f"--filter key-reference={cli_word(reference)}"


def attribute_line(reference: str, name: str, value: str) -> str:
    """Return the command that sets an attribute of a key."""
    return f"key set-attribute {key_option(reference)} --name {cli_word(name)} --value {cli_word(value)}"


def sharing_line(verb: str, reference: str, user: str) -> str:
    """Return the command that changes whether a crypto user shares a key; `verb` is `share` or `unshare`."""
    return f"key {verb} {key_option(reference)} --username {cli_word(user)} --role crypto-user"


def needs_session(line: str) -> bool:
    """Return whether a command creates or uses a token."""
    return _TOKEN_OPTION.search(_QUOTED.sub("", line)) is not None


def no_session(client: str, cluster_option: Sequence[str], lines: Sequence[str], *, is_setting: bool) -> NoSession:
    """Return the error for commands that cannot be run on a client host, with what to type there instead.

    Args:
        client: the name of the host.
        cluster_option: the words that select the cluster there.
        lines: the commands, beginning with the login.
        is_setting: whether the client's `cli_mode` is the cause.
    """
    start = " ".join(("cloudhsm-cli", "interactive", *cluster_option))
    fix = f"on {client}, run `{start}` and type " + ", then ".join(f"`{_with_placeholders(line)}`" for line in lines)
    if any(map(needs_session, lines)):
        fix += "; sign each token file before it is used, as in hsmctl help client-hosts"
    why = f"it did not come up on {client}"
    if is_setting:
        why = f"the cli_mode of {client} is single"
        fix += "; or let hsmctl try: " + config_unset(f"clients.{client}.cli_mode")
    return NoSession(f"{_purpose(lines)} needs the interactive mode of cloudhsm-cli", why, fix)


def _with_placeholders(line: str) -> str:
    """Replace hsmctl's temporary paths in a command. The token of a login is another file than that of a quorum."""
    names = _FILE_NAMES
    if "mfa-token-sign" in line:
        names = {**names, "--token": "MFA_FILE"}
    return _FILE_OPTION.sub(lambda option: f"{option[1]} {names[option[1]]}", line)


def _purpose(lines: Sequence[str]) -> str:
    """Return why the commands need a session: MFA, quorum approval or setting a password."""
    words = _QUOTED.sub("", " ".join(lines)).split()
    if "mfa-token-sign" in words or "change-mfa" in words:
        return "MFA"
    if "generate" in words or "--approval" in words:
        return "quorum approval"
    return "setting a password"
