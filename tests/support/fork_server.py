"""Starts the lab's programs, the agent and hsmctl as forks of processes that have imported them, to save CPU time.

`serving` writes a stand-in for Python that passes its arguments, streams and signals to such a fork. A lab that a real
`hsmctl` process starts still runs on new interpreters, as in tests/lab/test_survival.py.
"""

import atexit
import ctypes
import fcntl
import gc
import importlib
import marshal
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

VARIABLE = "TESTS_FORKING_PYTHON"
"""Names the stand-in for other processes of the tests."""
LATEST_METRICS_ONLY = "TESTS_LATEST_METRICS_ONLY"
"""If an idle lab is started with this variable, its CloudWatch keeps no values of earlier minutes."""
IMPORTS = {
    "commands": ("hsmctl.lab.__main__", "hsmctl.lab.hsm.program_clone", "hsmctl.lab.hsm.managed_hsm"),
    "supervisor": ("hsmctl.lab.__main__", "hsmctl.lab.supervisor", "werkzeug.serving", "botocore.session", "paramiko"),
    "hsm": ("hsmctl.lab.hsm.__main__", "hsmctl.lab.hsm.provision", "hsmctl.agent.operations", "cryptography.x509"),
    "configure": ("hsmctl.lab.client.configure", "botocore.session"),
    "cli": ("hsmctl.lab.client.cloudhsm_cli", "encodings.idna"),
    "agent": ("hsmctl.agent.__main__", "pkcs11", "pkcs11._pkcs11", "pkcs11.util.ec", "pkcs11.util.rsa"),
    "hsmctl": ("hsmctl.__main__",),
}
"""What the server of each program imports. The first is the program itself."""
MOTO = ("ec2", "s3", "iam", "sts", "logs", "cloudwatch", "secretsmanager", "ssm")
"""The services that the server of supervisors imports, if enough labs will start to be worth those seconds."""
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434
_syscall = ctypes.CDLL(None).syscall
"""Some builds of Python have no functions for these two system calls."""

STAND_IN = """#!{folder}/interpreter -IS
import _signal, _socket, marshal, posix, sys

words = sys.argv[1:]
program = {programs!r}.get(words[2]) if words[:2] == ["-P", "-m"] else None
if program == "commands" and words[3] == "serve":
    program = "supervisor"
is_isolated = posix.readlink("/proc/self/ns/mnt") != {namespace!r}
server = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
if not program or is_isolated or server.connect_ex({folder!r} + "/" + program):
    posix.execv({python!r}, [{python!r}, *words])
request = marshal.dumps((words[3:], posix.getcwd(), posix.environ, posix.umask(0)))
streams = b"".join(number.to_bytes(4, sys.byteorder) for number in (0, 1, 2))
server.sendmsg([request], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, streams)])
posix.closerange(0, 3)
child = int(server.recv(16))
for number in (_signal.SIGHUP, _signal.SIGINT, _signal.SIGTERM):
    _signal.signal(number, lambda number, _: posix.kill(child, number))
posix._exit(int(server.recv(16) or 128 + _signal.SIGKILL))
"""


@contextmanager
def serving(*, with_moto: bool) -> Iterator[None]:
    """Run the servers for this process and its children."""
    with tempfile.TemporaryDirectory(prefix="hsmctl-forks-") as folder:
        python = Path(folder, "python")
        Path(folder, "interpreter").symlink_to(Path(sys.executable).resolve())  # a #! line takes no path with spaces
        namespace = str(Path("/proc/self/ns/mnt").readlink())
        programs = {_module(program): program for program in ("commands", "configure", "cli", "agent", "hsmctl")}
        python.write_text(STAND_IN.format(python=sys.executable, folder=folder, namespace=namespace, programs=programs))
        python.chmod(0o700)
        command = [sys.executable, "-P", __file__, folder, *(MOTO if with_moto else ())]
        with subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True):
            os.environ[VARIABLE] = str(python)
            yield


class _ForkedHsm:
    """The part of Popen that the supervisor uses. It needs no stand-in, which could not pass on SIGSTOP."""

    def __init__(self, command: list[str], **_: object) -> None:
        commands, answers = os.pipe(), os.pipe()
        self.stdin, self.stdout = os.fdopen(commands[1], "wb"), os.fdopen(answers[0], "rb")
        request = marshal.dumps((command[4:], str(Path.cwd()), dict(os.environb), 0o077))
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as server:
            server.connect(str(Path(command[0]).with_name("hsm")))
            socket.send_fds(server, [request], [commands[0], answers[1], 2])
            self.pid = int(server.recv(16))
            self._process = os.fdopen(_syscall(_PIDFD_OPEN, self.pid, 0), "rb")
        os.close(commands[0])
        os.close(answers[1])

    def poll(self, seconds: float | None = 0) -> str | None:
        ended = select.select([self._process], [], [], seconds)[0]
        return "an unknown code" if ended else None

    def wait(self, seconds: float | None = None) -> str:
        if code := self.poll(seconds):
            return code
        raise subprocess.TimeoutExpired("hsm", seconds)

    def send_signal(self, number: int) -> None:
        _syscall(_PIDFD_SEND_SIGNAL, self._process.fileno(), number, None, 0)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def _module(program: str) -> str:
    return IMPORTS[program][0].removesuffix(".__main__")


def _start_servers(folder: Path, services: list[str]) -> tuple[str, socket.socket]:
    """Fork a server at the first request for its program; returns only there."""
    waiting = {}
    for program in IMPORTS:
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        listener.bind(str(folder / program))
        listener.listen()
        waiting[listener] = program
    while True:
        listener = _next_request(list(waiting))
        program = waiting.pop(listener)
        if not os.fork():
            _import(program, services)
            return program, listener
        listener.close()


def _next_request(listeners: list[socket.socket]) -> socket.socket:
    """Wait for a request; end with the tests, which close standard input."""
    ready = select.select([0, *listeners], [], [])[0]
    if 0 in ready:
        os._exit(0)
    return ready[0]


def _import(program: str, services: list[str]) -> None:
    for module in IMPORTS[program]:
        importlib.import_module(module)
    if program == "hsmctl":
        runpy.run_path(str(Path(__file__).parents[1] / "recorded" / "server.py"))["preload"]()
    if program == "hsm":
        _count_forks_as_descendants()
    if program == "supervisor":
        starter = SimpleNamespace(**vars(subprocess) | {"Popen": _ForkedHsm})
        sys.modules["hsmctl.lab.hsm.process"].subprocess = starter
    if program == "supervisor" and services:
        importlib.import_module("moto.moto_server.werkzeug_app")
        for service in services:
            importlib.import_module(f"moto.{service}.urls")
    del sys.modules[IMPORTS[program][0]]  # it runs again, as __main__
    gc.freeze()


def _count_forks_as_descendants() -> None:
    """An HSM knows a client host by the descendants of its sshd; a fork counts as a child of its stand-in."""
    hosts = sys.modules["hsmctl.lab.client.host_of_connection"]
    real = hosts.descendants

    def descendants(pid: int) -> list[int]:
        with suppress(FileNotFoundError, ValueError):
            return [int(_note_of_fork(pid).read_text()), *real(pid)]  # a killed fork's note outlives its id
        return real(pid)

    hosts.descendants = descendants


def _note_of_fork(stand_in: int) -> Path:
    return Path(sys.executable).with_name(f"fork-of-{stand_in}")


def _serve(listener: socket.socket) -> socket.socket:
    """Fork for each request; returns only in the forks, with the connection to the stand-in."""
    while True:
        client = _next_request([listener]).accept()[0]
        if not os.fork():
            listener.close()
            return client
        client.close()


def _become(client: socket.socket) -> None:
    """Take over what the stand-in was started with."""
    request, streams, *_ = socket.recv_fds(client, 1 << 17, 3)
    words, folder, environment, mask = marshal.loads(request)
    os.setsid()
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    sys.stdin = open(0, encoding="utf-8", errors="surrogateescape", closefd=False)  # noqa: SIM115
    sys.stdout = open(1, "w", encoding="utf-8", errors="surrogateescape", closefd=False)  # noqa: SIM115
    sys.stderr = open(2, "w", 1, "utf-8", "backslashreplace", closefd=False)  # noqa: SIM115
    sys.argv[1:] = words
    os.chdir(folder)
    os.umask(mask)
    os.environ.clear()
    os.environb.update(environment)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)


def _end_with(client: socket.socket) -> None:
    """Let the end of the connection, when the stand-in is killed, send SIGIO to this process."""
    fcntl.fcntl(client, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(client, fcntl.F_SETFL, os.O_ASYNC)


def _run(module: str) -> int:
    """Run a module as `python -m` does; returns its exit code."""
    code = 0
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as ended:
        code = ended.code or 0
    except Exception:  # noqa: BLE001 (as the interpreter does)
        sys.excepthook(*sys.exc_info())
        code = 1
    threading._shutdown()
    atexit._run_exitfuncs()
    with suppress(OSError):
        sys.stdout.flush()
    return code


def main(folder: str, *services: str) -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    sys.executable = f"{folder}/python"
    program, listener = _start_servers(Path(folder), list(services))
    client = _serve(listener)
    _become(client)
    if program == "supervisor" and LATEST_METRICS_ONLY in os.environ:
        sys.modules["hsmctl.lab.aws.cloudwatch"]._METRIC_RETENTION = timedelta(0)
    if program != "hsm":
        _end_with(client)
    note = _note_of_fork(int.from_bytes(client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 4), sys.byteorder))
    if program == "cli":
        note.write_text(str(os.getpid()))
    client.send(b"%d" % os.getpid())
    if program == "hsmctl":  # it ends with os._exit
        end = os._exit
        os._exit = lambda code: (client.send(b"%d" % code), end(code))
    code = _run(_module(program))
    note.unlink(missing_ok=True)
    client.send(b"%d" % code)
    os._exit(code)


if __name__ == "__main__":
    main(*sys.argv[1:])
