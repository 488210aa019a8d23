"""Builds the AWS CLI commands that posture rules suggest as fixes. hsmctl prints them, and never runs them."""

import json
from string.templatelib import Template

from hsmctl.aws.partition import partition_of
from hsmctl.base.command import AwsCommand, join_text


def aws(region: str, *commands: Template) -> str:
    """Return AWS CLI commands as one shell line that stops at the first failure.

    Args:
        commands: Each command without the leading `aws` and without the region.
    """
    return join_text(" && ", (AwsCommand(command, region=region) for command in commands))


def arn(service: str, region: str, account: str, resource: str) -> str:
    """Return the ARN of a resource in the region's partition. The ARN of an S3 bucket has no region or account."""
    partition = partition_of(region)
    if service == "s3":
        return f"arn:{partition}:s3:::{resource}"
    return f"arn:{partition}:{service}:{region}:{account}:{resource}"


def json_argument(value: object) -> str:
    """Return the value as compact JSON, for an argument of a command."""
    return json.dumps(value, separators=(",", ":"), default=str)


def policy_argument(*statements: dict[str, object]) -> str:
    """Return a resource policy that allows these statements, as compact JSON."""
    return json_argument(
        {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement} for statement in statements]}
    )
