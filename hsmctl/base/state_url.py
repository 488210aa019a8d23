"""Parses `s3://BUCKET/PREFIX`, the address at which a team shares hsmctl's state.

The address comes from the setting `state` or from HSMCTL_SHARED_STATE.
"""

import re
from typing import NamedTuple

from hsmctl.base.errors import UsageError

_EXAMPLE = "write s3://BUCKET/PREFIX, such as s3://acme-ops/hsmctl"
_LONGEST_PREFIX = 256


class StateUrl(NamedTuple):
    """A folder of an S3 bucket."""

    bucket: str
    prefix: str
    """Empty, or ends with a slash."""

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.prefix}".removesuffix("/")


def state_url(text: str, what: str) -> StateUrl:
    """Parse an S3 address, ignoring extra slashes. `what` names the setting in errors.

    Raises UsageError if it is not the address of a folder in S3.
    """
    if not text.startswith("s3://"):
        raise UsageError(what, "not an S3 address", _EXAMPLE)
    bucket, *folders = text.removeprefix("s3://").split("/")
    if not re.fullmatch(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]", bucket):
        raise UsageError(what, "a bucket name has 3 to 63 lower-case letters, digits, dots and hyphens", _EXAMPLE)
    prefix = "".join(f"{folder}/" for folder in folders if folder)
    if len(prefix) > _LONGEST_PREFIX or not re.fullmatch(r"[\w./=-]*", prefix, re.ASCII) or {".", ".."} & {*folders}:
        why = f"a prefix has up to {_LONGEST_PREFIX} letters, digits and / . _ - =, and no folder . or .."
        raise UsageError(what, why, _EXAMPLE)
    return StateUrl(bucket, prefix)
