"""Knows the syntax of names and ARNs in Secrets Manager and Parameter Store, without calling AWS.

With it, `config check` and `config set` explain a malformed name before any request is sent.
"""

import re

from hsmctl.base.secret import Source, SourceKind

_ARN_START = r"arn:aws[a-z-]*:{service}:[a-z0-9-]+:\d{{12}}:"
_SECRET = re.compile(rf"({_ARN_START.format(service='secretsmanager')}secret:)?[\w/+=.@!-]+", re.ASCII)
_PARAMETER = re.compile(rf"(({_ARN_START.format(service='ssm')}parameter)?/[\w./-]+|[\w.-]+)(:[\w.-]+)?", re.ASCII)
"""A parameter can be followed by a version or a label."""
_THROUGH_PARAMETER_STORE = "/aws/reference/secretsmanager/"


def name_problem(source: Source) -> str:
    """Return why the name of a source in AWS is invalid, or an empty string if it is valid.

    The name may contain the placeholder `{cluster}`, which is accepted.
    """
    name = source.aws_name.replace("{cluster}", "cluster")
    if source.kind is SourceKind.SECRETS_MANAGER:
        if _SECRET.fullmatch(name):
            return ""
        return (
            "a secret is named with letters, digits and /_+=.@- or by arn:aws:secretsmanager:REGION:ACCOUNT:secret:NAME"
        )
    if _PARAMETER.fullmatch(name.strip(" ")) or name.startswith(_THROUGH_PARAMETER_STORE):
        return ""
    if _PARAMETER.fullmatch(f"/{name}"):
        return "a parameter's name that contains a slash must begin with one"
    return "a parameter is named with letters, digits and /_.- or by arn:aws:ssm:REGION:ACCOUNT:parameter/NAME"


def without_version(parameter: str) -> str:
    """Return a parameter's name or ARN without the version or label that may follow it."""
    parts = 6 if parameter.startswith("arn:") else 1
    return ":".join(parameter.split(":")[:parts])
