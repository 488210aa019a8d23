"""Reads IAM: the root user, the credential report, and the policies of all users and roles."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import cached_property
from typing import Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import translated
from hsmctl.aws.partition import iam_region
from hsmctl.base.errors import Unreachable
from hsmctl.connection import Connection, Service
from hsmctl.posture.rules.identity import IamUser, PolicyStatement, Principal, RootUser
from hsmctl.status.io.cloudtrail import AwsCloudTrail

_OF_SERVICES = "/aws-service-role/"
"""The path of roles that only AWS services can use."""
_ROOT = "<root_account>"
_REPORT_TRIES = 20
_KINDS = ["User", "Role", "Group", "LocalManagedPolicy", "AWSManagedPolicy"]
_ABOUT_CALLER = ("aws:multifactorauthage", "aws:sourceip", "aws:sourcevpc", "aws:vpcsourceip", "aws:sourceidentity")

Policies = Mapping[str, tuple[PolicyStatement, ...]]


class AwsAccountAccess(Service):
    """IAM: who may do what. Each method raises Denied if IAM does not allow the call, and Unreachable."""

    def root(self) -> RootUser:
        """The account's root user."""
        with translated("iam:GetAccountSummary"):
            found = self._iam.get_account_summary()["SummaryMap"]
        return RootUser(
            has_mfa=bool(found.get("AccountMFAEnabled")), has_access_keys=bool(found.get("AccountAccessKeysPresent"))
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
            raise Unreachable("iam:GenerateCredentialReport", "IAM is still writing the report", "try again")
        with translated("iam:GetCredentialReport"):
            text = self._iam.get_credential_report()["Content"].decode()
        return tuple(_user(row) for row in csv.DictReader(io.StringIO(text)) if row["user"] != _ROOT)

    def principals(self) -> tuple[Principal, ...]:
        """All users and roles with their policies, without the roles that only AWS services can use."""
        found: dict[str, list[dict[str, Any]]] = {}
        with translated("iam:GetAccountAuthorizationDetails"):
            asked: dict[str, Any] = {"Filter": _KINDS}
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
        """The role of each instance, "" if it has none."""
        if not instance_ids:
            return {}
        with translated("ec2:DescribeInstances"):
            found = pages(self.aws.client("ec2").describe_instances, InstanceIds=list(instance_ids))
            rows = [row for page in found for group in page["Reservations"] for row in group["Instances"]]
        return {row["InstanceId"]: row.get("IamInstanceProfile", {}).get("Arn", "") for row in rows}

    @cached_property
    def _iam(self) -> Any:  # noqa: ANN401 - a boto3 client without stubs
        return self.aws.client("iam")


def _user(row: Mapping[str, str]) -> IamUser:
    """A row of the credential report (IAM user guide, credential reports)."""
    since = [row[f"access_key_{each}_last_rotated"] for each in (1, 2) if row[f"access_key_{each}_active"] == "true"]
    return IamUser(
        name=row["user"],
        has_password=row["password_enabled"] == "true",  # noqa: S105 - a column
        has_mfa=row["mfa_active"] == "true",
        keys_since=tuple(datetime.fromisoformat(each) for each in since if each != "N/A"),
    )


def _principals(found: Mapping[str, list[dict[str, Any]]]) -> Iterator[Principal]:
    managed = {row["Arn"]: tuple(_of_versions(row.get("PolicyVersionList", ()))) for row in found.get("Policies", ())}
    groups = {
        row["GroupName"]: tuple(_attached(row, "GroupPolicyList", managed)) for row in found.get("GroupDetailList", ())
    }
    for row in found.get("UserDetailList", ()):
        own = tuple(_attached(row, "UserPolicyList", managed))
        shared = tuple(each for name in row.get("GroupList", ()) for each in groups.get(name, ()))
        yield _principal(f"user/{row['UserName']}", row, (*own, *shared), managed)
    for row in found.get("RoleDetailList", ()):
        if not row.get("Path", "").startswith(_OF_SERVICES):
            own = tuple(_attached(row, "RolePolicyList", managed))
            yield _principal(f"role/{row['RoleName']}", row, own, managed)


def _principal(
    name: str, row: Mapping[str, Any], statements: tuple[PolicyStatement, ...], managed: Policies
) -> Principal:
    """The principal; a boundary whose policy is not in the answer is taken to limit nothing."""
    boundary = row.get("PermissionsBoundary", {}).get("PermissionsBoundaryArn")
    limit = None if boundary is None else managed.get(boundary, statements)
    return Principal(name=name, statements=statements, boundary=limit)


def _attached(row: Mapping[str, Any], inline: str, managed: Policies) -> Iterator[PolicyStatement]:
    """The statements of the inline and the attached policies of a user, group or role."""
    for policy in row.get(inline, ()):
        yield from _statements(policy["PolicyDocument"])
    for policy in row.get("AttachedManagedPolicies", ()):
        yield from managed.get(policy["PolicyArn"], ())


def _of_versions(versions: Iterable[Mapping[str, Any]]) -> Iterator[PolicyStatement]:
    for version in versions:
        if version.get("IsDefaultVersion"):
            yield from _statements(version["Document"])


def _statements(document: Mapping[str, Any]) -> Iterator[PolicyStatement]:
    for raw in _listed(document.get("Statement", ())):
        yield PolicyStatement(
            allows=raw.get("Effect") == "Allow",
            actions=tuple(_listed(raw.get("Action", ()))),
            not_actions=tuple(_listed(raw.get("NotAction", ()))),
            resources=tuple(_listed(raw.get("Resource", ()))),
            has_condition=bool(raw.get("Condition")),
            guarded=any(_is_guard(raw, *each) for each in _conditions(raw)),
        )


def _conditions(statement: Mapping[str, Any]) -> Iterator[tuple[str, str, str]]:
    """Operator, key and values of each condition, in lower case."""
    for operator, keys in statement.get("Condition", {}).items():
        yield from ((operator.lower(), key.lower(), str(values).lower()) for key, values in keys.items())


def _is_guard(statement: Mapping[str, Any], operator: str, key: str, values: str) -> bool:
    """Whether the condition stops a stolen session or access key.

    Requests with an access key lack the MFA key altogether, so a denial needs IfExists, and a grant must not have it.
    """
    if key != "aws:multifactorauthpresent":
        return key.startswith(_ABOUT_CALLER)
    if statement.get("Effect") == "Allow":
        return operator == "bool" and "false" not in values
    return operator == "boolifexists" and "false" in values


def _listed(value: Any) -> Sequence[Any]:  # noqa: ANN401 - IAM writes one value or a list
    return [value] if isinstance(value, str | dict) else list(value)


def iam_trail(connection: Connection) -> AwsCloudTrail:
    """The event history of the region in which AWS records changes in IAM."""
    return AwsCloudTrail(connection, iam_region(connection.account.region))
