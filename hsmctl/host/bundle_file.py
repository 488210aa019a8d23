"""Declares how an approval bundle is written as an output file."""

from hsmctl.base.errors import UsageError
from hsmctl.base.output_files import FileKind

BUNDLE = FileKind(
    earlier=rb'(\xef\xbb\xbf)?\s*\{.*"hsmctl"\s*:\s*"quorum bundle"', mode=0o644, updated=True, failure=UsageError
)
"""Approvers must be able to read a bundle. It contains a digest and signatures, no secret."""
