"""Obtains the Python wheels that hsmctl sends to a client host for key operations.

The host needs python-pkcs11 but may have no package index. So the wheels are read on this machine, from the folder of
`--wheels` or through the operator's own pip setup. Each must have the SHA-256 hash that `rules/wheels.py` pins.
"""

import hashlib
import shutil
import subprocess
import sys
import tempfile
from importlib.util import find_spec
from pathlib import Path

from hsmctl.base.child_process import run_limited
from hsmctl.base.errors import Conflict, Unreachable, UsageError, file_errors, reason
from hsmctl.base.secret import redact
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import LONG_SILENCE_SECONDS, answer_timeout
from hsmctl.host.rules.wheels import Wheel, WheelSet


def read_wheels(wheel_set: WheelSet, folder: Path) -> tuple[bytes, ...]:
    """Return the contents of the wheels in a folder, after checking their hashes.

    Raises UsageError if there is no such folder, and Conflict if it lacks a wheel.
    """
    if not folder.is_dir():
        raise UsageError(f"--wheels {folder}", "no such folder", _download_elsewhere_hint(wheel_set))
    return tuple(_read_wheel(wheel, wheel_set, folder) for wheel in wheel_set.wheels)


def download_wheels(wheel_set: WheelSet) -> tuple[bytes, ...]:
    """Download the wheels from wherever pip is configured to, and return their verified contents.

    Raises Unreachable if there is no pip, or it failed.
    """
    what = f"cannot download {wheel_set}"
    fix = _download_elsewhere_hint(wheel_set)
    pip = _pip_command()
    if not pip:
        raise Unreachable(what, "this machine has no pip", fix)
    try:
        with tempfile.TemporaryDirectory(prefix="hsmctl-wheels-") as folder:
            requirements = Path(folder, "requirements.txt")
            lines = (f"{wheel.requirement} --hash=sha256:{wheel.sha256}\n" for wheel in wheel_set.wheels)
            requirements.write_text("".join(lines))
            options = (*wheel_set.pip_options, "--no-input", "--retries=1", f"--dest={folder}")
            run = run_limited(
                (*pip, "download", *options, f"--requirement={requirements}"), answer_timeout(LONG_SILENCE_SECONDS)
            )
            if run.returncode:
                raise Unreachable(what, f"pip failed: {_first_error(run.stderr)}", fix)
            return read_wheels(wheel_set, Path(folder))
    except subprocess.TimeoutExpired as error:
        raise Unreachable(what, "pip timed out", fix) from error
    except OSError as error:
        raise Unreachable(what, reason(error), fix) from error


def _pip_command() -> tuple[str, ...]:
    """Return the command for the pip of hsmctl's environment or, as uv installs none, from PATH; else empty."""
    if find_spec("pip"):
        return (sys.executable, "-P", "-m", "pip")
    program = shutil.which("pip3") or shutil.which("pip")
    return (program,) if program else ()


def _first_error(stderr: bytes) -> str:
    lines = stderr.decode(errors="replace").strip().splitlines() or ["it printed no error"]
    line = next((line for line in lines if line.startswith("ERROR: ")), lines[-1])
    return printable(redact(line.removeprefix("ERROR: ")))


def _read_wheel(wheel: Wheel, wheel_set: WheelSet, folder: Path) -> bytes:
    candidates = sorted(folder.glob(wheel.file_pattern))
    for path in filter(Path.is_file, candidates):
        with file_errors(path, "read"):
            content = path.read_bytes()
        if hashlib.sha256(content).hexdigest() == wheel.sha256:
            return content
    why = "it has no such wheel"
    if candidates:
        why = f"no wheel of that release has the SHA-256 {wheel.sha256}; they are for other hosts, or were changed"
    what = f"{folder} lacks {wheel} for Python {wheel_set.python} on {wheel_set.machine}"
    raise Conflict(what, why, _download_elsewhere_hint(wheel_set))


def _download_elsewhere_hint(wheel_set: WheelSet) -> str:
    requirements = (wheel.requirement for wheel in wheel_set.wheels)
    download = shell_line(t"pip download {wheel_set.pip_options} --dest=wheels {requirements}")
    return f"add --wheels FOLDER, with the folder that this makes on a machine with a package index: {download}"
