"""`hsmctl lab up`: starts the lab, and creates its cluster.

The cluster is created with the same steps as a real one, and an interrupted `lab up` continues where it stopped. This
file checks the options and prints the result; `LabRunner` does the work.
"""

from collections.abc import Iterator
from dataclasses import dataclass, fields, replace

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import ContextKind
from hsmctl.base.text_format import pluralize
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import LONG, verb, was_typed
from hsmctl.cli.view import Page, View
from hsmctl.lab_client.lab import LabRunner
from hsmctl.lab_client.values import DEMO, LAB_NETWORKS, LabOptions, LabStatus
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named


@dataclass(frozen=True, slots=True, kw_only=True)
class Spread:
    """The smallest, median and largest memory use of the HSM processes, in KiB."""

    minimum: int
    median: int
    maximum: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LabUp:
    """What `lab up` created, and the time it took."""

    clusters: tuple[str, ...]
    hsms: int
    seconds: float
    """Time until the cluster was ACTIVE with all its HSMs."""
    pss: Spread | None
    """The memory use (proportional set size) of the HSM processes; None if it is not known."""


@verb(
    "up",
    "hsmctl lab up",
    "hsmctl lab up --demo",
    "hsmctl lab up --hsms 32 --azs 4 --seed-keys 200",
    "hsmctl lab up --network all",
    "hsmctl lab up --mode NON_FIPS",
    "hsmctl lab up --empty --clients 3 --closed-groups",
    "hsmctl lab up --workload --key-changes 6000",
    "hsmctl lab up --slow",
    "hsmctl lab up --hardened",
    limit=LONG,
    repeats=True,
    aliases=("start",),
)
@click.option("--hsms", type=click.IntRange(1, 32), default=3, show_default=True, help="Number of HSMs.")
@click.option(
    "--zones",
    "--azs",
    "azs",
    type=click.IntRange(1, 6),
    default=3,
    show_default=True,
    help="Number of Availability Zones.",
)
@click.option("--type", "hsm_type", cls=Rare, default=CURRENT_TYPE.name, show_default=True, help="HSM type.")
@click.option(
    "--mode",
    type=click.Choice(["FIPS", "NON_FIPS"], case_sensitive=False),
    default="FIPS",
    show_default=True,
    help="Mode of the cluster.",
)
@click.option(
    "--delay",
    cls=Rare,
    type=Seconds(),
    default="0",
    show_default=True,
    help="Time each cluster or HSM state change takes.",
)
@click.option("--seed-keys", type=click.IntRange(0), default=200, show_default=True, help="Number of keys to create.")
@click.option(
    "--network",
    type=click.Choice(LAB_NETWORKS),
    default=LAB_NETWORKS[0],
    show_default=True,
    help="Connection between the first client host and the HSMs. all: a host each for same-vpc, peering, vpn, dx.",
)
@click.option(
    "--clients",
    type=click.IntRange(1, 16),
    default=1,
    show_default=True,
    help="Number of client hosts; every second one is in a peered VPC.",
)
@click.option("--closed-groups", is_flag=True, help="Admit nobody to a new cluster's security group, as AWS does.")
@click.option("--workload", is_flag=True, help="Run applications that create, use and delete keys.")
@click.option(
    "--key-changes",
    cls=Rare,
    type=click.IntRange(1, 36_000),
    default=600,
    show_default=True,
    help="With --workload: token keys created or deleted in an hour.",
)
@click.option(
    "--copy-time",
    cls=Rare,
    type=Seconds(),
    default="10s",
    show_default=True,
    help="With --workload: longest time a new key takes to reach another HSM.",
)
@click.option("--slow", is_flag=True, help="Answer as late as a slow but healthy account; also for an existing lab.")
@click.option(
    "--slow-factor",
    cls=Rare,
    type=click.IntRange(0, 10),
    default=1,
    show_default=True,
    help="Multiply the delays of --slow, which this implies; 0 removes them.",
)
@click.option(
    "--hardened", is_flag=True, help="Set up admins with MFA, quorums of 2 of 3, mutual TLS and trusted wrapping keys."
)
@click.option("--demo", is_flag=True, help="Give a new lab applications, two client hosts and a day of history.")
@click.option("--empty", is_flag=True, help="Create subnets and a client host, but no cluster.")
def up(
    session: Session,
    hsms: int,
    azs: int,
    hsm_type: str,
    mode: str,
    delay: float,
    seed_keys: int,
    network: str,
    clients: int,
    key_changes: int,
    copy_time: float,
    slow_factor: int,
    *,
    closed_groups: bool,
    workload: bool,
    slow: bool,
    hardened: bool,
    demo: bool,
    empty: bool,
) -> int:
    """Start or repair the lab, with an ACTIVE cluster unless --empty is given.

    An existing lab keeps the options it was created with. With --hsms 1 the key availability check is off.
    """
    connection = session.without_context
    options = LabOptions(
        hsms=hsms,
        zones=azs,
        hsm_type=hsm_type,
        delay=delay,
        seed_keys=seed_keys,
        network=network,
        mode=mode,
        clients=clients,
        closed_groups=closed_groups,
    )
    _check_workload(workload=workload, empty=empty)
    if demo and empty:
        raise UsageError("--demo with --empty", "the history needs the lab's cluster", "leave out one of them")
    if workload:
        options = replace(options, key_changes=key_changes, copy_time=copy_time)
    existing_options = connection.use(LabRunner).status().options
    if demo and existing_options is None:
        existing_options = DEMO
    options = _merge_with_existing(options, existing_options)
    if hardened:
        _check_can_harden(options, empty=empty)
    began = connection.clock.monotonic()
    for line in connection.use(LabRunner).up(options, empty=empty):
        session.out.say(line)
    if hardened:
        connection.use(LabRunner).harden()
        session.out.say("hardened: the keys of the admins admin, alice and bob are in the lab's folder secrets")
    elapsed_seconds = connection.clock.monotonic() - began
    if slow or was_typed("slow_factor"):
        connection.use(LabRunner).slow_down(slow_factor)
    status = connection.use(LabRunner).status()
    if status.slow_factor:
        session.out.say(f"delays of a slow account, factor {status.slow_factor:g} (--slow-factor 0 removes them)")
    result = LabUp(
        clusters=status.clusters, hsms=len(status.nodes), seconds=round(elapsed_seconds, 2), pss=memory_spread(status)
    )
    return session.show_local(UP, result, ContextKind.LAB)


def memory_spread(status: LabStatus) -> Spread | None:
    """Return the range of the HSM processes' memory use; None if it is not known for any."""
    sizes = sorted(node.pss_kib for node in status.nodes if node.pss_kib is not None)
    if sizes:
        return Spread(minimum=sizes[0], median=sizes[len(sizes) // 2], maximum=sizes[-1])
    return None


def format_memory_spread(pss: Spread) -> str:
    """Format the memory use in one line, in MiB."""
    return " / ".join(f"{size / 1024:.1f}" for size in (pss.minimum, pss.median, pss.maximum)) + " MiB (min/median/max)"


def _check_workload(*, workload: bool, empty: bool) -> None:
    if workload and empty:
        raise UsageError("--workload with --empty", "the applications need the lab's cluster", "leave out one of them")
    if not workload and (was_typed("key_changes") or was_typed("copy_time")):
        raise UsageError("--key-changes or --copy-time", "they apply only to a lab with applications", "add --workload")


def _check_can_harden(options: LabOptions, *, empty: bool) -> None:
    """Raise UsageError if the lab cannot be hardened. A lab with `key_changes` above 0 runs applications."""
    if empty:
        raise UsageError("--hardened with --empty", "there is no cluster to harden", "leave out one of them")
    if options.key_changes:
        why = "the lab's applications have no client certificate"
        raise UsageError("--hardened with --workload or --demo", why, "use a lab without applications")
    if not type_named(options.hsm_type).has_mtls:
        raise UsageError(f"--hardened with {options.hsm_type}", "that type has no mutual TLS", "leave out one of them")


def _merge_with_existing(requested: LabOptions, existing: LabOptions | None) -> LabOptions:
    """Return the options of the existing lab, overridden by those that the user gave on the command line.

    An existing lab cannot change its options, and its start is refused if the result differs from them. Defaults must
    therefore not override anything: after `lab up --hsms 5`, a plain `lab up` keeps five HSMs, while `lab up --hsms 3`
    is refused.

    Args:
        existing: The options of the existing lab, or the preset `DEMO` for a new demo lab. If it is None, there is no
            lab yet and the requested options are returned.
    """
    typed_names = {name for name in _PARAMETER_NAMES if was_typed(_PARAMETER_NAMES[name])}
    if existing and requested.key_changes and not existing.key_changes:
        typed_names.add("key_changes")  # --workload is not ignored for a lab without one
    return replace(existing or requested, **{name: getattr(requested, name) for name in typed_names})


_PARAMETER_NAMES = {option_field.name: option_field.name for option_field in fields(LabOptions)} | {"zones": "azs"}
"""The name of the command's parameter for each field of `LabOptions`."""


def _up_lines(result: LabUp, page: Page) -> Iterator[str]:
    ready = f"{Mark.REPORTED.glyph} The lab is ready ({result.seconds:.1f} s)"
    if not result.clusters:
        yield f"{ready}, without a cluster"
        yield "next: hsmctl --lab ui, then press + to create a cluster"
        return
    yield f"{ready}: {', '.join(result.clusters)} is ACTIVE with {pluralize(result.hsms, 'HSM')}"
    if result.pss and page.wide:
        yield f"  memory per HSM: {format_memory_spread(result.pss)}"
    yield "next: hsmctl --lab ui, or hsmctl --lab status"


UP: View[LabUp] = View(schema="lab.up@1", document=LabUp, lines=_up_lines, names=lambda result: result.clusters)
