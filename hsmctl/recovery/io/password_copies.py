"""Looks for the copy of a stored password in another region, without reading the password."""

from collections.abc import Sequence

from hsmctl.aws.secrets import AwsPassword
from hsmctl.base.secret import Source
from hsmctl.connection import Service


class AwsPasswordCopies(Service):
    """Asks Secrets Manager and Parameter Store. Its methods raise Denied and Unreachable."""

    def exists(self, region: str, names: Sequence[Source]) -> bool:
        """Return whether the region has a secret or parameter with one of these names."""
        return any(AwsPassword(self.aws, name, "", region=region).exists() for name in names)
