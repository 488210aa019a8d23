"""The cloudhsmv2 calls that change a cluster's backup retention, HSM type and tags.

Each request is sent only once.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

from hsmctl.aws.errors import aws_errors
from hsmctl.connection import Service


class AwsClusterEdits(Service):
    """Edits clusters; a change is sent once."""

    def set_backup_retention(self, cluster_id: str, days: int) -> None:
        """Change the backup retention."""
        policy = {"Type": "DAYS", "Value": str(days)}
        with aws_errors("cloudhsm:ModifyCluster"):
            self._client.modify_cluster(ClusterId=cluster_id, BackupRetentionPolicy=policy)

    def change_type(self, cluster_id: str, hsm_type: str) -> None:
        """Start to migrate all HSMs to another type, or to roll back."""
        with aws_errors("cloudhsm:ModifyCluster"):
            self._client.modify_cluster(ClusterId=cluster_id, HsmType=hsm_type)

    def tag(self, resource_id: str, tags: Mapping[str, str]) -> None:
        """Set these tags."""
        tag_list = [{"Key": name, "Value": value} for name, value in tags.items()]
        with aws_errors("cloudhsm:TagResource"):
            self._client.tag_resource(ResourceId=resource_id, TagList=tag_list)

    def untag(self, resource_id: str, names: Sequence[str]) -> None:
        """Remove these tags; missing ones are ignored."""
        with aws_errors("cloudhsm:UntagResource"):
            self._client.untag_resource(ResourceId=resource_id, TagKeyList=list(names))

    @cached_property
    def _client(self) -> Any:  # noqa: ANN401 - one client for all operations
        return self.aws.cloudhsm_for_changes()
