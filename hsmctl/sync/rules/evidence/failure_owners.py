"""Says whose fault it is that a check could not read a source, from the error and from how far the check had come.

The answer is stored with the finding, and `state/rules/ownership.py` decides by it whom the failure alarms.
"""

from collections.abc import Sequence

from hsmctl.base.errors import (
    Conflict,
    Denied,
    DeviceError,
    HsmctlError,
    LoginBlocked,
    PinRefused,
    TimedOut,
    UsageError,
)
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.serving import NotServed, SkippedHost
from hsmctl.host.rules.skipped_hosts import SessionFailure
from hsmctl.state.rules.observation import Whose


def whose_access(error: HsmctlError) -> Whose:
    """Return whose fault a refusal or a silence is. A refusal is meant for this machine's key, role or settings."""
    return Whose.OBSERVER if isinstance(error, Denied | UsageError) else Whose.HOST_OR_OBSERVER


def whose_report(error: HsmctlError) -> Whose:
    """Return whose fault it is that cloudhsm-cli failed on a host that had answered and is set up for the cluster."""
    if isinstance(error, Denied | TimedOut | SessionFailure):
        return whose_access(error)
    return Whose.HOST


def whose_search(error: HsmctlError, hosts: Sequence[str], skipped: Sequence[SkippedHost]) -> Whose:
    """Return whose fault it is that none of these client hosts could be used.

    Hosts that all serve other clusters were either switched, or this machine's settings lack the right one.
    """
    if any(host.is_cut_off or host.lacks_addresses for host in skipped):
        return Whose.HOST
    if set(hosts) <= {LOCAL}:
        return Whose.OBSERVER
    if isinstance(error, Conflict) and not isinstance(error, NotServed) and LOCAL not in hosts:
        return Whose.HOST  # it has answered that cloudhsm-cli or its configuration is missing or damaged
    return whose_access(error)


def whose_login(error: HsmctlError, *, is_in_aws: bool) -> Whose:
    """Return whose fault it is that a crypto user did not log in. Only a password in AWS is the whole team's."""
    if not is_in_aws:
        return Whose.OBSERVER
    return Whose.CLUSTER if isinstance(error, PinRefused | LoginBlocked) else whose_access(error)


def whose_listing(error: HsmctlError) -> Whose:
    """Return whose fault it is that a crypto user's keys were not listed, if its password was not the reason."""
    return Whose.CLUSTER if isinstance(error, Conflict | DeviceError) else whose_access(error)
