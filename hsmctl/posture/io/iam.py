"""Reads IAM: the root user, the credential report, and the policies of all users and roles."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import translated
from hsmctl.aws.partition import iam_region
from hsmctl.base.errors import Unreachable
from hsmctl.connection import Connection, Service
from hsmctl.posture.rules.identity import IamUser, PolicyStatement, Principal, RootUser, statements_of
from hsmctl.status.io.cloudtrail import AwsCloudTrail

_OF_SERVICES = "/aws-service-role/"
"""The path of roles that only AWS services can use."""
_ROOT = "<root_account>"
_REPORT_TRIES = 20
_KINDS = ["User", "Role", "Group", "LocalManagedPolicy", "AWSManagedPolicy"]
_PAGE = 1000
_JUST_NOW = timedelta(minutes=5)

Policies = Mapping[str, tuple[PolicyStatement, ...]]


class AwsAccountAccess(Service):
    """IAM: who may do what. Each method raises Denied if IAM does not allow the call, and Unreachable."""

    def root(self) -> RootUser:
        """The account's root user."""
        with translated("iam:GetAccountSummary"):
            found = self._iam.get_account_summary()["SummaryMap"]
        return RootUser(
            has_mfa=bool(found.get("AccountMFAEnabled")),
            has_access_keys=bool(found.get("AccountAccessKeysPresent")),
            has_password=bool(found.get("AccountPasswordPresent", True)),
        )

    def users(self) -> tuple[IamUser, ...]:
        """All users of the credential report, which IAM writes anew if it is older than four hours.

        Raises:
            Unreachable: IAM did not finish the report in time.
        """
        for _ in range(_REPORT_TRIES):
            with translated("iam:GenerateCredentialReport"):
                if self._iam.generate_credential_report()["State"] == "COMPLETE":
                    break
            self.clock.sleep(1)
        else:
            raise Unreachable(
                "iam:GenerateCredentialReport", "IAM is still generating the credential report", "try again"
            )
        with translated("iam:GetCredentialReport"):
            report = self._iam.get_credential_report()
        written = report["GeneratedTime"].astimezone(UTC)
        reported = written if self.clock.now() - written > _JUST_NOW else None
        rows = csv.DictReader(io.StringIO(report["Content"].decode()))
        return tuple(_user(row, reported) for row in rows if row["user"] != _ROOT)

    def principals(self) -> tuple[Principal, ...]:
        """All users, groups and roles with their policies, without the roles that only AWS services can use."""
        found: dict[str, list[dict[str, Any]]] = {}
        with translated("iam:GetAccountAuthorizationDetails"):
            asked: dict[str, Any] = {"Filter": _KINDS, "MaxItems": _PAGE}
            while True:
                page = self._iam.get_account_authorization_details(**asked)
                for name, rows in page.items():
                    if isinstance(rows, list):
                        found.setdefault(name, []).extend(rows)
                if not page.get("IsTruncated"):
                    break
                asked["Marker"] = page["Marker"]
        return tuple(_principals(found))

    def host_roles(self, instance_ids: Sequence[str]) -> Mapping[str, str]:
        """The instance profile of each instance, "" if it has none."""
        if not instance_ids:
            return {}
        with translated("ec2:DescribeInstances"):
            found = pages(self.aws.client("ec2").describe_instances, InstanceIds=list(instance_ids))
            rows = [row for page in found for group in page["Reservations"] for row in group["Instances"]]
        return {row["InstanceId"]: row.get("IamInstanceProfile", {}).get("Arn", "") for row in rows}

    @cached_property
    def _iam(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("iam")


def _user(row: Mapping[str, str], reported: datetime | None) -> IamUser:
    """A row of the credential report (IAM user guide, credential reports)."""
    since = [row[f"access_key_{each}_last_rotated"] for each in (1, 2) if row[f"access_key_{each}_active"] == "true"]
    return IamUser(
        name=row["user"],
        has_password=row["password_enabled"] == "true",  # noqa: S105 - a column
        has_mfa=row["mfa_active"] == "true",
        keys_since=tuple(None if each == "N/A" else datetime.fromisoformat(each) for each in since),
        reported=reported,
    )


def _principals(found: Mapping[str, list[dict[str, Any]]]) -> Iterator[Principal]:
    managed = {
        row["Arn"]: statements_of(version["Document"], row["Arn"].rpartition("/")[2], row["Arn"])
        for row in found.get("Policies", ())
        for version in row.get("PolicyVersionList", ())
        if version.get("IsDefaultVersion")
    }
    groups = {row["GroupName"]: _principal("Group", row, managed) for row in found.get("GroupDetailList", ())}
    yield from groups.values()
    for row in found.get("UserDetailList", ()):
        user = _principal("User", row, managed)
        its = [
            groups.get(name) or Principal(name=f"group/{name}", statements=_unread(f"the group {name}"))
            for name in row.get("GroupList", ())
        ]
        yield replace(
            user,
            statements=tuple(each for holder in (user, *its) for each in holder.statements),
            groups=tuple(group.arn for group in its),
            attached={policy: arn for holder in (*its, user) for policy, arn in holder.attached.items()},
        )
    for row in found.get("RoleDetailList", ()):
        if not row.get("Path", "").startswith(_OF_SERVICES):
            yield _principal("Role", row, managed)


def _principal(kind: str, row: Mapping[str, Any], managed: Policies) -> Principal:
    """A user, group or role with its own inline and attached policies."""
    arn = row["Arn"]
    attached = [each["PolicyArn"] for each in row.get("AttachedManagedPolicies", ())]
    inline = [
        statements_of(each["PolicyDocument"], each["PolicyName"], arn) for each in row.get(f"{kind}PolicyList", ())
    ]
    policies = (*inline, *(managed.get(each) or _unread(each) for each in attached))
    boundary = row.get("PermissionsBoundary", {}).get("PermissionsBoundaryArn")
    return Principal(
        name=f"{kind.lower()}/{row[f'{kind}Name']}",
        arn=arn,
        statements=tuple(each for policy in policies for each in policy),
        boundary=managed.get(boundary) or _unread(boundary) if boundary else None,
        attached=dict.fromkeys(attached, arn),
        tags={each["Key"]: each["Value"] for each in row.get("Tags", ())},
        trust_policy=row.get("AssumeRolePolicyDocument") or {},
        profiles=tuple(each["Arn"] for each in row.get("InstanceProfileList", ())),
    )


def _unread(name: str) -> tuple[PolicyStatement, ...]:
    """Stands for a policy that is missing from the answer, and may allow anything."""
    return (PolicyStatement(allows=True, actions=("*",), source=name, doubt=f"IAM did not return {name}"),)


def iam_trail(connection: Connection) -> AwsCloudTrail:
    """The event history of the region in which AWS records changes in IAM."""
    return AwsCloudTrail(connection, iam_region(connection.account.region))
