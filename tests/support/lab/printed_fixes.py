"""Runs what `net explain` prints as fixes in a lab, with the AWS CLI."""

import os
import sys
from pathlib import Path

from support.forked_runs import hsmctl, shell


def run_printed_fixes() -> None:
    """Run every next step in turn, with the AWS CLI where hsmctl offers its own plan too; each must succeed."""
    lines = hsmctl("net explain -o wide", (1,)).out.splitlines()
    fixes = [line.removeprefix("   next: ") for line in lines if line.startswith("   next: ")]
    fixes = [fix for fix in fixes if not fix.startswith("hsmctl client add ")]
    assert fixes
    for fix in fixes:
        shell(fix, PATH=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
