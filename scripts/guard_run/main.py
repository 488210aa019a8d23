"""Switches off one refusal after the other in a copy of hsmctl, and lists those that no test misses.

Exits with 1 if any survives. Run it again to continue, or after adding a test; a change in hsmctl/ starts afresh.
Two kinds always survive: a `holds=False` that a reader overwrites, and the call of a check that raises in no test.
"""

import argparse
import hashlib
import json
import os
import random
import shutil
import sys
from pathlib import Path

from guard_run.scope import GUARDED, TESTS
from guard_run.switches import Switch, add_switches

_FOLDER = Path("build/guards").absolute()
_COPY = _FOLDER / "copy"
_PYTEST_OPTIONS = ("-qq", "--tb=no", "--assert=plain", "--ignore-glob=*_live.py", "-p", "no:faulthandler")


def main() -> None:
    options = _parse_options()
    switches: list[Switch] = []
    paths = sorted({path for pattern in GUARDED for path in Path("hsmctl").glob(pattern)})
    sources = {path: add_switches(path.read_text(), str(path), switches) for path in paths}
    chosen = {number: str(switches[number]) for number in _choose(switches, options)}
    if not chosen:
        sys.exit("guards: nothing to switch off there; scripts/guard_run/scope.py names the files")
    if options.list:
        print("\n".join(chosen.values()))
        return
    _make_copy(sources, len(switches))
    results = _FOLDER / _product_digest()
    results.mkdir(exist_ok=True)
    order = _FOLDER / "order.json"
    order.write_text(json.dumps({"folder": str(results), "chosen": chosen, "seconds": options.seconds}))
    _run_in_copy("-m", "guard_run.trials", str(order), *_PYTEST_OPTIONS, *options.tests)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/guards", description=__doc__)
    parser.add_argument("files", nargs="*", default=["hsmctl"], help="try only these files or folders of hsmctl/")
    parser.add_argument("--tests", nargs="+", default=TESTS, metavar="PATH", help="use these files or folders of tests")
    parser.add_argument("--draw", type=int, metavar="N", help="try N random conditions instead of the refusals")
    parser.add_argument("--seed", type=int, default=0, help="set the seed of --draw (default: 0)")
    parser.add_argument("--seconds", type=float, default=5, help="set the CPU time for each trial (default: 5)")
    parser.add_argument("--list", action="store_true", help="only list what would be switched off")
    return parser.parse_args()


def _choose(switches: list[Switch], options: argparse.Namespace) -> list[int]:
    kind = "condition" if options.draw else "refusal"
    numbers = [
        number
        for number, switch in enumerate(switches)
        if switch.kind == kind and any(map(Path(switch.path).is_relative_to, options.files))
    ]
    if options.draw:
        return sorted(random.Random(options.seed).sample(numbers, min(options.draw, len(numbers))))  # noqa: S311
    return numbers


def _make_copy(sources: dict[Path, str], switch_count: int) -> None:
    shutil.rmtree(_COPY, ignore_errors=True)
    shutil.copytree(".", _COPY, ignore=shutil.ignore_patterns(".*", "build", "dist", "__pycache__"))
    (_COPY / "hsmctl/screens").symlink_to("../screens")
    (_COPY / "home").mkdir()
    shutil.copy(Path(__file__).with_name("board.py"), _COPY / "hsmctl")
    (_COPY / "hsmctl/board.bin").write_bytes(bytes(switch_count))
    for path, source in sources.items():
        (_COPY / path).write_text(source)


def _product_digest() -> str:
    """Name the state of the product, with its switches."""
    paths = sorted(path for path in (_COPY / "hsmctl").rglob("*.py") if path.name != "board.py")
    return hashlib.sha256(b"".join(path.read_bytes() for path in paths)).hexdigest()[:12]


def _run_in_copy(*arguments: str) -> None:
    """Become a Python that imports the copy, has none of the caller's credentials, and leaves no process behind."""
    environment = {
        "HOME": str(_COPY / "home"),
        "PATH": os.environ["PATH"],
        "PYTHONPATH": os.pathsep.join(str(_COPY / folder) for folder in ("", "scripts", "tests")),
        "PYTHONPYCACHEPREFIX": str(_FOLDER / "compiled"),
    }
    command = [sys.executable, "-m", "support.suite.contained_run", sys.executable, *arguments]
    os.chdir(_COPY)
    os.execve(sys.executable, command, environment)  # noqa: S606


if __name__ == "__main__":
    main()
