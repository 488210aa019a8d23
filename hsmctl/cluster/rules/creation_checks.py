"""Checks options, subnets, zones and quotas before a cluster or an HSM is created.

Except for `check_options`, which raises an error, the checks return `Precondition`s, which the plan shows as passed or
failed. The limits are from the user guide (create-cluster, CloudHSM quotas).
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from hsmctl.base.command import AwsCommand, OptionAdvice, waive
from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.plan import Precondition
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named

HSM_TYPE = CURRENT_TYPE.name
MODES = ("FIPS", "NON_FIPS")
NETWORK_TYPES = ("IPV4", "DUALSTACK")
RETENTION_DAYS = range(7, 380)
MAX_SUBNETS = 10
DOCUMENTED_CLUSTERS = 4
DOCUMENTED_HSMS = 6
"""Default quotas of clusters and HSMs per account and region; they can be raised (user guide, limits)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSubnet:
    """A subnet as EC2 describes it."""

    subnet_id: str
    vpc_id: str
    zone: str
    free: int | None
    """Number of free IP addresses."""
    ipv6: bool = False
    """Whether it has an IPv6 prefix."""
    name: str = ""
    """Its Name tag."""
    cidr: str = ""


@dataclass(frozen=True, slots=True)
class Quota:
    """A quota and where its value comes from."""

    value: int
    documented: bool
    """Whether it is the default from the user guide, not the account's own value."""


def check_options(hsm_type: str, mode: str, subnets: Sequence[str], days: int | None) -> None:
    """Refuse options that CloudHSM never accepts.

    Raises:
        UsageError: the HSM type cannot be created, the mode or retention is invalid, or the number of subnets is.
    """
    if month := type_named(hsm_type).not_created_since:
        raise UsageError(hsm_type, f"AWS stopped creating clusters of this type in {month}", f"--type {HSM_TYPE}")
    if mode not in MODES:
        raise UsageError(f"mode {mode}", f"the mode must be {' or '.join(MODES)}", "--mode FIPS")
    if not 1 <= len(subnets) <= MAX_SUBNETS:
        raise UsageError(f"{len(subnets)} subnets", f"a cluster needs 1 to {MAX_SUBNETS}", "give one --subnet per AZ")
    if days is not None and days not in RETENTION_DAYS:
        raise UsageError(f"{days} days", "the backup retention must be 7 to 379 days", "--retention 90")


def subnet_checks(
    wanted: Sequence[str], subnets: Sequence[ClusterSubnet], network_type: str
) -> tuple[Precondition, ...]:
    """Check the subnets: they exist, are in one VPC and different zones, and have free addresses and IPv6 if needed."""
    existing_ids = {subnet.subnet_id for subnet in subnets}
    subnets_per_zone = Counter(subnet.zone for subnet in subnets)
    vpcs = sorted({subnet.vpc_id for subnet in subnets})
    different_vpcs = []
    if len(vpcs) > 1:
        different_vpcs = vpcs
    checks = [
        _no_offenders_check(
            [subnet_id for subnet_id in wanted if subnet_id not in existing_ids],
            what="the subnets exist",
            problem="unknown subnets",
            fix=AwsCommand(t"ec2 describe-subnets"),
        ),
        _no_offenders_check(
            different_vpcs,
            what="the subnets are in one VPC",
            problem="the subnets are in different VPCs",
            fix="use subnets of one VPC",
        ),
        _no_offenders_check(
            [zone for zone, count in subnets_per_zone.items() if count > 1],
            what="each subnet is in a different AZ",
            problem="several subnets are in the same AZ",
            fix="use one subnet per AZ",
        ),
        _no_offenders_check(
            [subnet.subnet_id for subnet in subnets if subnet.free == 0],
            what="each subnet has a free address",
            problem="a subnet has no free address",
            fix="free some addresses, or use another subnet",
        ),
    ]
    if network_type == "DUALSTACK":
        ipv6_check = _no_offenders_check(
            [subnet.subnet_id for subnet in subnets if not subnet.ipv6],
            what="each subnet has an IPv6 prefix",
            problem="a subnet has no IPv6 prefix",
            fix="--network-type IPV4, or add an IPv6 prefix to the subnet",
        )
        checks.append(ipv6_check)
    return tuple(checks)


def _no_offenders_check(offenders: Sequence[str], *, what: str, problem: str, fix: str) -> Precondition:
    """Return a precondition that holds if there are no offenders, and otherwise names them."""
    return Precondition(what=what, problem=problem, holds=not offenders, why=", ".join(offenders), fix=fix)


def quota_check(cluster_count: int, quota: Quota) -> Precondition:
    """Check that the quota allows one more cluster. The documented default never refuses: it may have been raised."""
    origin = "documented default; Service Quotas could not be read" if quota.documented else "Service Quotas"
    return Precondition(
        what="the account's quota allows one more cluster",
        problem="the account's cluster quota is reached",
        holds=quota.documented or cluster_count < quota.value,
        unknown=quota.documented,
        why=f"{cluster_count} of {quota.value} clusters ({origin})",
        fix="request a higher quota: AWS console, Service Quotas, AWS CloudHSM",
    )


def hsm_quota_check(hsm_count: int, added_hsms: int, quota: Quota, alternative: str) -> Precondition:
    """Check that the quota allows these HSMs beside those that the region has; `alternative` is another fix."""
    fix = "request a higher quota: AWS console, Service Quotas, AWS CloudHSM"
    if alternative:
        fix = alternative + ", or " + fix
    origin = "documented default; Service Quotas could not be read" if quota.documented else "Service Quotas"
    usage = f"{hsm_count} of {quota.value} HSMs are used"
    if hsm_count > quota.value:
        usage = f"the region has {hsm_count} HSMs, the quota is {quota.value}"
    return Precondition(
        what=f"the account's quota allows {pluralize(added_hsms, 'more HSM')}",
        problem="the account's HSM quota is too low",
        holds=hsm_count + added_hsms <= quota.value,
        why=f"{usage}, and the plan needs {added_hsms} more ({origin})",
        fix=fix,
    )


def zones_check(subnets: Sequence[ClusterSubnet], unlisted_zones: Sequence[str] = ()) -> Precondition:
    """Check that the subnets are in two zones with CloudHSM: subnets cannot be added to a cluster later.

    Args:
        unlisted_zones: Those of the subnets' zones for which AWS does not list CloudHSM.
    """
    zones = sorted({subnet.zone for subnet in subnets})
    return Precondition(
        what="the subnets span at least 2 AZs",
        problem="fewer than 2 of the AZs have CloudHSM" if unlisted_zones else "the subnets cover only one AZ",
        holds=len(zones) - len(unlisted_zones) >= 2,
        why=", ".join(f"{zone} (not listed for CloudHSM)" if zone in unlisted_zones else zone for zone in zones),
        fix=OptionAdvice("add a --subnet", in_window="in the form, add a subnet")
        + " in another AZ (subnets cannot be added later), or "
        + waive("--allow-single-az"),
        waiver="--allow-single-az",
    )
