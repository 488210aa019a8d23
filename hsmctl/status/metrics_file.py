"""The file for the textfile collector of the node exporter."""

from __future__ import annotations

from hsmctl.base.errors import UsageError
from hsmctl.base.output_files import FileKind

METRICS_FILE = FileKind(earlier=rb"(#[^\n]*\n)*(# HELP )?hsmctl_", mode=0o644, failure=UsageError)
"""Readable for everyone: the node exporter runs as another user."""
