"""Commands of the AWS CLI for fixes."""

from __future__ import annotations

import json

from hsmctl.base.command import AwsCommand, joined
from hsmctl.base.text_format import shell_word


def aws(region: str, *commands: str) -> str:
    """The commands for a region as one line, which stops at the first that fails."""
    return joined(" && ", (AwsCommand(command, region=region) for command in commands))


def arn(service: str, region: str, account: str, resource: str) -> str:
    """The ARN of a resource; that of a bucket names neither region nor account."""
    if region.startswith("cn-"):
        partition = "aws-cn"
    elif region.startswith("us-gov-"):
        partition = "aws-us-gov"
    else:
        partition = "aws"
    return f"arn:{partition}:{service}:{':' if service == 's3' else f'{region}:{account}'}:{resource}"


def json_word(value: object) -> str:
    """JSON as one word of a command."""
    return shell_word(json.dumps(value, separators=(",", ":"), default=str))


def policy_word(*statements: dict[str, object]) -> str:
    """A resource policy that allows these statements, as one word of a command."""
    return json_word({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **each} for each in statements]})
