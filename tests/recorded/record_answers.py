"""Runs a record against a lab of its own, names each difference, and records answers.

    PYTHONPATH=tests .venv/bin/python -m recorded.record_answers tests/data/recorded/VERSION/services.txt

It ends with 1 where a program that reads the answers would notice a difference. Commands are added to a record as
lines `$ hsmctl …`.
"""

import argparse
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from recorded import play
from support.fork_server import LATEST_METRICS_ONLY, serving


def main() -> int:
    """Play, and record if that is wanted."""
    arguments = parsed()
    entries = play.read(arguments.file)
    with (
        serving(with_moto=True),
        tempfile.TemporaryDirectory(prefix="hsmctl-") as folder,
        play.player(Path(folder), arguments.python) as player,
    ):
        player.environment[LATEST_METRICS_ONLY] = "1"  # as in the tests that replay the record
        found = [told(entry, *player.run(entry), times=arguments.times) for entry in entries]
    pairs = list(zip(entries, found, strict=True))
    differ = sum(play.differences(entry, now) != {} for entry, now in pairs if entry.ended)
    sys.stdout.write(f"{len(entries)} commands, {differ} differ\n")
    if arguments.record or arguments.vary:
        play.write((kept(entry, now, vary=arguments.vary) for entry, now in pairs), arguments.file)
        return 0
    return int(differ > 0)


def parsed() -> argparse.Namespace:
    """What was typed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("file", type=Path)
    parser.add_argument("--record", action="store_true", help="record the commands that have no answer yet")
    parser.add_argument("--vary", action="store_true", help="mark what differs as varying; for the recorded version")
    parser.add_argument(
        "--with", dest="python", default=sys.executable, help="another hsmctl's Python; the lab is ours"
    )
    parser.add_argument("--times", action="store_true", help="print each command's time and processor time")
    return parser.parse_args()


def told(entry: play.Entry, now: play.Entry, ran: dict, *, times: bool) -> play.Entry:
    """Print how a command did; what it answers now."""
    lines = [f"{ran['seconds']:6.2f} {ran['cpu']:6.2f}  {entry.line}"] if times else []
    if entry.ended and (missing := play.differences(entry, now)):
        lines += [f"$ {entry.line}", *(f"    {where}: {what}" for where, what in missing.items())]
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.stdout.flush()
    return now


def kept(entry: play.Entry, now: play.Entry, *, vary: bool) -> play.Entry:
    """What stands in the record afterwards."""
    if not entry.ended:
        return now
    return replace(entry, answer=play.merged(entry.answer, now.answer)) if vary else entry


if __name__ == "__main__":
    sys.exit(main())
