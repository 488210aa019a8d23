"""Classifies the error of a client host that hsmctl had to skip when it looked for one to reach a cluster.

`HostChoice` passes each error to `skipped_host`. The resulting `SkippedHost` has the message (`says`) and the fix for
the operator, and flags that decide who hears of it:

`is_broken`: the host has a fault, so the operator gets a notice. Other skipped hosts may be as they are intended.

`may_be_stopped`: the host itself did not answer. `status` does not count that as a problem if another host works.

`is_cut_off`: the host answers and has the cluster's addresses, but did not connect to the HSMs. This is stored.

`is_stranded`: the host is meant for the cluster, but none of its configured addresses is an HSM any more.
"""

from collections.abc import Mapping

from hsmctl.base.command import Command
from hsmctl.base.errors import Denied, DeviceError, HsmctlError, TimedOut, Unreachable, UsageError
from hsmctl.host.rules.client_check import DamagedConfiguration
from hsmctl.host.rules.serving import NotServing, SkippedHost, configure_command
from hsmctl.token.rules.agent_host import Unprepared


class SessionFailure(Unreachable):
    """hsmctl's own session to a host failed, which says nothing about that host's connection to the HSMs."""


class HostDown(SessionFailure):
    """No SSH connection to a host could be opened, as when its instance is stopped."""


class NoShell(SessionFailure):
    """A session to a host gave no shell."""


class ConnectionLost(SessionFailure):
    """The session to a host ended or fell silent before its answer."""

    is_answer_lost = True


class WrongCa(Unreachable):
    """A client has the addresses of a cluster, but does not trust its CA."""


class Overtaken(TimedOut):
    """A host was still silent when another had connected. It may only be slow."""


def is_cut_short(error: HsmctlError, *, has_time_left: bool) -> bool:
    """Return whether a test on a host ended with the connection to it, or with the command's time.

    That says nothing about the host. A program that stays silent while time is left has hung.
    """
    return isinstance(error, SessionFailure) or (isinstance(error, TimedOut) and not has_time_left)


def naming_every_host(cluster_id: str, errors: Mapping[str, HsmctlError], leading: HsmctlError) -> HsmctlError:
    """Return an error of the kind and with the hint of `leading`, which names each host with its own cause."""
    if len(errors) == 1:
        return leading
    reasons = "; ".join(f"{host}: " + str(error).removeprefix(f"{host}: ") for host, error in errors.items())
    return type(leading)(f"no client host can be used for {cluster_id}", reasons, leading.hint)


def skipped_host(
    name: str, cluster_id: str, error: HsmctlError, *, serves: bool, has_other_hosts: bool
) -> SkippedHost | None:
    """Describe why a host was skipped; None if it is not a host of this cluster.

    `Unprepared` never makes a host broken or cut off: it only lacks something that hsmctl's key operations need, such
    as Python.

    Args:
        serves: Whether the host had been found to be configured for the cluster before it failed.
        has_other_hosts: Whether the cluster has more client hosts, which a fix may then cover too.
    """
    fix = Command("client check", name, cluster=cluster_id)
    if isinstance(error, NotServing):
        verdict = error.verdict
        if verdict is None or verdict.other_clusters:
            return None
        if verdict.is_stranded:
            fix = configure_command(cluster_id, name, has_other_hosts=has_other_hosts)
        lacks_addresses = verdict.is_stranded or verdict.is_unconfigured
        says = f"{name} {verdict.why}"
        return SkippedHost(
            name=name,
            says=says,
            is_stranded=verdict.is_stranded,
            lacks_addresses=lacks_addresses,
            is_broken=lacks_addresses,
            fix=fix,
        )
    if isinstance(error, Overtaken):
        return SkippedHost(name=name, says=f"{name} gave {error}", is_broken=True, may_be_stopped=not serves, fix=fix)
    if isinstance(error, ConnectionLost) or (serves and isinstance(error, SessionFailure)):
        return SkippedHost(name=name, says=f"{name} could not be asked ({error})", is_broken=True, fix=error.hint)
    is_unprepared = isinstance(error, Unprepared)
    has_addresses = serves or isinstance(error, WrongCa)
    if has_addresses and isinstance(error, Unreachable | DeviceError) and not is_unprepared:
        says = f"{name} did not connect to the HSMs ({error.why or error})"
        has_wrong_ca = isinstance(error, WrongCa)
        return SkippedHost(name=name, says=says, is_broken=True, is_cut_off=True, has_wrong_ca=has_wrong_ca, fix=fix)
    is_broken = (
        serves or isinstance(error, Unreachable | Denied | UsageError | DamagedConfiguration)
    ) and not is_unprepared
    return SkippedHost(
        name=name,
        says=f"{name} could not be asked ({error})",
        is_broken=is_broken,
        may_be_stopped=isinstance(error, HostDown),
        fix=error.hint or fix,
    )
