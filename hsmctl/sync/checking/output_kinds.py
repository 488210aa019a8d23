"""Declares how a baseline and the evidence for AWS Support are written."""

from hsmctl.base.errors import UsageError
from hsmctl.base.output_files import FileKind

BASELINE_FILE = FileKind(
    earlier=rb'\{\s*"schema": ?"hsmctl/sync\.baseline@', mode=0o600, updated=True, makes_folder=True
)
"""How the file is written. `earlier` recognizes an older baseline, which may be replaced."""

EVIDENCE_FILE = FileKind(mode=0o600, makes_folder=True, refusal=UsageError)
