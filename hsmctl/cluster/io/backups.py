"""The cloudhsmv2 calls that copy, delete, undelete, retain and share backups.

A request that changes something is sent only once; reads are retried.
"""

import re
from contextlib import suppress
from functools import cached_property
from typing import Any

from hsmctl.aws import control_plane as answers
from hsmctl.aws.cluster import Backup
from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import CloudHsmRefusal, aws_errors
from hsmctl.connection import Service

_SAYS_NO_POLICY = re.compile(
    r"\b(no|not have an?y?) (resource.?)?policy|policy (was |is )?(not found|does not exist|not attached)",
    re.IGNORECASE,
)


class AwsBackups(Service):
    """Changes the backups of this region, and reads their copies and their sharing."""

    def copy(self, backup_id: str, region: str) -> None:
        """Start a copy to another region; AWS does not return the id of the copy."""
        with aws_errors("cloudhsm:CopyBackupToRegion"):
            self._client_for_changes.copy_backup_to_region(BackupId=backup_id, DestinationRegion=region)

    def copies(self, backup_id: str, region: str) -> tuple[Backup, ...]:
        """Return the copies of a backup in another region."""
        return self._describe_backups(region, Filters={"sourceBackupIds": [backup_id]})

    def delete(self, backup_id: str) -> None:
        """Delete the backup; AWS keeps it for 7 days."""
        with aws_errors("cloudhsm:DeleteBackup"):
            self._client_for_changes.delete_backup(BackupId=backup_id)

    def restore(self, backup_id: str) -> None:
        """Cancel a pending deletion."""
        with aws_errors("cloudhsm:RestoreBackup"):
            self._client_for_changes.restore_backup(BackupId=backup_id)

    def retain(self, backup_id: str, *, for_ever: bool) -> None:
        """Exempt the backup from the retention policy, or apply the policy again."""
        with aws_errors("cloudhsm:ModifyBackupAttributes"):
            self._client_for_changes.modify_backup_attributes(BackupId=backup_id, NeverExpires=for_ever)

    def policy(self, arn: str) -> str | None:
        """Return the backup's resource policy as JSON; None if it has none.

        AWS answers `{}` for a backup that is not shared. An empty answer, the error "resource not found" and a refusal
        whose text says so are accepted too.

        Raises CloudHsmRefusal for any other refusal, which AWS may give for a backup that is not READY.
        """
        policy: str | None = None
        try:
            with aws_errors("cloudhsm:GetResourcePolicy"):
                client = self.aws.client("cloudhsmv2")
                with suppress(client.exceptions.CloudHsmResourceNotFoundException):
                    policy = client.get_resource_policy(ResourceArn=arn).get("Policy")
        except CloudHsmRefusal as refusal:
            if not _SAYS_NO_POLICY.search(refusal.why):
                raise
        return None if policy == "{}" else policy

    def share(self, arn: str, policy: str | None) -> None:
        """Set the backup's resource policy; None deletes it."""
        if policy is None:
            with aws_errors("cloudhsm:DeleteResourcePolicy"):
                self._client_for_changes.delete_resource_policy(ResourceArn=arn)
            return
        with aws_errors("cloudhsm:PutResourcePolicy"):
            self._client_for_changes.put_resource_policy(ResourceArn=arn, Policy=policy)

    def shared(self) -> tuple[Backup, ...]:
        """Return the backups that other accounts share with this one."""
        return self._describe_backups(self.account.region, Shared=True)

    def _describe_backups(self, region: str, **request: object) -> tuple[Backup, ...]:
        with aws_errors(f"cloudhsm:DescribeBackups in {region}"):
            answer_pages = pages(self.aws.client("cloudhsmv2", region).describe_backups, **request)
            return tuple(answers.backup(raw) for page in answer_pages for raw in page["Backups"])

    @cached_property
    def _client_for_changes(self) -> Any:  # noqa: ANN401 - one client for all operations
        return self.aws.cloudhsm_for_changes()
