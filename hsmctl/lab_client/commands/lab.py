"""`hsmctl lab`: the commands that inspect, stop and delete the lab.

They need no configured context, and pass the work to `LabRunner`.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import click

from hsmctl.base.errors import Conflict, ExitCode, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.outdated_lab import outdated_lab_error
from hsmctl.base.settings import ContextKind
from hsmctl.base.shell_lines import posix_line, shell_line
from hsmctl.base.text_format import pluralize
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.lab_client.commands import fault, scenario
from hsmctl.lab_client.commands.context import context
from hsmctl.lab_client.commands.up import Spread, format_memory_spread, memory_spread, up
from hsmctl.lab_client.lab import LabRunner
from hsmctl.lab_client.values import CloneUser, LabClientHost, LabClone, LabNode, LabStatus

_CONFLICTING_VARIABLES = ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_CA_BUNDLE")
"""Variables that would make an AWS client use another endpoint or other credentials."""
_NODE_MARKS = {"running": Mark.REPORTED, "stopped": Mark.ATTENTION}


@dataclass(frozen=True, slots=True, kw_only=True)
class LabReport:
    """The state of the lab, as `lab status` prints it."""

    running: bool
    healthy: bool
    """Whether the lab is running and none of its parts needs a restart."""
    folder: str
    endpoint_url: str | None
    pid: int | None
    """Process id of the supervisor."""
    env: Mapping[str, str]
    """Environment variables that make any AWS client use the lab."""
    clusters: tuple[str, ...]
    nodes: tuple[LabNode, ...]
    pss: Spread | None
    """The memory use (proportional set size) of the HSM processes; None if it is not known."""
    network: str | None
    """How the first client host is connected to the HSMs, such as `peering`."""
    client_host: LabClientHost | None
    client_hosts: tuple[LabClientHost, ...] = ()
    """All client hosts; `client_host` is the first."""


@verb("down", "hsmctl lab down", aliases=("stop",))
def down(session: Session) -> int:
    """Stop the lab and keep its state."""
    session.without_context.use(LabRunner).down()
    session.out.say("the lab is stopped; start it again with: hsmctl lab up")
    return ExitCode.OK


@verb("status", "hsmctl lab status", "hsmctl lab status -o json --query running")
def status(session: Session) -> int:
    """Show the state of the lab; exit code 1 if a part is not running."""
    lab_status = session.without_context.use(LabRunner).status()
    # A lab that another version of hsmctl has started needs a restart.
    if outdated := outdated_lab_error(session.without_context.settings.lab_home):
        session.out.say(f"{outdated}: {outdated.hint}")
    return session.show_local(
        STATUS, _build_report(lab_status), ContextKind.LAB, ExitCode.OK if lab_status.healthy else ExitCode.NO
    )


@verb("env", 'eval "$(hsmctl lab env)"', "hsmctl lab env -o json")
def env(session: Session) -> int:
    """Print the environment variables that make any AWS client use the lab."""
    lab_status = session.without_context.use(LabRunner).status()
    if not lab_status.running:
        raise Conflict("the lab is not running", f"its folder is {lab_status.folder}", "hsmctl lab up")
    return session.show_local(ENV, lab_status.env, ContextKind.LAB)


@verb("reset", "hsmctl lab reset --yes", aliases=("destroy",))
@click.option("--yes", is_flag=True, help="Confirm: all keys of the lab are deleted.")
def reset(session: Session, *, yes: bool) -> int:
    """Stop the lab and delete it with all its keys.

    To keep its state use `lab down`.
    """
    if not yes:
        raise UsageError("lab reset needs --yes", "it deletes all keys of the lab", "hsmctl lab reset --yes")
    session.without_context.use(LabRunner).reset()
    session.out.say("deleted the lab; to create a new one: hsmctl lab up")
    return ExitCode.OK


@verb("logs", "hsmctl lab logs", rare=True)
def logs(session: Session) -> int:
    """Print the log of the lab's supervisor and HSMs."""
    return session.show_local(LOGS, tuple(session.without_context.use(LabRunner).logs()), ContextKind.LAB)


@verb(
    "clone-for", 'eval "$(hsmctl lab clone-for nginx)"', "hsmctl lab clone-for nginx --out /srv/hsm -o json", rare=True
)
@click.argument("name")
@click.option("--crypto-user", metavar="NAME", default="", help="User whose keys the copy has. Default: ops_cu.")
@click.option("--out", metavar="FOLDER", help="Folder for the copy. Default: in the lab's folder.")
@click.option(
    "--owner", cls=Rare, metavar="USER", default="", help="Account that runs the program; needs --out and root."
)
@click.option("--as-token", is_flag=True, help="Print the copy as a token of the context NAME, in TOML.")
def clone_for(session: Session, name: str, crypto_user: str, out: str | None, owner: str, *, as_token: bool) -> int:
    """Copy the lab's keys for another program, such as nginx, and print the variables it needs.

    The copy has the keys that one crypto user owns or that are shared with it, and follows their changes. A name that
    already has a copy keeps it.
    """
    user = CloneUser(owner=owner, crypto_user=crypto_user.lower())
    clone = session.without_context.use(LabRunner).clone_for(name, out, user)
    if session.out.format not in (Format.JSON, Format.JSONL):
        session.out.say(f"{clone.name} has the keys of {clone.crypto_user} in {clone.cluster_id}")
    view = replace(CLONE, lines=_token_lines) if as_token else CLONE
    return session.show_local(view, clone, ContextKind.LAB)


def _token_lines(clone: LabClone, _: Page) -> Iterator[str]:
    """Yield TOML that adds the copied keys to hsmctl's configuration as a PKCS#11 token."""
    quoted = {name: json.dumps(value, ensure_ascii=False) for name, value in clone.env.items()}
    yield ""
    yield f"[[context.{json.dumps(clone.name)}.tokens]]"
    yield 'name = "copy"'
    yield f"module = {quoted['PKCS11_MODULE']}"
    yield f"label = {quoted['PKCS11_TOKEN']}"
    yield f"environment = {{ SOFTHSM2_CONF = {quoted['SOFTHSM2_CONF']} }}"
    yield f"password = {{ file = {quoted['PKCS11_PIN_FILE']} }}"


noun = Noun(
    "lab",
    "Run an emulated CloudHSM on this machine.",
    up,
    down,
    status,
    env,
    context,
    reset,
    logs,
    fault.noun,
    scenario.noun,
    clone_for,
)


def _build_report(status: LabStatus) -> LabReport:
    return LabReport(
        running=status.running,
        healthy=status.healthy,
        folder=status.folder,
        endpoint_url=status.endpoint_url,
        pid=status.pid,
        env=status.env,
        clusters=status.clusters,
        nodes=status.nodes,
        pss=memory_spread(status),
        network=status.options.network if status.options else None,
        client_host=status.client_host,
        client_hosts=status.client_hosts,
    )


def _status_lines(lab: LabReport, page: Page) -> Iterator[str]:
    """Yield the text of `lab status`. Memory is the smallest, median and largest use of the HSM processes."""
    if lab.healthy:
        mark = Mark.REPORTED
    elif lab.running:
        mark = Mark.BAD
    else:
        mark = Mark.ATTENTION
    running_text = "running" if lab.healthy else "running, but some components need a restart"
    yield f"{mark.glyph} the lab is {running_text if lab.running else 'not running'}"
    yield ""
    yield from details(
        [
            ("folder", lab.folder),
            ("endpoint", lab.endpoint_url or ""),
            ("supervisor", f"process {lab.pid}" if lab.pid else ""),
            ("clusters", " ".join(lab.clusters)),
            ("memory", format_memory_spread(lab.pss) if lab.pss else ""),
            ("network", lab.network or ""),
            ("client host", _describe_client_host(lab.client_host) if lab.client_host else ""),
            ("cloudhsm-cli", lab.client_host.cli if lab.client_host else ""),
            *((host.name, f"{_describe_client_host(host)} ({host.network})") for host in lab.client_hosts[1:]),
        ]
    )
    if lab.nodes:
        yield ""
        yield from _node_table(lab.nodes, page)


def _describe_client_host(client: LabClientHost) -> str:
    """Return the SSH command for a running client host, or else its state."""
    ssh_command = shell_line(t"ssh -F {client.ssh_config} {client.name}")
    texts_by_state = {
        "running": ssh_command,
        "missing": "no sshd on this machine; install the package openssh-server",
        "refused": "a trial login to sshd failed, so the client is local",
    }
    return texts_by_state.get(client.state, client.state)


def _node_table(nodes: Sequence[LabNode], page: Page) -> list[str]:
    """Return the table of the emulated HSMs.

    PENDING counts the changes on other HSMs that are not yet replicated to this one. QUARANTINE counts the objects that
    a killed process left unfinished, which were set aside at the next start. FAULTS names the injected faults.
    """
    columns: tuple[Column[LabNode], ...] = (
        Column(title="", cell=lambda row: _NODE_MARKS.get(row.state, Mark.BAD).glyph),
        Column(title="HSM", cell=lambda row: row.hsm_id, shrinks=True),
        Column(title="STATE", cell=lambda row: row.state),
        Column(title="AZ", cell=lambda row: row.zone),
        Column(title="ADDRESS", cell=lambda row: row.address),
        Column(title="PID", cell=lambda row: str(row.pid or "–"), right=True),
        Column(title="MEMORY (MIB)", cell=lambda row: f"{row.pss_kib / 1024:.1f}" if row.pss_kib else "–", right=True),
        Column(title="PENDING", cell=lambda row: pluralize(row.waiting, "change") if row.waiting else ""),
        Column(title="QUARANTINE", cell=lambda row: pluralize(row.quarantined, "object") if row.quarantined else ""),
        Column(title="FAULTS", cell=lambda row: " ".join(row.faults)),
        Column(title="CLUSTER", cell=lambda row: row.cluster_id, wide=True),
    )
    return table(columns, nodes, wide=page.wide, width=page.width)


def _export_lines(variables: Mapping[str, str]) -> list[str]:
    """Return the lines with which a POSIX shell sets these variables and unsets conflicting ones."""
    unset = [f"unset {name}" for name in _CONFLICTING_VARIABLES if name not in variables]
    return [*unset, *(posix_line(t"export {name}={value}") for name, value in variables.items())]


STATUS: View[LabReport] = View(
    schema="lab.status@1",
    document=LabReport,
    lines=_status_lines,
    names=lambda lab: lab.clusters,
    items=lambda lab: lab.nodes,
)
ENV: View[Mapping[str, str]] = View(
    schema="lab.env@1", document=Mapping[str, str], lines=lambda env, _: _export_lines(env), names=lambda env: env
)
CLONE: View[LabClone] = View(
    schema="lab.clone-for@1",
    document=LabClone,
    lines=lambda clone, _: [posix_line(t"export {name}={value}") for name, value in clone.env.items()],
    names=lambda clone: [clone.name],
)
LOGS: View[tuple[str, ...]] = View(
    schema="lab.logs@1",
    document=tuple[str, ...],
    lines=lambda logs, _: logs,
    names=lambda logs: logs,
    items=lambda logs: logs,
)
