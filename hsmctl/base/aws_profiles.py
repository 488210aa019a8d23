"""Lists the AWS profiles in `~/.aws/config` and `~/.aws/credentials`, without loading botocore.

The files are parsed as strictly as AWS's SDK parses them, so that a file which the SDK would refuse is reported with
its cause. The set-up offers the profiles, and `config check` verifies that a context's profile exists.
"""

import configparser
import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from hsmctl.base.errors import UsageError
from hsmctl.base.home_paths import expand_home

_PROMPTING_KEYS = ("mfa_serial", "credential_process")
"""The settings with which signing in to a profile may prompt on the terminal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AwsProfile:
    """What the files say about a profile, without its secrets."""

    name: str
    region: str = ""
    endpoint_url: str = ""
    sign_in: str = ""
    """How it gets credentials, such as "SSO, 111122223333"."""
    prompts: bool = False
    """Whether signing in may ask for something on the terminal."""


def aws_profiles(environ: Mapping[str, str]) -> set[str]:
    """Return the names of all profiles, always including `default`.

    Raises UsageError if AWS's tools cannot read one of the files.
    """
    return {"default", *read_profiles(environ)}


def describe_profiles(environ: Mapping[str, str]) -> tuple[AwsProfile, ...]:
    """Return a description of each profile, in the order of the files.

    Raises UsageError if AWS's tools cannot read one of the files.
    """
    profiles = read_profiles(environ)
    return tuple(
        AwsProfile(
            name=name,
            region=settings.get("region", ""),
            endpoint_url=settings.get("endpoint_url", ""),
            sign_in=_describe_sign_in(settings),
            prompts=any(
                key in source_settings for key in _PROMPTING_KEYS for source_settings in _source_chain(name, profiles)
            ),
        )
        for name, settings in profiles.items()
    )


def read_profiles(environ: Mapping[str, str]) -> dict[str, dict[str, str]]:
    """Return the settings of both files by profile name. The credentials file overrides the other."""
    home = Path(environ.get("HOME") or Path.home())
    config = expand_home(environ.get("AWS_CONFIG_FILE") or home / ".aws/config")
    credentials = expand_home(environ.get("AWS_SHARED_CREDENTIALS_FILE") or home / ".aws/credentials")
    key_sections = _read_sections(credentials)
    profiles = dict[str, dict[str, str]]()
    for name, settings in (
        *((_profile_name(section), values) for section, values in _read_sections(config).items()),
        *key_sections.items(),
    ):
        if name:
            profiles.setdefault(name, {}).update(settings)
    return profiles


def _source_chain(name: str, profiles: Mapping[str, Mapping[str, str]]) -> Iterator[Mapping[str, str]]:
    """Yield the settings of a profile, then those of each profile in its `source_profile` chain."""
    unvisited = dict(profiles)
    while name in unvisited:
        yield (settings := unvisited.pop(name))
        name = settings.get("source_profile", "")


def _describe_sign_in(settings: Mapping[str, str]) -> str:
    if "role_arn" in settings:
        return "role, MFA" if "mfa_serial" in settings else "role"
    if "sso_account_id" in settings:
        return f"SSO, {settings['sso_account_id']}"
    if "credential_process" in settings:
        return "program"
    if "aws_access_key_id" in settings:
        return "access key"
    return ""


def invalid_aws_file(path: str, error: object) -> UsageError:
    """Return the error for a file that AWS's tools cannot read, given the parser's error."""
    why = re.sub(r"^While reading from .*\[line +(\d+)\]: ", r"line \1: ", str(error).partition("\n")[0])
    if isinstance(error, UnicodeDecodeError) or "ufeff" in ascii(str(error)):
        why = "AWS's tools cannot read it, because it has a byte-order mark or is not UTF-8"
        return UsageError(path, why, "save it as UTF-8 without a byte-order mark")
    return UsageError(path, why[:1].lower() + why[1:].rstrip("."), "correct the file")


def _read_sections(path: Path) -> dict[str, Mapping[str, str]]:
    parser = configparser.RawConfigParser()
    try:
        parser.read(path, encoding="utf-8")
    except (configparser.Error, UnicodeDecodeError) as error:
        raise invalid_aws_file(str(path), error) from error
    except OSError as error:
        raise UsageError(str(path), error.strerror or str(error), "correct its permissions") from error
    return {name: parser[name] for name in parser.sections()}


def _profile_name(section: str) -> str:
    """Return the NAME of a section `[profile NAME]` or `[default]`; empty for any other section."""
    if section == "default":
        return section
    try:
        words = shlex.split(section)
    except ValueError:
        return ""
    if len(words) == 2 and words[0] == "profile":
        return words[1]
    return ""
