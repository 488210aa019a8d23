"""Describes the manifest file that `recovery manifest --out` writes, for hsmctl's checks on output files."""

from dataclasses import replace

from hsmctl.base.errors import UsageError
from hsmctl.base.output_files import PUBLIC_KEY, SIGNATURE, FileKind

MANIFEST_FILE = FileKind(
    earlier=rb'\{\s*"format": "hsmctl/manifest@',
    mode=0o600,
    beside={".sig": replace(SIGNATURE, mode=0o600), ".pem": replace(PUBLIC_KEY, mode=0o600)},
    refusal=UsageError,
    failure=UsageError,
)
