"""Reads IAM for the posture check: the root user, the credential report, and the policies of all users and roles."""

import csv
import io
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import aws_errors
from hsmctl.aws.partition import iam_region
from hsmctl.base.errors import Unreachable
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.connection import Connection, Service
from hsmctl.posture.rules.identity import IamUser, PolicyStatement, Principal, RootUser, statements_of

_SERVICE_LINKED_PATH = "/aws-service-role/"
"""The path of roles that only AWS services can use."""
_ROOT = "<root_account>"
_REPORT_TRIES = 20
_KINDS = ["User", "Role", "Group", "LocalManagedPolicy", "AWSManagedPolicy"]
_PAGE_SIZE = 1000
_JUST_NOW = timedelta(minutes=5)
"""The age up to which a credential report counts as current, so that findings do not mention its time."""

type Policies = Mapping[str, tuple[PolicyStatement, ...]]
"""The statements of each managed policy, by its ARN."""


class AwsAccountAccess(Service):
    """Reads who may do what in the account.

    Each method raises Denied if IAM does not allow the call, and Unreachable if AWS does not answer.
    """

    def root(self) -> RootUser:
        """Return whether the account's root user has MFA, access keys and a password."""
        with aws_errors("iam:GetAccountSummary"):
            summary = self._iam.get_account_summary()["SummaryMap"]
        return RootUser(
            has_mfa=bool(summary.get("AccountMFAEnabled")),
            has_access_keys=bool(summary.get("AccountAccessKeysPresent")),
            has_password=bool(summary.get("AccountPasswordPresent", True)),
        )

    def users(self) -> tuple[IamUser, ...]:
        """Return all users of the credential report, which IAM writes anew if it is older than four hours.

        Raises Unreachable if IAM does not finish the report in time.
        """
        for _ in range(_REPORT_TRIES):
            with aws_errors("iam:GenerateCredentialReport"):
                if self._iam.generate_credential_report()["State"] == "COMPLETE":
                    break
            self.clock.sleep(1)
        else:
            raise Unreachable(
                "iam:GenerateCredentialReport", "IAM is still generating the credential report", "try again"
            )
        with aws_errors("iam:GetCredentialReport"):
            report = self._iam.get_credential_report()
        written = report["GeneratedTime"].astimezone(UTC)
        reported = written if self.clock.now() - written > _JUST_NOW else None
        rows = csv.DictReader(io.StringIO(report["Content"].decode()))
        return tuple(_parse_user(row, reported) for row in rows if row["user"] != _ROOT)

    def principals(self) -> tuple[Principal, ...]:
        """Return all users, groups and roles with their policies, except the roles that only AWS services can use."""
        details: dict[str, list[dict[str, Any]]] = {}
        with aws_errors("iam:GetAccountAuthorizationDetails"):
            for page in pages(self._iam.get_account_authorization_details, Filter=_KINDS, MaxItems=_PAGE_SIZE):
                for name, rows in page.items():
                    if isinstance(rows, list):
                        details.setdefault(name, []).extend(rows)
        return tuple(_parse_principals(details))

    def host_roles(self, instance_ids: Sequence[str]) -> Mapping[str, str]:
        """Return the ARN of each instance's profile by the instance's id; it is empty if there is no profile.

        An instance that is terminated or unknown is left out. Without a filter, EC2 would refuse the whole request.
        """
        if not instance_ids:
            return {}
        with aws_errors("ec2:DescribeInstances"):
            filters = [{"Name": "instance-id", "Values": list(instance_ids)}]
            instance_pages = pages(self.aws.client("ec2").describe_instances, Filters=filters)
            rows = [row for page in instance_pages for group in page["Reservations"] for row in group["Instances"]]
        present = (row for row in rows if row.get("State", {}).get("Name") not in ("shutting-down", "terminated"))
        return {row["InstanceId"]: row.get("IamInstanceProfile", {}).get("Arn", "") for row in present}

    @cached_property
    def _iam(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("iam")


def _parse_user(row: Mapping[str, str], reported: datetime | None) -> IamUser:
    """Parse a row of the credential report (IAM user guide, credential reports).

    Args:
        reported: When IAM wrote the report; None if that was just now.
    """
    key_dates = [
        row[f"access_key_{number}_last_rotated"] for number in (1, 2) if row[f"access_key_{number}_active"] == "true"
    ]
    return IamUser(
        name=row["user"],
        has_password=row["password_enabled"] == "true",  # noqa: S105 - a column
        has_mfa=row["mfa_active"] == "true",
        keys_since=tuple(None if date == "N/A" else datetime.fromisoformat(date) for date in key_dates),
        reported=reported,
    )


def _parse_principals(details: Mapping[str, list[dict[str, Any]]]) -> Iterator[Principal]:
    """Parse the lists of GetAccountAuthorizationDetails. Each user also gets the policies of its groups."""
    managed = {
        row["Arn"]: statements_of(version["Document"], row["Arn"].rpartition("/")[2], row["Arn"])
        for row in details.get("Policies", ())
        for version in row.get("PolicyVersionList", ())
        if version.get("IsDefaultVersion")
    }
    groups = {row["GroupName"]: _parse_principal("Group", row, managed) for row in details.get("GroupDetailList", ())}
    yield from groups.values()
    for row in details.get("UserDetailList", ()):
        user = _parse_principal("User", row, managed)
        user_groups = [
            groups.get(name) or Principal(name=f"group/{name}", statements=_unknown_policy(f"the group {name}"))
            for name in row.get("GroupList", ())
        ]
        yield replace(
            user,
            statements=tuple(statement for holder in (user, *user_groups) for statement in holder.statements),
            groups=tuple(group.arn for group in user_groups),
            attached={policy: arn for holder in (*user_groups, user) for policy, arn in holder.attached.items()},
        )
    for row in details.get("RoleDetailList", ()):
        if not row.get("Path", "").startswith(_SERVICE_LINKED_PATH):
            yield _parse_principal("Role", row, managed)


def _parse_principal(kind: str, row: Mapping[str, Any], managed: Policies) -> Principal:
    """Parse a user, group or role with its own inline and attached policies; `kind` is `User`, `Group` or `Role`."""
    arn = row["Arn"]
    attached = [policy["PolicyArn"] for policy in row.get("AttachedManagedPolicies", ())]
    inline = [
        statements_of(policy["PolicyDocument"], policy["PolicyName"], arn)
        for policy in row.get(f"{kind}PolicyList", ())
    ]
    policies = (*inline, *(managed.get(policy_arn) or _unknown_policy(policy_arn) for policy_arn in attached))
    boundary = row.get("PermissionsBoundary", {}).get("PermissionsBoundaryArn")
    return Principal(
        name=f"{kind.lower()}/{row[f'{kind}Name']}",
        arn=arn,
        statements=tuple(statement for policy in policies for statement in policy),
        boundary=managed.get(boundary) or _unknown_policy(boundary) if boundary else None,
        attached=dict.fromkeys(attached, arn),
        tags={tag["Key"]: tag["Value"] for tag in row.get("Tags", ())},
        trust_policy=row.get("AssumeRolePolicyDocument") or {},
        profiles=tuple(profile["Arn"] for profile in row.get("InstanceProfileList", ())),
    )


def _unknown_policy(name: str) -> tuple[PolicyStatement, ...]:
    """Return a stand-in for a policy that is missing from IAM's answer, and so may allow anything."""
    return (PolicyStatement(allows=True, actions=("*",), source=name, doubt=f"IAM did not return {name}"),)


def iam_trail(connection: Connection) -> AwsCloudTrail:
    """Return CloudTrail's event history in the region where AWS records changes to IAM."""
    return AwsCloudTrail(connection, iam_region(connection.account.region))
