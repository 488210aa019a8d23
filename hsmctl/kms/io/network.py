"""Reads the route tables and the security group of a CloudHSM cluster from EC2.

KMS can connect a key store only to a cluster with private subnets and a suitable security group. `store_checks.py`
fetches these facts here, and `rules/preflight.py` judges them.
"""

from __future__ import annotations

from collections.abc import Collection

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.control_plane import rows
from hsmctl.aws.errors import aws_errors
from hsmctl.connection import Service
from hsmctl.net.rules.json_row import Row
from hsmctl.net.rules.security_group import SecurityGroup


class AwsStoreNetwork(Service):
    """Reads the parts of a cluster's network that matter to a KMS key store."""

    def public_subnets(self, cluster: Cluster) -> Collection[str]:
        """Return the cluster's subnets that have a route to an internet gateway.

        A subnet without its own route table uses the VPC's main one.
        """
        filters = [{"Name": "vpc-id", "Values": [cluster.vpc_id]}]
        with aws_errors("ec2:DescribeRouteTables"):
            tables = rows(self.aws.client("ec2").describe_route_tables, "RouteTables", Filters=filters)
        is_public = {
            "main" if association.get("Main") else association.get("SubnetId"): any(
                route.get("GatewayId", "").startswith("igw-") for route in table.get("Routes", ())
            )
            for table in tables
            for association in table.get("Associations", ())
        }
        return [subnet for subnet in cluster.subnets.values() if is_public.get(subnet, is_public.get("main"))]

    def group(self, cluster: Cluster) -> SecurityGroup | None:
        """Return the cluster's security group, or None if it was deleted."""
        filters = [{"Name": "group-id", "Values": [cluster.security_group]}]
        with aws_errors("ec2:DescribeSecurityGroups"):
            groups = rows(self.aws.client("ec2").describe_security_groups, "SecurityGroups", Filters=filters)
        if groups:
            return SecurityGroup.read(Row(groups[0], cluster.security_group), {})
        return None
