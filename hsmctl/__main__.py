"""The entry point of `hsmctl` and `python -m hsmctl`.

It prepares the process (signals, standard streams, garbage collection, lazy imports), passes the arguments to
`hsmctl.app.root.run`, and exits with the code that this returns. The version is printed before the command tree is
imported, so that it appears quickly.
"""

import _thread
import gc
import io
import os
import signal
import sys
import time
from pathlib import Path
from types import FrameType

from hsmctl import __version__

_LOADED_AT = time.monotonic()
_FIRST_COLLECTION = 400_000
"""The number of new objects before the first garbage collection. Imports make fewer, and almost none is garbage."""
_LATER_COLLECTIONS = 50_000
"""The same between later ones. With Python's default, they take a tenth of the time of a long list."""


def main() -> None:
    """Run hsmctl and end the process with its exit code."""
    if sys.platform == "win32":  # before any import of a module that only Unix has
        sys.stderr.write("hsmctl: Windows is not supported; install and run hsmctl in WSL (wsl --install)\n")
        sys.exit(2)
    if sys.argv[1:] in (["--version"], ["version"]):
        sys.stdout.write(f"hsmctl {__version__}\n")
        return
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, interrupt)
    # A shell can start a program with these streams closed; the output is then dropped.
    sys.stdout = sys.stdout or Path(os.devnull).open("w")  # noqa: SIM115 (open until the process ends)
    sys.stderr = sys.stderr or Path(os.devnull).open("w")  # noqa: SIM115
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout = _prepare_output(sys.stdout)
    _set_variables_for_unknown_user()
    gc.set_threshold(_FIRST_COLLECTION)
    gc.callbacks.append(_collect_sooner)
    defer_imports()
    try:
        from hsmctl.app.root import run

        sys.exit(run(sys.argv[1:], age=_process_age))
    except KeyboardInterrupt:
        # Ctrl-C came while modules were being imported.
        sys.stderr.write("hsmctl: interrupted\n")
        sys.exit(130)
    except BrokenPipeError:
        # The reader closed the pipe: end by SIGPIPE, as Unix programs do.
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGPIPE)
    finally:
        gc.freeze()  # skips the garbage collection at exit, which takes a tenth of a second once botocore is loaded


def _collect_sooner(_phase: str, _statistics: object) -> None:
    """From the first garbage collection on, keep the garbage of a long run small. The UI asks for even less."""
    gc.set_threshold(min(gc.get_threshold()[0], _LATER_COLLECTIONS))


def defer_imports() -> None:
    """From Python 3.15 on, load what a module of hsmctl imports only when the imported name is first used.

    Libraries load with the module that imports them, so that a missing one fails where hsmctl expects that.
    """
    if sys.version_info >= (3, 15):
        sys.set_lazy_imports_filter(_may_defer)
        sys.set_lazy_imports("all")


def _may_defer(importer: str | None, imported: str, _names: object) -> bool:
    """Decide about one import. Code that a library runs with `exec` can have no module, and so no `importer`."""
    package = imported.partition(".")[0]
    return (importer or "").startswith("hsmctl.") and (package == "hsmctl" or package in sys.stdlib_module_names)


def _prepare_output(stream: io.TextIOWrapper) -> io.TextIOWrapper:
    """Return standard output such that it writes everything or fails, and escapes what its encoding lacks.

    With PYTHONUNBUFFERED, Python silently drops the rest of a short write. A buffer for one line tries it again.
    """
    if stream.write_through:
        buffer = io.BufferedWriter(io.FileIO(stream.fileno(), "w", closefd=False))
        stream = io.TextIOWrapper(buffer, stream.encoding, line_buffering=True)
    stream.reconfigure(errors="backslashreplace")
    return stream


def _set_variables_for_unknown_user() -> None:
    """Set LOGNAME and HOME if the user id has no entry in the password database.

    Containers often run under such an id. Python and paramiko then need these variables.
    """
    import pwd

    try:
        pwd.getpwuid(os.getuid())
    except KeyError:
        os.environ["LOGNAME"] = os.environ.get("LOGNAME") or os.environ.get("USER") or str(os.getuid())
        os.environ["HOME"] = os.environ.get("HOME") or "/"


def interrupt(_: int, frame: FrameType | None) -> None:
    """Handle Ctrl-C, but never in the middle of an import.

    The import system prints and drops exceptions raised in some of its callbacks, and would keep its lock forever.
    """
    if frame is None or not frame.f_code.co_filename.startswith("<frozen importlib"):
        raise KeyboardInterrupt
    _thread.start_new_thread(_interrupt_again, ())


def _interrupt_again() -> None:
    """Send SIGINT to this process again after a millisecond, when the import may have finished."""
    time.sleep(0.001)
    os.kill(os.getpid(), signal.SIGINT)


def _process_age() -> float:
    """Return the seconds since this process started.

    Where the system does not report that, return the seconds since this module was loaded.
    """
    try:
        fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
        return time.clock_gettime(time.CLOCK_BOOTTIME) - int(fields[19]) / os.sysconf("SC_CLK_TCK")
    except AttributeError, OSError:
        return time.monotonic() - _LOADED_AT


if __name__ == "__main__":
    main()
