"""The field for the subnets of a new cluster, which takes one subnet in each AZ of one VPC."""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldValues, Pick
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.creation_checks import ClusterSubnet
from hsmctl.screens.forms.job import FormSituation


def subnets_field(situation: FormSituation, original: Cluster | None) -> Field:
    """Return the field for subnets: folded if the context or the original cluster has them, else a list."""
    field = replace(
        situation.form["subnets"], setting="subnets", label="Subnets", help="One subnet in each AZ, all in one VPC."
    )
    if situation.connection.context.subnets:
        return replace(field, rare=True, usual="those of the context")
    if original:
        return replace(field, rare=True, usual="those of the original")
    try:
        subnets = situation.connection.use(AwsClusterPlacement).subnets(["subnet-*"])  # a filter of EC2
    except HsmctlError:
        subnets = ()
    by_vpc = sorted(subnets, key=lambda subnet: (subnet.vpc_id, subnet.zone))
    picks = tuple(_subnet_pick(subnet, subnets) for subnet in by_vpc)
    return replace(field, picks=picks, required=bool(picks) and "backup" not in situation.typed)


def with_conflict_remark(field: Field, values: FieldValues) -> Field:
    """Refuse typed subnets that the list would not have offered together."""
    chosen = values.get(field.name, ())
    if any(pick.value in chosen and not pick.excludes.isdisjoint(chosen) for pick in field.picks):
        return replace(field, remark=(Mark.BAD, "Use one subnet in each AZ, all in one VPC"))
    return field


def _subnet_pick(subnet: ClusterSubnet, subnets: Sequence[ClusterSubnet]) -> Pick:
    """Return a subnet as a choice. Its AZ and range come first, because a narrow list cuts the end."""
    facts = (f"{subnet.zone.rpartition('-')[2]} {subnet.cidr}".strip(), subnet.name, subnet.vpc_id)
    others = (other for other in subnets if other is not subnet)
    conflicts = (other.subnet_id for other in others if other.zone == subnet.zone or other.vpc_id != subnet.vpc_id)
    return Pick(subnet.subnet_id, meaning=" · ".join(filter(None, facts)), excludes=frozenset(conflicts))
