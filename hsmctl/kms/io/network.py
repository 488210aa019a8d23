"""Reads the route tables and the security group of a cluster from EC2."""

from __future__ import annotations

from collections.abc import Collection

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.control_plane import rows
from hsmctl.aws.errors import translated
from hsmctl.connection import Service
from hsmctl.net.rules.json_row import Row
from hsmctl.net.rules.security_group import SecurityGroup


class AwsStoreNetwork(Service):
    """The network of a cluster, as KMS needs it."""

    def public_subnets(self, cluster: Cluster) -> Collection[str]:
        """The subnets with a route to an internet gateway; a subnet without a table of its own has the main one."""
        chosen = [{"Name": "vpc-id", "Values": [cluster.vpc_id]}]
        with translated("ec2:DescribeRouteTables"):
            tables = rows(self.aws.client("ec2").describe_route_tables, "RouteTables", Filters=chosen)
        public = {
            "main" if association.get("Main") else association.get("SubnetId"): any(
                route.get("GatewayId", "").startswith("igw-") for route in table.get("Routes", ())
            )
            for table in tables
            for association in table.get("Associations", ())
        }
        return [subnet for subnet in cluster.subnets.values() if public.get(subnet, public.get("main"))]

    def group(self, cluster: Cluster) -> SecurityGroup | None:
        """The cluster's security group; None if it was deleted."""
        chosen = [{"Name": "group-id", "Values": [cluster.security_group]}]
        with translated("ec2:DescribeSecurityGroups"):
            found = rows(self.aws.client("ec2").describe_security_groups, "SecurityGroups", Filters=chosen)
        if found:
            return SecurityGroup.read(Row(found[0], cluster.security_group), {})
        return None
