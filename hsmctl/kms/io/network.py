"""Reads the route tables and the security group of a CloudHSM cluster from EC2.

KMS can connect a key store only to a cluster with private subnets and a suitable security group. `store_checks.py`
fetches these facts here, and `rules/preflight.py` judges them.
"""

from collections.abc import Collection

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.control_plane import rows
from hsmctl.aws.errors import aws_errors
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.connection import Service
from hsmctl.net.rules.json_row import Row
from hsmctl.net.rules.security_group import SecurityGroup


class AwsStoreNetwork(Service):
    """Reads the parts of a cluster's network that matter to a KMS key store."""

    def public_subnets(self, cluster: Cluster) -> Collection[str]:
        """Return the cluster's subnets that have a route to an internet gateway."""
        return self.use(AwsClusterPlacement).public_subnets(cluster.vpc_id, cluster.subnets.values())

    def group(self, cluster: Cluster) -> SecurityGroup | None:
        """Return the cluster's security group, or None if it was deleted."""
        filters = [{"Name": "group-id", "Values": [cluster.security_group]}]
        with aws_errors("ec2:DescribeSecurityGroups"):
            groups = rows(self.aws.client("ec2").describe_security_groups, "SecurityGroups", Filters=filters)
        if groups:
            return SecurityGroup.read(Row(groups[0], cluster.security_group), {})
        return None
