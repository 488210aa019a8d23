"""IAM for commands that run as forks: a request that the attached policies do not allow is denied, and noted.

It judges the action, and the resource of a secret or parameter. Conditions are taken to hold.
"""

import json
from fnmatch import fnmatchcase
from pathlib import Path

from botocore.exceptions import ClientError
from botocore.handlers import BUILTIN_HANDLERS

_PREFIXES = {"cloudhsmv2": "cloudhsm", "service-quotas": "servicequotas"}
_OTHER_ACTIONS = {
    "s3:GetBucketEncryption": "s3:GetEncryptionConfiguration",
    "s3:GetBucketLifecycleConfiguration": "s3:GetLifecycleConfiguration",
    "s3:HeadBucket": "s3:ListBucket",
    "s3:HeadObject": "s3:GetObject",
    "s3:ListBuckets": "s3:ListAllMyBuckets",
    "s3:ListObjectsV2": "s3:ListBucket",
}
"""The operations that IAM knows by another name."""


class AttachedPolicies:
    """The policies of the role that commands run with."""

    def __init__(self, folder: Path, account: str) -> None:
        self._account = account
        self._statements: list[dict] = []
        self._log = folder / "denied-requests"

    def attach(self, *policies: str) -> None:
        """Replace the policies with these, as `iam policy` prints them, and forget earlier denials."""
        self._statements = [statement for policy in policies for statement in json.loads(policy)["Statement"]]
        self._log.write_text("")

    def enforce(self) -> None:
        """Call it in the command's process."""
        BUILTIN_HANDLERS.append(("before-parameter-build", self._check))

    @property
    def denied(self) -> set[str]:
        """The requests that were denied, also those that a command has passed over."""
        return set(self._log.read_text().splitlines())

    def allows(self, action: str, resource: str = "") -> bool:
        return any(
            not resource or fnmatchcase(resource, pattern)
            for statement in self._statements
            if statement["Effect"] == "Allow" and action in statement["Action"]
            for pattern in statement["Resource"]
        )

    def _check(self, params, model, context, **_) -> None:
        service = model.service_model.service_name
        action = f"{_PREFIXES.get(service, service)}:{model.name}"
        action = _OTHER_ACTIONS.get(action, action)
        name = params.get("SecretId") or params.get("ResourceId") or params.get("Name", "")
        resource = ""
        start = f"arn:aws:{service}:{context['client_region']}:{self._account}"
        if service == "secretsmanager":
            resource = f"{start}:secret:{name}-a1B2c3"
        elif service == "ssm":
            resource = f"{start}:parameter/{name.lstrip('/')}"
        if action == "sts:GetCallerIdentity" or self.allows(action, resource):
            return
        with self._log.open("a") as log:
            log.write(f"{action} {resource}\n")
        error = {"Code": "AccessDeniedException", "Message": f"no identity-based policy allows the {action} action"}
        raise ClientError({"Error": error, "ResponseMetadata": {"HTTPStatusCode": 400}}, model.name)
