"""An application on app1, which judges advice from outside: it has its own password and its own open connection."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from support.advice.two_clusters import TwoClusters
from support.forked_runs import ANY, CLIENT, shell

USER = "ops_cu"
KEY = "db-kek-000"
_CLI = str(CLIENT / "bin/cloudhsm-cli")
_FIND_KEY = f"key list --filter attr.label={KEY}"
_SUCCESS = '"error_code": 0'


class Application:
    """It keeps the password that it was given, whatever hsmctl stores later."""

    def __init__(self, lab: TwoClusters) -> None:
        self.password = lab.files.secret(USER).read_text().strip()
        self._process: subprocess.Popen[str] | None = None

    def can_start(self) -> bool:
        """Whether a new process logs in, and finds its key by label on every HSM."""
        answer = shell(f"{_CLI} {_FIND_KEY}", ANY, CLOUDHSM_ROLE="crypto-user", CLOUDHSM_PIN=f"{USER}:{self.password}")
        if answer.returncode:
            return False
        return json.loads(answer.stdout)["data"]["returned_key_count"] == 1

    @contextmanager
    def running(self) -> Iterator[None]:
        """Keep a process connected, with the client's configuration of this moment."""
        self.restart()
        try:
            yield
        finally:
            self._stop()

    def restart(self) -> None:
        self._stop()
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        self._process = subprocess.Popen([_CLI, "interactive"], text=True, env=os.environ, **pipes)
        assert self._answers(f"login --username {USER} --role crypto-user --password {self.password}")

    def is_connected(self) -> bool:
        """Whether the running process still finds its key."""
        return self._answers(_FIND_KEY)

    def _answers(self, line: str) -> bool:
        self._process.stdin.write(f"{line}\n")
        self._process.stdin.flush()
        verdicts = (answer for answer in self._process.stdout if '"error_code"' in answer)
        return _SUCCESS in next(verdicts, "")

    def _stop(self) -> None:
        if self._process:
            with self._process:
                self._process.kill()
            self._process = None
