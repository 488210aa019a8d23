"""Runs hsmctl command lines, each in a forked process of its own; boto3 beside the standard library.

`PYTHON server.py` imports the hsmctl that PYTHON has once, then reads one request a line on standard input and answers
with one line on standard output. It works with any version of hsmctl, because it calls what the program `hsmctl` calls.
"""

import atexit
import ctypes
import functools
import gc
import importlib
import json
import os
import pkgutil
import pty
import select
import signal
import sys
import tempfile
import threading
import time
from typing import Any, BinaryIO, NoReturn

import boto3
import botocore.hooks
import botocore.loaders
import botocore.session

import hsmctl

LATER = ("hsmctl.lab", "hsmctl.screens", "hsmctl.agent", "hsmctl.__main__")
"""Packages that a command imports itself, or that run elsewhere."""
SERVICES = ("cloudhsmv2", "cloudtrail", "cloudwatch", "ec2", "iam", "kms", "logs", "s3", "secretsmanager", "ssm", "sts")


def preload() -> None:
    """Import what commands import, so that a run takes as long as its work."""
    defers_imports = sys.version_info >= (3, 15)
    if defers_imports:  # each run then loads hsmctl's modules when and where the real program does
        importlib.import_module("hsmctl.__main__").defer_imports()
    if python := os.environ.get("TESTS_FORKING_PYTHON"):  # see support/fork_server.py
        agent = importlib.import_module("hsmctl.token.io.agent_channel")
        agent.AGENT = (python, *agent.AGENT[1:])
        lab = importlib.import_module("hsmctl.lab_client.io.lab_program")
        lab._PROGRAM = (python, *lab._PROGRAM[1:])
    pending = list(pkgutil.iter_modules(hsmctl.__path__, "hsmctl."))
    while pending and not defers_imports:
        module = pending.pop()
        if module.name not in LATER:
            found = importlib.import_module(module.name)
            pending += pkgutil.iter_modules(getattr(found, "__path__", []), f"{module.name}.")
    for name in ("cryptography.x509", "hsmctl.__main__"):
        importlib.import_module(name)
    botocore.loaders.create_loader = functools.cache(botocore.loaders.create_loader)  # each reads 10 MB of JSON
    _share_event_checks()
    if caches := sys.modules.get("hsmctl.aws.sdk_caches"):
        boto3.setup_default_session(botocore_session=caches.with_shared_caches(botocore.session.Session()))
    for name in SERVICES:
        boto3.client(name, region_name="us-east-1", aws_access_key_id="none", aws_secret_access_key="none")
    gc.freeze()  # what is shared between the processes stays shared


def _share_event_checks() -> None:
    """Let botocore rename and check its event handlers once, not for each session: that is half of a session's cost."""
    hooks = botocore.hooks
    hooks.accepts_kwargs = functools.lru_cache(maxsize=1024)(hooks.accepts_kwargs)
    rename = functools.cache(hooks.EventAliaser(None)._alias_event_name)
    hooks.EventAliaser._alias_event_name = staticmethod(rename)


def serve() -> list[str]:
    """Answer requests; returns only in the processes that are to run a command, and there what to run."""
    for line in sys.stdin:
        request = json.loads(line)
        out, err = tempfile.TemporaryFile(), tempfile.TemporaryFile()  # noqa: SIM115 (closed below, by name)
        master, slave = pty.openpty() if request["typed"] else (None, os.open(os.devnull, os.O_RDONLY))
        began, before = time.monotonic(), os.times().children_user + os.times().children_system
        pid = os.fork()
        if not pid:
            with out, err:
                streams = os.dup(out.fileno()), os.dup(err.fileno())  # `become` closes what it is given
            become(request, slave, *streams)
            return request["words"]
        os.close(slave)
        code = watch(pid, request, master, err)
        used = os.times().children_user + os.times().children_system - before
        answer = {"code": code, "seconds": time.monotonic() - began, "cpu": used, "out": text(out), "err": text(err)}
        sys.stdout.write(json.dumps(answer) + "\n")
        sys.stdout.flush()
    sys.exit()


def become(request: dict[str, Any], stdin: int, stdout: int, stderr: int) -> None:
    """Give this process the streams, the terminal, the folder and the environment of the run."""
    os.setsid()
    for number, stream in enumerate((stdin, stdout, stderr)):
        os.dup2(stream, number)
    if request["typed"]:
        os.close(os.open(os.ttyname(0), os.O_RDWR))  # the first terminal a session opens is its own
    os.closerange(3, 256)
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.stdin = open(0, closefd=False)  # noqa: SIM115
    sys.stdout = open(1, "w", encoding="utf-8", closefd=False)  # noqa: SIM115
    sys.stderr = open(2, "w", encoding="utf-8", closefd=False)  # noqa: SIM115


def pidfd_open(pid: int) -> int:
    """A descriptor that becomes readable when a child ends. Some builds of Python have no os.pidfd_open."""
    system_call = 434
    return ctypes.CDLL(None).syscall(system_call, pid, 0)


def watch(pid: int, request: dict[str, Any], master: int | None, err: BinaryIO) -> int | None:
    """Type each line when it is asked for, and wait for the end; the exit code, or None if the time was up."""
    deadline = time.monotonic() + request["seconds"]
    lines, asked, ended = list(request["typed"]), 0, pidfd_open(pid)
    try:
        while not select.select([ended], [], [], 0.02 if lines else max(0, deadline - time.monotonic()))[0]:
            if time.monotonic() >= deadline:
                os.killpg(pid, signal.SIGKILL)
                os.waitpid(pid, 0)
                return None
            if lines and (size := os.fstat(err.fileno()).st_size) > asked and prompts(err, size):
                asked = size
                os.write(master, lines.pop(0).encode() + b"\n")
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    finally:
        os.close(ended)
        if master is not None:
            os.close(master)


def prompts(err: BinaryIO, size: int) -> bool:
    """Whether the last that was written is a question."""
    return os.pread(err.fileno(), 2, size - 2) == b": "


def text(stream: BinaryIO) -> str:
    """All of it."""
    with stream:
        stream.seek(0)
        return stream.read().decode()


def end(code: int | None) -> NoReturn:
    """End as an interpreter does, without taking everything apart that was imported."""
    for thread in threading.enumerate():
        if thread is not threading.current_thread() and not thread.daemon:
            thread.join()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    os._exit(code or 0)


def run(words: list[str]) -> NoReturn:
    """Be the program `hsmctl` with these arguments."""
    sys.argv = ["hsmctl", *words]
    try:
        sys.modules["hsmctl.__main__"].main()
    except SystemExit as error:
        end(error.code)
    end(0)


if __name__ == "__main__":
    preload()
    run(serve())
