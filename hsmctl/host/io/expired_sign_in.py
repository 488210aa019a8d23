"""Recognizes that the AWS CLI behind a ProxyCommand or an `exec` command has failed because its sign-in has expired."""

import os
import re
from contextlib import suppress

from hsmctl.aws.profile_chain import ProfileChain
from hsmctl.base.aws_profiles import read_profiles
from hsmctl.base.command import LiteralAwsCommand
from hsmctl.base.errors import UsageError

_SSO_EXPIRED = re.compile(r"retrieving token from sso|SSO session associated with this profile|Error loading SSO Token")
_EXPIRED = re.compile(r"\(ExpiredToken(Exception)?\)|session has expired\. Please reauthenticate")
_PROFILE = re.compile(r"""(?:--profile[ =]|\bAWS_PROFILE=)['"]?([^\s'"]+)""")


def renewal_hint(complaint: str, command_line: str) -> str:
    """Return how to sign in again; empty if the command's complaint is about something else.

    The profile is the last one that the command line names, or else that of the environment. For a role, the sign-in
    is that of its source profile. The default profile counts only if it can have caused the complaint about SSO.
    """
    is_sso = _SSO_EXPIRED.search(complaint)
    if not is_sso and not _EXPIRED.search(complaint):
        return ""
    *_, name = os.environ.get("AWS_PROFILE"), *_PROFILE.findall(command_line)
    profiles = {}
    with suppress(UsageError):
        profiles = read_profiles(os.environ)
    chain = ProfileChain.from_profile(name or "default", profiles)
    if not is_sso:
        return chain.renewal
    if name or chain.uses_sso:
        return LiteralAwsCommand(t"sso login --profile {chain.source}")
    login = LiteralAwsCommand(t"sso login --profile PROFILE")
    return "sign in with the profile that the command uses, such as that of a kubeconfig: " + login
