"""Provides botocore with the credentials of an IAM role in another account.

The network checks need them when the path from a client to the HSMs crosses accounts. `Aws.with_role` assumes the role
with the credentials that hsmctl uses for its own account.
"""

from typing import TYPE_CHECKING

from botocore.credentials import DeferredRefreshableCredentials

from hsmctl.aws.errors import aws_errors

if TYPE_CHECKING:
    from mypy_boto3_sts import STSClient
    from mypy_boto3_sts.type_defs import AssumeRoleRequestTypeDef

_SESSION_NAME = "hsmctl"


class AssumedRole(DeferredRefreshableCredentials):
    """Assumes the role at the first request, and again before its credentials expire."""

    def __init__(self, sts: STSClient, arn: str, external_id: str) -> None:
        super().__init__(self._assume, "assume-role")
        self._sts = sts
        self._request: AssumeRoleRequestTypeDef = {"RoleArn": arn, "RoleSessionName": _SESSION_NAME}
        if external_id:
            self._request["ExternalId"] = external_id

    def load_credentials(self) -> AssumedRole:
        """Serve as the credential provider of a botocore session."""
        return self

    def _assume(self) -> dict[str, str]:
        with aws_errors("sts:AssumeRole"):
            credentials = self._sts.assume_role(**self._request)["Credentials"]
        return {
            "access_key": credentials["AccessKeyId"],
            "secret_key": credentials["SecretAccessKey"],
            "token": credentials["SessionToken"],
            "expiry_time": credentials["Expiration"].isoformat(),
        }
