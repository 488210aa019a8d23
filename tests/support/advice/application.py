"""An application on app1, which judges advice from outside: it has its own password and its own open connection."""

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
        self._process.stdin.write(f"login --username {USER} --role crypto-user --password {self.password}\n")
        self._process.stdin.flush()
        assert _SUCCESS in next(line for line in self._process.stdout if '"error_code"' in line)

    def was_connected(self) -> bool:
        """Let the running process find its key and end, and return whether it could."""
        self._process.stdin.write(f"{_FIND_KEY}\n")
        self._process.stdin.close()
        return '"returned_key_count": 1' in self._process.stdout.read()

    def _stop(self) -> None:
        if self._process:
            with self._process:
                self._process.kill()
            self._process = None
