"""Follows the `source_profile` links of an AWS profile to the profile that really holds credentials.

`sign_in.py` learns from this chain whether an MFA code is needed, and which command renews expired credentials, such as
`aws sso login`.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from hsmctl.aws.role_cache import FOLDER
from hsmctl.base.command import LiteralAwsCommand, ShellCommand
from hsmctl.base.shell_lines import shell_line


@dataclass(frozen=True, slots=True)
class ProfileChain:
    """An AWS profile, followed by each profile from which the one before assumes its role."""

    profiles: Mapping[str, Mapping[str, Any]]
    """The settings by name; the last profile is the source of the credentials."""

    @classmethod
    def from_profile(cls, name: str, all_profiles: Mapping[str, Mapping[str, Any]]) -> Self:
        """Build the chain that begins with the profile `name`."""
        profiles = {name: all_profiles.get(name, {})}
        while "role_arn" in profiles[name]:
            source = profiles[name].get("source_profile", "")
            if source in profiles or source not in all_profiles:
                break
            name = source
            profiles[name] = all_profiles[name]
        return cls(profiles)

    @property
    def needs_mfa(self) -> bool:
        """Whether any role in the chain requires an MFA code."""
        return any("role_arn" in settings and "mfa_serial" in settings for settings in self.profiles.values())

    @property
    def source(self) -> str:
        """The name of the last profile."""
        return list(self.profiles)[-1]

    @property
    def uses_sso(self) -> bool:
        """Whether the last profile signs in to IAM Identity Center."""
        return not {"sso_session", "sso_start_url"}.isdisjoint(list(self.profiles.values())[-1])

    @property
    def renewal(self) -> str:
        """The hint on how to get new credentials for the last profile."""
        settings = list(self.profiles.values())[-1]
        if self.uses_sso:
            return LiteralAwsCommand(t"sso login --profile {self.source}")
        if "login_session" in settings:
            return LiteralAwsCommand(t"login --profile {self.source}")
        if "credential_process" in settings:
            return shell_line(
                t"run the credential_process of profile {self.source} in a shell, and correct what it reports"
            )
        if "aws_access_key_id" in settings:
            return shell_line(t"renew the access key of profile {self.source} in ~/.aws/credentials")
        if "role_arn" in settings:
            return shell_line(t"check the source of the credentials of profile {self.source} in ~/.aws/config")
        configure = ShellCommand(t"aws configure sso")
        return "choose a profile that has credentials, or make one: " + configure + ", or aws configure"

    def refusal_hint(self, method: str) -> str:
        """Return the hint for refused credentials. `method` is botocore's name for their origin."""
        if method == "env":
            return "renew AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or unset them"
        if method == "assume-role":
            return f"delete the saved credentials of the role in {FOLDER}"
        if method in ("iam-role", "container-role"):
            return "check the IAM role of this instance or container"
        return self.renewal
