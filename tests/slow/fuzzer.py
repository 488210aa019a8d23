"""The process of test_fuzzing.py for one parser: `fuzzer.py PARSER SECONDS FOLDER`.

A finding is an error that no caller expects, a broken property, or an input that takes more than a second of CPU time.
The run goes on after it. The shortest input of each finding and the corpus stay in FOLDER.
"""

import signal
import sys
import traceback
import warnings
from functools import partial
from pathlib import Path
from random import Random
from shutil import rmtree

import atheris

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT), str(ROOT / "tests")]

with atheris.instrument_imports(include=["hsmctl"], enable_loader_override=False):
    from support.parser_examples import examples
    from support.parsers import PARSERS, damaged


class TooSlow(BaseException):
    """An input took more than a second of CPU time."""


def interrupt(*_: object) -> None:
    raise TooSlow


def feed(name: str, folder: Path, data: bytes) -> None:
    signal.setitimer(signal.ITIMER_VIRTUAL, 1)
    try:
        PARSERS[name](data)
    except (Exception, TooSlow) as error:  # noqa: BLE001 - every error is a finding
        keep(folder, data, error)
    signal.setitimer(signal.ITIMER_VIRTUAL, 0)


def keep(folder: Path, data: bytes, error: BaseException) -> None:
    """Save an input under its error and the last function of ours, unless a shorter one is there."""
    ours = (str(ROOT / "hsmctl"), str(ROOT / "tests"))
    *_, last = (
        each.f_code for each, _ in traceback.walk_tb(error.__traceback__) if each.f_code.co_filename.startswith(ours)
    )
    file = folder / "findings" / f"{type(error).__name__}-{Path(last.co_filename).stem}.{last.co_name}"
    if not file.exists() or len(data) < file.stat().st_size:
        file.write_bytes(data)


def mutate(data: bytes, longest: int, seed: int) -> bytes:
    """In turns libFuzzer's changes of bytes, and changes of whole values, which keep JSON and TOML valid."""
    return atheris.Mutate(data, longest) if seed % 2 else damaged(data, Random(seed))[:longest]


def main(name: str, seconds: str, folder: Path) -> None:
    warnings.simplefilter("ignore")
    signal.signal(signal.SIGVTALRM, interrupt)
    rmtree(folder / "findings", ignore_errors=True)
    for part in ("corpus", "findings"):
        (folder / part).mkdir(parents=True, exist_ok=True)
    for number, data in enumerate(examples()[name]):
        (folder / "corpus" / f"example-{number}").write_bytes(data)
    options = [f"-max_total_time={seconds}", "-max_len=16384", f"-artifact_prefix={folder}/findings/"]
    options.append(f"-report_slow_units={seconds}")  # it measures by the clock, so a busy machine would be reported
    atheris.Setup([name, str(folder / "corpus"), *options], partial(feed, name, folder), custom_mutator=mutate)
    atheris.Fuzz()  # ends the process


if __name__ == "__main__":
    main(*sys.argv[1:3], Path(sys.argv[3]))
