"""Runs what `net explain` prints as fixes in a lab, with the AWS CLI."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from support.forked_runs import hsmctl, shell


def run_printed_fixes() -> None:
    """Run every line of the answer that begins with `fix`, in turn; each must succeed."""
    lines = hsmctl("net explain -o wide", (1,)).out.splitlines()
    fixes = [line.removeprefix("   next: ") for line in lines if line.startswith("   next: ")]
    assert fixes
    for fix in fixes:
        shell(fix, PATH=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
