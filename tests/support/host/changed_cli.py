"""A cloudhsm-cli on a lab's host that answers differently from the lab's own, as a real one might."""

import sys
from contextlib import contextmanager
from pathlib import Path

_PROGRAM = """#!{python} -S
import os, re, subprocess, sys

child = subprocess.Popen([{cli!r}, *sys.argv[1:]], stdout=subprocess.PIPE)
while data := os.read(child.stdout.fileno(), 1 << 20):
    for pattern, replacement in {changes!r}.items():
        data = re.sub(pattern.encode(), replacement.encode(), data)
    os.write(1, data)
sys.exit(child.wait())
"""


def change_answers(rehearsal, changes: dict[str, str], host: str = "app1") -> None:
    """Let the context use a program whose output has each regular expression replaced."""
    cli = Path(rehearsal.hosts[host].cli)
    program = cli.with_name("changed-cli")
    program.write_text(_PROGRAM.format(python=sys.executable, cli=str(cli), changes=changes))
    program.chmod(0o700)
    rehearsal.config.write_text(rehearsal.config.read_text().replace(f'"{cli}"', f'"{program}"'))


@contextmanager
def change_program(cli: Path, changes: dict[str, str]):
    """Replace each regular expression in the output of the installed program, for everybody who calls it."""
    original = cli.rename(cli.with_name("unchanged-cli"))
    cli.write_text(_PROGRAM.format(python=sys.executable, cli=str(original), changes=changes))
    cli.chmod(0o700)
    try:
        yield
    finally:
        original.replace(cli)
