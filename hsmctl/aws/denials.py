"""Reads from AWS's message which policy has denied a request, and says what can end that denial.

AWS writes "because no KIND allows" for a missing permission, and "with an explicit deny in a KIND" for a Deny statement
(IAM user guide, "Troubleshoot access denied error messages"). Only a missing permission in an identity-based policy is
mended by attaching one of hsmctl's policies.
"""

import re

_CONTROL_POLICY = "service control policy"
_DENY_STATEMENT = "Deny statement"
_EXPLICIT = "explicit deny"
_HINTS_BY_POLICY = {
    _CONTROL_POLICY: "no IAM policy can allow it: ask your AWS organization's administrator, or use an allowed region",
    "resource control policy": "no IAM policy can allow it: ask your AWS organization's administrator",
    "VPC endpoint policy": "no IAM policy can allow it: ask the network's owner to {change} the endpoint's policy",
    "permissions boundary": "ask the account's administrator to {change} the permissions boundary of your role",
    "session policy": "no policy of the role can allow it: sign in without that session policy, or {change} it",
    "resource-based policy": "ask the owner of the key, secret, bucket or backup to {change} its own policy",
}
"""The next step for each kind of policy that the caller's own policies cannot override."""


def names_control_policy(message: str) -> bool:
    """Return whether AWS blames a denial on a service control policy, which no policy in the account can override."""
    return overriding_policy(message) == _CONTROL_POLICY


def named_action(message: str) -> str:
    """Return the action that AWS says was denied; empty if it names none."""
    match = re.search(r"not authorized to perform:? ([\w-]+:\w+)", message)
    return match[1] if match else ""


def is_denial(message: str) -> bool:
    """Return whether the text of a failed read, of which nothing else is kept, tells of a denial."""
    return bool(re.search("denied|not authorized|unauthorized", message, re.IGNORECASE))


def overriding_policy(message: str) -> str:
    """Return what AWS blames for a denial, if allowing the action in IAM would not help."""
    for kind in _HINTS_BY_POLICY:
        if kind.lower() in message.lower():
            return kind
    return _DENY_STATEMENT if _EXPLICIT in message.lower() else ""


def denial_hint(message: str, if_not_allowed: str) -> str:
    """Return the step that can end a denial.

    Args:
        message: The denied action and AWS's reason.
        if_not_allowed: The step if only a permission is missing.
    """
    policy = overriding_policy(message)
    if not policy:
        return if_not_allowed
    if policy != _DENY_STATEMENT:
        change = "remove the Deny from" if _EXPLICIT in message.lower() else "add the action to"
        return _HINTS_BY_POLICY[policy].format(change=change)
    from hsmctl.aws.iam_policy import DANGEROUS_ACTIONS, OWN_NETWORK_ONLY  # slow to import

    hint = "no Allow overrides a Deny: meet its condition, such as a sign-in with MFA, or ask your administrator"
    if any(action in message for action in DANGEROUS_ACTIONS):
        hint += f". The statement {OWN_NETWORK_ONLY} of hsmctl's policies denies it outside the networks of --from"
    return hint
