"""Finds the profiles in the two files of the AWS CLI, as strictly as AWS's SDK reads them."""

from __future__ import annotations

import configparser
import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from hsmctl.base.errors import UsageError
from hsmctl.base.home_paths import at_home

_PROMPTING = ("mfa_serial", "credential_process")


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
    """The names of the profiles.

    Raises:
        UsageError: AWS's tools cannot read one of the files.
    """
    return {"default", *_profiles(environ)}


def described_profiles(environ: Mapping[str, str]) -> tuple[AwsProfile, ...]:
    """The profiles that the files name, in their order.

    Raises:
        UsageError: AWS's tools cannot read one of the files.
    """
    found = _profiles(environ)
    return tuple(
        AwsProfile(
            name=name,
            region=settings.get("region", ""),
            endpoint_url=settings.get("endpoint_url", ""),
            sign_in=_sign_in(settings),
            prompts=any(key in each for key in _PROMPTING for each in _with_sources(name, found)),
        )
        for name, settings in found.items()
    )


def _profiles(environ: Mapping[str, str]) -> dict[str, dict[str, str]]:
    home = Path(environ.get("HOME") or Path.home())
    config = at_home(environ.get("AWS_CONFIG_FILE") or home / ".aws/config")
    credentials = at_home(environ.get("AWS_SHARED_CREDENTIALS_FILE") or home / ".aws/credentials")
    keys = _sections(credentials)
    found = dict[str, dict[str, str]]()
    for name, settings in (*((_profile(each), its) for each, its in _sections(config).items()), *keys.items()):
        if name:
            found.setdefault(name, {}).update(settings)
    return found


def _with_sources(name: str, profiles: Mapping[str, Mapping[str, str]]) -> Iterator[Mapping[str, str]]:
    """The settings of a profile, and of those from which it assumes its role."""
    left = dict(profiles)
    while name in left:
        yield (settings := left.pop(name))
        name = settings.get("source_profile", "")


def _sign_in(settings: Mapping[str, str]) -> str:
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
    """Why AWS's tools cannot read a file, from the error of the parser."""
    why = re.sub(r"^While reading from .*\[line +(\d+)\]: ", r"line \1: ", str(error).partition("\n")[0])
    if isinstance(error, UnicodeDecodeError) or "ufeff" in ascii(str(error)):
        why = "AWS's tools cannot read it, because it has a byte-order mark or is not UTF-8"
        return UsageError(path, why, "save it as UTF-8 without a byte-order mark")
    return UsageError(path, why[:1].lower() + why[1:].rstrip("."), "correct the file")


def _sections(path: Path) -> dict[str, Mapping[str, str]]:
    parser = configparser.RawConfigParser()
    try:
        parser.read(path, encoding="utf-8")
    except (configparser.Error, UnicodeDecodeError) as error:
        raise invalid_aws_file(str(path), error) from error
    except OSError as error:
        raise UsageError(str(path), error.strerror or str(error), "correct its permissions") from error
    return {name: parser[name] for name in parser.sections()}


def _profile(section: str) -> str:
    """The profile that a section of the configuration file describes; in this file its name follows `profile`."""
    if section == "default":
        return section
    try:
        words = shlex.split(section)
    except ValueError:
        return ""
    if len(words) == 2 and words[0] == "profile":
        return words[1]
    return ""
