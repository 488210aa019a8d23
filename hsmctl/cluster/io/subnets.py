"""Reads what limits where clusters and HSMs can be created: subnets, zones and quotas.

The data comes from EC2 and Service Quotas, and goes into the preconditions of plans that create a cluster or an HSM.
Zones and quotas are optional: if AWS does not give them, the methods return no zones and the documented default quota.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from hsmctl.aws.control_plane import rows
from hsmctl.aws.errors import aws_errors
from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.rules.creation_checks import DOCUMENTED_CLUSTERS, DOCUMENTED_HSMS, ClusterSubnet, Quota
from hsmctl.connection import Service

_CLUSTER_QUOTA_CODE = "L-4B16B391"
_HSM_QUOTA_CODE = "L-95BA35D1"
"""Service Quotas' codes for clusters and HSMs per region and account."""


class AwsClusterPlacement(Service):
    """The subnets and the quota that limit where a cluster can be created."""

    def subnets(self, ids: Sequence[str]) -> tuple[ClusterSubnet, ...]:
        """Return the subnets with these ids; unknown ids are left out.

        Raises:
            Denied: IAM does not allow ec2:DescribeSubnets.
            Unreachable: EC2 did not answer.
        """
        # A filter leaves out unknown ids; with SubnetIds the whole request would fail.
        filters = [{"Name": "subnet-id", "Values": list(ids)}]
        with aws_errors("ec2:DescribeSubnets"):
            subnets = rows(self.aws.client("ec2").describe_subnets, "Subnets", Filters=filters)
        return tuple(_parse_subnet(subnet) for subnet in subnets)

    def public_subnets(self, vpc_id: str, ids: Iterable[str]) -> list[str]:
        """Return those of a VPC's subnets that have a route to an internet gateway.

        A subnet without its own route table uses the VPC's main one.
        """
        filters = [{"Name": "vpc-id", "Values": [vpc_id]}]
        with aws_errors("ec2:DescribeRouteTables"):
            tables = rows(self.aws.client("ec2").describe_route_tables, "RouteTables", Filters=filters)
        is_public = {
            "main" if association.get("Main") else association.get("SubnetId"): any(
                route.get("GatewayId", "").startswith("igw-") for route in table.get("Routes", ())
            )
            for table in tables
            for association in table.get("Associations", ())
        }
        return [subnet for subnet in ids if is_public.get(subnet, is_public.get("main"))]

    def hsm_zones(self) -> frozenset[str]:
        """Return the zones of CloudHSM's VPC endpoint service, where AWS's samples place HSMs; none if unknown."""
        try:
            with aws_errors("ec2:DescribeVpcEndpointServices"):
                name = f"com.amazonaws.{self.plane.region}.cloudhsmv2"
                services = rows(
                    self.aws.client("ec2").describe_vpc_endpoint_services, "ServiceDetails", ServiceNames=[name]
                )
        except HsmctlError:
            return frozenset()
        return frozenset(zone for service in services for zone in service.get("AvailabilityZones", ()))

    def quota(self, region: str | None = None) -> Quota:
        """Return the account's quota of clusters in a region, by default the one that hsmctl works in.

        If Service Quotas gives none, the result is the user guide's default, marked as `documented`.
        """
        return self._quota(_CLUSTER_QUOTA_CODE, "clusters", DOCUMENTED_CLUSTERS, region)

    def hsm_quota(self, region: str | None = None) -> Quota:
        """Return the account's quota of HSMs in a region, by default the context's."""
        return self._quota(_HSM_QUOTA_CODE, "hsms", DOCUMENTED_HSMS, region)

    def _quota(self, code: str, name: str, default: int, region: str | None) -> Quota:
        """Return a quota of the account; the documented default if Service Quotas gives none."""
        try:
            with aws_errors("servicequotas:ListServiceQuotas"):
                client = self.aws.client("service-quotas", region)
                quotas = rows(client.list_service_quotas, "Quotas", ServiceCode="cloudhsm")
        except HsmctlError:
            return Quota(default, documented=True)
        for quota in quotas:
            is_wanted = quota.get("QuotaCode") == code or quota.get("QuotaName", "").lower() == name
            if is_wanted and "Value" in quota:
                return Quota(int(quota["Value"]), documented=False)
        return Quota(default, documented=True)


def _parse_subnet(raw: Mapping[str, Any]) -> ClusterSubnet:
    tags = {tag.get("Key"): tag.get("Value", "") for tag in raw.get("Tags", ())}
    return ClusterSubnet(
        subnet_id=raw["SubnetId"],
        vpc_id=raw.get("VpcId", ""),
        zone=raw.get("AvailabilityZone", ""),
        free=raw.get("AvailableIpAddressCount"),
        ipv6=bool(raw.get("Ipv6CidrBlockAssociationSet")),
        name=tags.get("Name", ""),
        cidr=raw.get("CidrBlock", ""),
    )
