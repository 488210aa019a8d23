"""The command `metrics unit`, which prints systemd units that collect metrics with minimal rights.

By default these are a one-shot service that runs `metrics write` and a timer that starts it; with `--serve`, one
long-running service for `metrics serve`. Nothing is installed. The command refuses paths and options with which the
service could not start, because that would otherwise show only later, in the system's log.
"""

import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.output_files import FileKind, check_outputs, write_output
from hsmctl.cli.output import Format
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb, was_typed
from hsmctl.cli.view import Page, View
from hsmctl.status.rules.cloudwatch import PERIOD_SECONDS

CLOUDWATCH = click.option(
    "--cloudwatch", is_flag=True, help="Publish three metrics for each cluster to CloudWatch, which bills them."
)
_FILE = Path("/var/lib/prometheus/node-exporter/hsmctl.prom")
_NAME = "hsmctl-metrics"
_USER = "hsmctl"
_WITHOUT_HOME = (None, "nobody")
"""The values of --user for which the service has no home folder, and reads its settings from /etc/hsmctl."""
_CREDENTIALS = ("password", "ssh-key")
_HOMES = ("/home", "/root", "/run/user")
"""What ProtectHome=yes hides."""
_HARDENING_SETTINGS = """\
NoNewPrivileges=yes
CapabilityBoundingSet=
ProtectSystem=strict
ProtectHome={home}
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectProc=invisible
PrivateDevices=yes
PrivateTmp=yes
LockPersonality=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
LimitCORE=0
UMask=0022"""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnitFile:
    """A file for /etc/systemd/system."""

    name: str
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class UnitOptions:
    """The options of the units."""

    command: str
    """The value of ExecStart, quoted for systemd."""
    writes: Path | None
    """The metrics file; None if they are only served or published."""
    serves: bool
    every: float
    user: str | None


@verb(
    "unit",
    "hsmctl -c prod metrics unit",
    "hsmctl -c prod metrics unit --serve --user monitoring",
    "hsmctl -c prod metrics unit --serve -- --probe-only --log-format json",
    "hsmctl -c prod metrics unit --file /srv/textfiles/hsmctl.prom --every 2m",
)
@click.option(
    "--file", type=click.Path(path_type=Path), default=_FILE, show_default=True, help="Metrics file to write."
)
@click.option("--serve", is_flag=True, help="Serve metrics over HTTP instead of writing a file.")
@click.option("--every", type=Seconds(), default="60s", show_default=True, help="Time between collections.")
@click.option(
    "--sync-every", type=Seconds(), default="5m", show_default=True, help="Time between sync checks; 0 for none."
)
@CLOUDWATCH
@click.option("--user", metavar="NAME", help="User to run as, with that user's AWS profile.")
@click.option(
    "--out",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write the unit files to this folder, which is created if needed.",
)
@click.argument("options", nargs=-1, metavar="[-- OPTION...]")
def print_units(
    session: Session,
    file: Path,
    every: float,
    sync_every: float,
    user: str | None,
    out: Path | None,
    options: tuple[str, ...],
    *,
    serve: bool,
    cloudwatch: bool,
) -> int:
    """Print a hardened systemd service and its timer, for /etc/systemd/system.

    The service uses the context, profile and region given here. Without --user it runs as the user hsmctl (with
    --serve: as a temporary user made by systemd), reads /etc/hsmctl/config.toml and uses the credentials of the
    machine's role; so does --user nobody. Options after -- are passed to `metrics serve` or `metrics write`.
    With --cloudwatch a file is written only if --file is given.
    """
    if not all(word.isprintable() for word in (str(file), user or "")):
        raise UsageError("--file or --user", "it has a control character", "remove it")
    if not file.is_absolute():
        raise UsageError(f"--file {file}", "a service needs an absolute path", f"--file {_FILE}")
    if cloudwatch:
        check_publishing_interval(every, probe_only="--probe-only" in options)
    writes_file = not serve and (was_typed("file") or not cloudwatch)
    metrics_file = file if writes_file else None
    if user in _WITHOUT_HOME:
        _check_outside_home(Path(sys.argv[0]))
        if metrics_file:
            _check_outside_home(metrics_file)
    verb_words = _verb_words(metrics_file, every, sync_every, serve=serve)
    if cloudwatch:
        verb_words.append("--cloudwatch")
    verb_words += options
    _check_options(verb_words)
    program = str(Path(sys.argv[0]).absolute())  # systemd needs an absolute path
    arguments = [*context_words(session), "metrics", *verb_words]
    if not all(word.isprintable() for word in (program, *arguments)):
        raise UsageError("a name or an option", "it has a control character", "remove it")
    _check_names(program, metrics_file, user)
    # systemd expands variables in the arguments, but not in the path of the program.
    command = " ".join([_quote_word(program), *(_quote_word(word.replace("$", "$$")) for word in arguments)])
    unit_options = UnitOptions(command=command, writes=metrics_file, serves=serve, every=every, user=user)
    units: tuple[UnitFile, ...] = (_service_unit(unit_options),)
    if not serve:
        units += (_timer_unit(unit_options),)
    if out is not None:
        _write_units(out, units)
        if session.out.format is Format.TABLE:
            session.out.say(f"Wrote {' and '.join(unit.name for unit in units)} to {out}")
    return session.show_local(UNIT, units)


def _quote_word(text: str) -> str:
    """Quote one word of a setting as systemd.syntax(7) requires; `%` is doubled, because it begins a specifier."""
    if not re.fullmatch(r"[\w@%+=:,./-]+", text, re.ASCII):
        text = '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
    return text.replace("%", "%%")


def _check_names(program: str, file: Path | None, user: str | None) -> None:
    """Refuse what systemd does not accept, however it is quoted.

    Raises:
        UsageError: the path of the program or the file, or the user's name, is such a text.
    """
    if re.search(r"""["'\\$]""", program):
        why = "systemd cannot run a program with a quote, backslash or $ in its path"
        raise UsageError(program, why, "install hsmctl in another folder")
    if file and ".." in file.parts:
        raise UsageError(f"--file {file}", "systemd accepts no .. in a path", f"--file {_FILE}")
    if user is not None and not re.fullmatch(r"\w[\w.@-]*", user, re.ASCII):
        raise UsageError(f"--user {user}", "it is not the name of a user", "--user monitoring")


def _check_options(words: list[str]) -> None:
    """Parse the service's arguments with the real command now, so that a wrong option fails here."""
    noun = click.get_current_context().parent
    if noun is None or not isinstance(noun.command, click.Group):
        return
    verb_name, *arguments = words
    if command := noun.command.get_command(noun, verb_name):
        command.make_context(verb_name, arguments, parent=noun)


def _check_outside_home(path: Path) -> None:
    """Refuse what is in a home folder: a service that runs as its own user cannot read or write there.

    Raises:
        UsageError: the path, or what it links to, is in a home folder.
    """
    for location in (path.absolute(), path.resolve()):
        if any(location.is_relative_to(home) for home in _HOMES):
            why = "the service runs as its own user, which has no access to home folders"
            raise UsageError(str(location), why, "add --user NAME, the owner of that folder")


def context_words(session: Session) -> list[str]:
    """Return the global options that select this command's context, profile and region in another environment."""
    flags = session.flags
    context = flags.context
    if not (context or flags.lab):
        context = session.environ.get("HSMCTL_CONTEXT")
    words = []
    for option, value in (("--context", context), ("--profile", flags.profile), ("--region", flags.region)):
        if value:
            words += [option, value]
    if flags.lab:
        words.append("--lab")
    return words


def check_publishing_interval(every: float, *, probe_only: bool) -> None:
    """Refuse options with which `--cloudwatch` would publish too seldom, or not at all, for its alarms."""
    if probe_only:
        raise UsageError("--cloudwatch", "--probe-only collects no cluster by itself", "leave out --probe-only")
    if every > PERIOD_SECONDS:
        raise UsageError("--cloudwatch", "the alarms need a value every five minutes", "--every 5m")


def _verb_words(metrics_file: Path | None, every: float, sync_every: float, *, serve: bool) -> list[str]:
    """Return the arguments after `hsmctl metrics` in the service's command line."""
    words = ["serve", "--every", f"{every:g}s"] if serve else ["write"]
    if metrics_file:
        words.append(str(metrics_file))
    if sync_every:
        words += ["--sync-every", f"{sync_every:g}s"]
        if not serve:
            words.append("--require-keys")
    return words


def _service_unit(options: UnitOptions) -> UnitFile:
    service_type = "simple" if options.serves else "oneshot"
    protect_home = "yes" if options.user in _WITHOUT_HOME else "read-only"
    lines = [
        "[Unit]",
        "Description=Status of CloudHSM clusters",
        "Wants=network-online.target",
        "After=network-online.target",
        "",
        "[Service]",
        f"Type={service_type}",
        f"ExecStart={options.command}",
        *_user_settings(options),
        "# On a client host, cloudhsm-cli writes its log here.",
        "ReadWritePaths=-/opt/cloudhsm/run",
    ]
    hardening = _HARDENING_SETTINGS.format(home=protect_home).splitlines()
    if options.serves:
        lines += ["Restart=on-failure", "RestartSec=10s", *hardening]
        lines += ["", "[Install]", "WantedBy=multi-user.target"]
    else:  # its timer starts it
        if options.writes:
            lines.append(f"ReadWritePaths={_quote_word(str(options.writes.parent))}")
        lines += ["TimeoutStartSec=3900", *hardening]
    return UnitFile(name=f"{_NAME}.service", text="\n".join(lines) + "\n")


def _user_settings(options: UnitOptions) -> list[str]:
    """Return the lines that set the service's user, and the folders of its configuration and state.

    With --serve, systemd makes a temporary user for each run. A service that writes a file needs a permanent user,
    which can be given access to the folder.
    """
    settings = ["StateDirectory=hsmctl", "StateDirectoryMode=0700", "Environment=HSMCTL_STATE_HOME=%S/hsmctl"]
    if options.user not in _WITHOUT_HOME:
        return [f"User={options.user}", *settings]
    if options.serves and not options.user:
        user = "DynamicUser=yes"
    else:
        user = f"User={options.user or _USER}"
    return [user, *settings, "Environment=HSMCTL_CONFIG=/etc/hsmctl/config.toml", *_credential_settings()]


def _credential_settings() -> Iterator[str]:
    """Yield the lines that pass root's optional password file and SSH key to the service.

    SetCredential supplies a default for a file that does not exist; without it the service would not start.
    """
    yield f"# Optional files of root. In config.toml and ssh_config, they are /run/credentials/{_NAME}.service/NAME."
    for name in _CREDENTIALS:
        yield f"LoadCredential={name}:/etc/hsmctl/{name}"
        yield f"SetCredential={name}:\\n"


def _timer_unit(options: UnitOptions) -> UnitFile:
    lines = [
        "[Unit]",
        "Description=Collect the status of CloudHSM clusters regularly",
        "",
        "[Timer]",
        "OnBootSec=1min",
        f"OnUnitActiveSec={options.every:g}s",
        "AccuracySec=5s",
        "",
        "[Install]",
        "WantedBy=timers.target",
    ]
    return UnitFile(name=f"{_NAME}.timer", text="\n".join(lines) + "\n")


def _write_units(folder: Path, units: Sequence[UnitFile]) -> None:
    """Write the unit files; existing files are never replaced.

    Raises:
        Conflict: one of the files exists.
        UsageError: the folder cannot be written to.
    """
    kind = FileKind(makes_folder=True, failure=UsageError)
    check_outputs(*((folder / unit.name, kind) for unit in units))
    for unit in units:
        write_output(folder / unit.name, kind, unit.text.encode())


def _lines(units: tuple[UnitFile, ...], _: Page) -> Iterator[str]:
    for unit in units:
        yield f"# /etc/systemd/system/{unit.name}"
        yield from unit.text.splitlines()
        yield ""
    start = units[-1].name
    if f"User={_USER}\n" in units[0].text:
        yield f"# useradd --system {_USER}; for a metrics file also: setfacl -m u:{_USER}:rwx FOLDER"
    yield f"# systemd-analyze verify {' '.join(unit.name for unit in units)}"
    yield f"# systemctl daemon-reload && systemctl enable --now {start}"


UNIT: View[tuple[UnitFile, ...]] = View(
    schema="metrics.unit@1",
    document=tuple[UnitFile, ...],
    lines=_lines,
    names=lambda units: [unit.name for unit in units],
    items=lambda units: units,
)
