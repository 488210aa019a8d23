"""Starts and controls the process of one emulated HSM, from the supervisor.

`ManagedHsm` uses this class. Commands go to the process as JSON lines on its standard input. A thread reads its
standard output, matches answers to commands by id, and passes events to a callback. The other end is `__main__.py`.
"""

import json
import logging
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from hsmctl.base.errors import Unreachable

type Event = Mapping[str, Any]

_log = logging.getLogger(__name__)


class NodeProcess:
    """One HSM process, from its start to its end."""

    def __init__(self, folder: Path, on_event: Callable[[NodeProcess, Event], None]) -> None:
        """Start the process; `on_event` is called with its events, in order, in a separate thread."""
        self._name = folder.name
        self._on_event = on_event
        self._lock = threading.Lock()
        self._pending: dict[int, Future[Mapping[str, Any]]] = {}
        self._last_command_id = 0
        self._ready = threading.Event()
        self._process = subprocess.Popen(  # noqa: S603 - our own program and a folder we made
            [sys.executable, "-P", "-m", "hsmctl.lab.hsm", str(folder)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._commands, self._answers = _pipes(self._process)
        threading.Thread(target=self._read_output, daemon=True).start()

    @property
    def pid(self) -> int:
        """The process id."""
        return self._process.pid

    @property
    def alive(self) -> bool:
        """Whether the process is running."""
        return self._process.poll() is None

    @property
    def stopped(self) -> bool:
        """Whether the process is suspended (SIGSTOP)."""
        try:
            stat = Path(f"/proc/{self.pid}/stat").read_text()
        except FileNotFoundError, ProcessLookupError:
            return False
        return stat.rpartition(")")[2].split()[0] == "T"

    def wait_ready(self, seconds: float) -> bool:
        """Wait until the HSM accepts connections; False if it ends or after `seconds`."""
        return self._ready.wait(seconds) and self.alive

    def call(self, command: str, seconds: float, **arguments: object) -> Mapping[str, Any]:
        """Send a command and return its answer.

        Raises:
            Unreachable: no answer within `seconds`, the process ended, or the command failed.
        """
        future: Future[Mapping[str, Any]] = Future()
        with self._lock:
            self._last_command_id += 1
            command_id = self._last_command_id
            self._pending[command_id] = future
        self.tell(command, id=command_id, **arguments)
        try:
            answer = future.result(seconds)
        except TimeoutError:
            raise Unreachable(f"{self._name} did not answer", f"no answer to {command}", "hsmctl lab status") from None
        finally:
            del self._pending[command_id]
        if "error" in answer:
            raise Unreachable(f"{self._name} failed to {command}", answer["error"], "hsmctl lab logs")
        result: Mapping[str, Any] = answer["ok"]
        return result

    def tell(self, command: str, **arguments: object) -> None:
        """Send a command without waiting for an answer; commands run in order, and only after the HSM is ready."""
        line = json.dumps({"command": command, **arguments}).encode() + b"\n"
        with self._lock, suppress(BrokenPipeError, ValueError):
            self._commands.write(line)
            self._commands.flush()

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the process, if it is running."""
        self._process.send_signal(number)

    def stop(self, seconds: float) -> None:
        """Stop the process after its current call, even if it is suspended; kill it after `seconds`."""
        self._close_input()
        self._process.send_signal(signal.SIGCONT)
        try:
            self._process.wait(seconds)
        except subprocess.TimeoutExpired:
            _log.warning("%s did not end within %s s and was killed", self._name, seconds)
            self._process.kill()
            self._process.wait()

    def _read_output(self) -> None:
        """Handle the output of the process until it ends; if handling fails, stop the process."""
        try:
            with self._answers:
                for line in self._answers:
                    self._handle(json.loads(line))
        finally:
            self._close_input()
            code = self._process.wait()
            _log.info("%s (pid %s) ended with %s", self._name, self.pid, code)
            self._ready.set()
            for pending in list(self._pending.values()):
                pending.set_result({"error": "the process ended"})

    def _handle(self, message: Mapping[str, Any]) -> None:
        if message.get("event") == "ready":
            self._ready.set()
        elif "event" in message:
            self._on_event(self, message)
        elif pending := self._pending.get(message["answer"]):
            pending.set_result(message)

    def _close_input(self) -> None:
        with self._lock, suppress(BrokenPipeError):
            self._commands.close()


def _pipes(process: subprocess.Popen[bytes]) -> tuple[IO[bytes], IO[bytes]]:
    """Both pipes of a process that was started with two."""
    if process.stdin is None or process.stdout is None:
        raise AssertionError("the process was started without pipes")
    return process.stdin, process.stdout
