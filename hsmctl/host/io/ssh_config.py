"""Resolves the SSH settings for one host from OpenSSH's client configuration, by running `ssh -G`.

hsmctl connects with paramiko, and uses the resulting `SshSettings` so that the user's aliases, keys and jump hosts work
as they do for ssh. "Tokens" here are the %-placeholders of ssh_config(5). StrictHostKeyChecking is ignored: hsmctl
always checks host keys.

Without an ssh program, paramiko's parser reads the file. It ignores Include and treats unknown Match keywords as true,
so files with these keywords are refused.
"""

import getpass
import hashlib
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from hsmctl.base.command import ShellCommand
from hsmctl.base.errors import Denied, Unreachable, UsageError
from hsmctl.base.extras import system_install_command
from hsmctl.base.home_paths import expand_home
from hsmctl.base.shell_lines import shell_line

HINT = "check the SSH configuration: ssh -G HOST"


def tokens(host: str, hostname: str, port: int, user: str, alias: str, jump_host: str) -> dict[str, str]:
    """Return the values of the %-tokens by their letters (ssh_config(5), TOKENS).

    Args:
        host: The host as the user named it.
        hostname: The name or address to connect to (HostName).
        alias: The HostKeyAlias; empty if there is none.
        jump_host: The last host of ProxyJump; empty if there is none.
    """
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


def expand_tokens(value: str, values: Mapping[str, str]) -> str:
    """Expand the %-tokens in a text."""
    try:
        return re.sub("%(.)", lambda token: values[token[1]], value)
    except KeyError as error:
        raise UsageError(value, f"hsmctl does not support %{error.args[0]}", HINT) from None


def expand_path(value: str, values: Mapping[str, str]) -> str:
    """Expand ~, ${variables} and %-tokens in a path."""
    try:
        with_variables = re.sub(r"\$\{(\w+)\}", lambda variable: os.environ[variable[1]], value)
    except KeyError as error:
        raise UsageError(value, f"the variable {error.args[0]} is not set", HINT) from None
    try:
        return expand_tokens(str(expand_home(with_variables)), values)
    except RuntimeError, ValueError:
        raise UsageError(value, "it names the home folder of an unknown user", HINT) from None


def validate_host_name(host: str, name: str) -> str:
    """Refuse names with characters that a shell interprets, because ProxyCommand may contain them (CVE-2023-51385)."""
    if name.startswith("-") or re.search(r"""['`"$\\;&<>|(){}\s\x00-\x1f]""", name):
        raise _invalid_name_error(host, name)
    return name


def validate_user_name(host: str, user: str) -> str:
    r"""Refuse the user names that ssh(1) refuses. `DOMAIN\user`, `user@domain` and `HOST$` are allowed."""
    if re.search(r"""^-|['`";&<>|(){}\x00-\x1f\x7f]|\s-|\\$""", user):
        raise _invalid_name_error(host, user)
    return user


def _invalid_name_error(host: str, name: str) -> UsageError:
    return UsageError(
        f"no SSH settings for {host}", f"{name!r} contains characters that are not allowed in a name", HINT
    )


type _Options = Mapping[str, tuple[str, ...]]
"""The values of each keyword; keywords are in lower case."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SshAddress:
    """A host as the user gives it. Missing parts come from OpenSSH's configuration."""

    host: str
    """A host name, an address, or an alias in the configuration."""
    user: str = ""
    port: int | None = None


def destination(address: SshAddress, config: Path | None) -> list[str]:
    """Return the final arguments of an `ssh` command line for a host: file, user, port and name."""
    words = []
    if config:
        words += ["-F", str(config)]
    if address.user:
        words += ["-l", address.user]
    if address.port:
        words += ["-p", str(address.port)]
    if address.host.startswith("-"):
        words.append("--")  # after it, a name is never read as an option
    return [*words, address.host]


@dataclass(frozen=True, slots=True, kw_only=True)
class SshSettings:
    """The settings for connecting to one host."""

    alias: str
    """The host as the user named it."""
    hostname: str
    port: int
    user: str
    identity_files: tuple[Path, ...]
    certificate_files: tuple[Path, ...]
    identities_only: bool
    identity_agent: str
    """The path of the SSH agent's socket; empty if there is none."""
    known_hosts: tuple[Path, ...]
    """The user's and the system's known_hosts files, without `none` and /dev/null."""
    host_key_alias: str
    proxy_jump: tuple[SshAddress, ...]
    proxy_command: str
    connect_timeout: float | None
    """Seconds; None if the configuration does not set it."""
    known_hosts_command: str = ""
    """A program that prints lines of known_hosts; its tokens are not expanded yet."""
    own_known_hosts: Path | None = None
    """hsmctl's own file. It is read last, for configurations that keep no host keys."""
    new_host_keys: Path | None = None
    """The file to which a new host key is to be added."""
    tokens: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)
    """The values of the %-tokens."""
    ssh_arguments: tuple[str, ...] = field(default=(), compare=False)
    """The arguments with which `ssh` gets these settings, for advice."""
    ssh_program: tuple[str, ...] = field(default=("ssh",), compare=False)
    """How advice starts `ssh`: behind the variables that hsmctl sets for a ProxyCommand, if the route has one."""

    @property
    def settings_command(self) -> str:
        """The command that prints these settings."""
        return shell_line(t"ssh -G {self.ssh_arguments}")

    @property
    def verbose_login(self) -> ShellCommand:
        """The command that shows how the connection fails."""
        return ShellCommand(t"{self.ssh_program} -v {self.ssh_arguments}")

    def __str__(self) -> str:
        return f"{self.user}@{self.hostname}:{self.port}"


class SshConfig:
    """Reads the given configuration file, or the files of the user and the system as `ssh` does."""

    def __init__(self, file: Path | None = None, program: str = "ssh", own_known_hosts: Path | None = None) -> None:
        self._file = file
        self._program = program
        self._own_known_hosts = own_known_hosts

    def settings(self, address: SshAddress, deadline: float) -> SshSettings:
        """The settings of a host.

        Raises:
            UsageError: the configuration is not valid, or needs something that hsmctl does not support.
            Denied: the configuration cannot be read.
            Unreachable: ssh did not answer before the deadline, for example because of DNS.
        """
        options = self._ask_ssh(address, deadline)
        if options is None:
            options = self._parse(address)
        if _first_value(options, "revokedhostkeys", "none") != "none":
            raise UsageError(
                address.host, "hsmctl does not support RevokedHostKeys", "use @revoked lines in known_hosts"
            )
        return _build_settings(address, options, self._file, self._own_known_hosts)

    def _ask_ssh(self, address: SshAddress, deadline: float) -> _Options | None:
        """Run `ssh -G` and parse its output; None if ssh is missing, or refuses a user id that has no name."""
        # ControlPath is the only way to ask for the value of %C.
        command = [self._program, "-G", "-o", "ControlPath=%C", *destination(address, self._file)]
        try:
            run = subprocess.run(  # noqa: S603 - the words come from the user's own settings
                command,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                errors="surrogateescape",
                timeout=max(0.0, deadline - time.monotonic()),
                check=False,
            )
        except FileNotFoundError:
            return None
        except OSError as error:
            why = f"{self._program} cannot be started: {error.strerror}"
            raise UsageError(f"no SSH settings for {address.host}", why, HINT) from error
        except subprocess.TimeoutExpired as error:
            raise Unreachable(f"no SSH settings for {address.host}", "ssh -G timed out", HINT) from error
        if run.returncode and "No user exists for uid" in run.stderr:
            return None
        if run.returncode:
            raise UsageError(f"no SSH settings for {address.host}", run.stderr.strip().rpartition("\n")[2], HINT)
        return _parse_options(run.stdout)

    def _parse(self, address: SshAddress) -> _Options:
        """Read the configuration with paramiko, and return it in the form of `ssh -G`."""
        import paramiko

        text = _read_or_empty(self._file or Path.home() / ".ssh" / "config")
        if re.search(r"^\s*(include|match)\b", text, re.IGNORECASE | re.MULTILINE):
            why = "Include and Match need OpenSSH's ssh program, which is not installed"
            fix = system_install_command(apt="openssh-client", dnf="openssh-clients", brew="openssh")
            if shutil.which(self._program):
                why = f"Include and Match need OpenSSH's ssh program, which refuses the nameless user id {os.getuid()}"
                fix = "use an SSH configuration without them, or add the user to /etc/passwd"
            raise UsageError(f"no SSH settings for {address.host}", why, fix)
        try:
            host_options: Mapping[str, object] = paramiko.SSHConfig.from_text(text).lookup(address.host)
        except paramiko.ConfigParseError as error:
            raise UsageError(f"no SSH settings for {address.host}", str(error), HINT) from error
        options = {keyword: _as_texts(value) for keyword, value in host_options.items()}
        address_options = {"user": address.user, "port": str(address.port or "")}
        return {**_DEFAULTS, **options, **{key: (value,) for key, value in address_options.items() if value}}


_DEFAULTS: _Options = {
    "identityfile": ("~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519"),
    "userknownhostsfile": ("~/.ssh/known_hosts ~/.ssh/known_hosts2",),
    "globalknownhostsfile": ("/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2",),
}
"""The defaults of `ssh -G` (ssh_config(5))."""


def _parse_options(lines: str) -> _Options:
    """Parse the output of `ssh -G`: one keyword and value in each line, repeated for lists."""
    options: dict[str, tuple[str, ...]] = {}
    for line in lines.splitlines():
        keyword, _, value = line.partition(" ")
        options[keyword] = (*options.get(keyword, ()), value)
    return options


def _as_texts(value: object) -> tuple[str, ...]:
    """Convert one of paramiko's values, which is a list for a repeatable keyword, to a tuple of strings."""
    if isinstance(value, list):
        return tuple(map(str, value))
    return (str(value),)


def _read_or_empty(file: Path) -> str:
    try:
        return file.read_text(errors="surrogateescape")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise Denied(str(file), error.strerror or str(error), shell_line(t"ls -l {file}")) from error


def _first_value(options: _Options, keyword: str, default: str = "") -> str:
    return options.get(keyword, (default,))[0]


def _build_settings(
    address: SshAddress, options: _Options, config: Path | None, own_known_hosts: Path | None
) -> SshSettings:
    """The settings from the options, with expanded tokens."""
    host = validate_host_name(address.host, address.host)
    hostname = validate_host_name(host, _first_value(options, "hostname", host))
    user = validate_user_name(host, _first_value(options, "user") or getpass.getuser())
    port = _parse_port(host, _first_value(options, "port", "22"))
    jumps = _parse_jump_hosts(_first_value(options, "proxyjump", "none"))
    host_key_alias = _first_value(options, "hostkeyalias")
    token_values = _token_values(options, host, hostname, port, user, host_key_alias, jumps)
    user_key_files = _known_hosts_files(_first_value(options, "userknownhostsfile"), token_values)
    timeout = _first_value(options, "connecttimeout", "none")
    connect_timeout = float(timeout) if timeout.isdecimal() else None
    known_hosts_command = _first_value(options, "knownhostscommand", "none")
    if known_hosts_command == "none":
        known_hosts_command = ""
    return SshSettings(
        alias=host,
        hostname=hostname,
        port=port,
        user=user,
        identity_files=_expand_files(options.get("identityfile", ()), token_values),
        certificate_files=_expand_files(options.get("certificatefile", ()), token_values),
        identities_only=_first_value(options, "identitiesonly") == "yes",
        identity_agent=_agent_socket(_first_value(options, "identityagent", "SSH_AUTH_SOCK"), token_values),
        known_hosts=user_key_files + _known_hosts_files(_first_value(options, "globalknownhostsfile"), token_values),
        host_key_alias=host_key_alias,
        proxy_jump=jumps,
        proxy_command=_expand_command(_first_value(options, "proxycommand", "none"), token_values),
        connect_timeout=connect_timeout,
        known_hosts_command=known_hosts_command,
        own_known_hosts=own_known_hosts,
        new_host_keys=next(iter(user_key_files), own_known_hosts),
        tokens=token_values,
        ssh_arguments=tuple(destination(address, config)),
    )


def _token_values(
    options: _Options,
    host: str,
    hostname: str,
    port: int,
    user: str,
    host_key_alias: str,
    jumps: tuple[SshAddress, ...],
) -> Mapping[str, str]:
    """Return the values of the %-tokens. %C is taken from ssh, because its releases compute it differently."""
    last_jump_host = jumps[-1].host if jumps else ""
    values = tokens(host, hostname, port, user, host_key_alias, last_jump_host)
    connection_hash = _first_value(options, "controlpath")
    if re.fullmatch("[0-9a-f]{40}", connection_hash):
        return {**values, "C": connection_hash}
    return values


def _known_hosts_files(value: str, values: Mapping[str, str]) -> tuple[Path, ...]:
    """Expand a list of known_hosts files, and leave out /dev/null."""
    return tuple(file for file in _expand_files(_split_paths(value), values) if file != Path(os.devnull))


def _split_paths(value: str) -> list[str]:
    """Split a list of paths. `ssh -G` prints no quotes, so a space separates paths only before one of `/~$%`."""
    return re.split(r" +(?=[/~$%])", value)


def _expand_files(names: Iterable[str], values: Mapping[str, str]) -> tuple[Path, ...]:
    return tuple(Path(expand_path(name, values)) for name in names if name not in ("", "none"))


def _agent_socket(value: str, values: Mapping[str, str]) -> str:
    """The path of the agent's socket (ssh_config(5), IdentityAgent)."""
    if value == "SSH_AUTH_SOCK":
        return os.environ.get("SSH_AUTH_SOCK", "")
    if value.startswith("$") and not value.startswith("${"):
        return os.environ.get(value[1:], "")
    if value == "none":
        return ""
    return expand_path(value, values)


def _expand_command(value: str, values: Mapping[str, str]) -> str:
    """The command with expanded tokens. The shell expands ~ and variables."""
    if value in ("none", "None"):
        return ""
    return expand_tokens(value, values)


def _parse_jump_hosts(value: str) -> tuple[SshAddress, ...]:
    if value == "none":
        return ()
    return tuple(map(_parse_jump_host, value.split(",")))


def _parse_jump_host(word: str) -> SshAddress:
    """Parse `[user@]host[:port]`, with an IPv6 address in brackets, also as an ssh: URI."""
    parts = re.fullmatch(r"(?:ssh://)?(?:(.+)@)?(?:\[([^]]+)\]|([^:]+))(?::(\d+))?/?", word.strip())
    if parts is None:
        raise UsageError(f"ProxyJump {word}", "not of the form [user@]host[:port]", HINT)
    user, bracketed_host, bare_host, port_text = parts.groups()
    port = _parse_port(word, port_text) if port_text else None
    return SshAddress(host=bracketed_host or bare_host, user=user or "", port=port)


def _parse_port(host: str, value: str) -> int:
    if not value.isdecimal() or len(value) > 5 or not 0 < int(value) < 65536:
        raise UsageError(f"no SSH settings for {host}", f"{value} is not a port", HINT)
    return int(value)
