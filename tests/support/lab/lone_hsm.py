"""One HSM process of the lab, without a supervisor."""

import queue
import secrets
import time
from collections.abc import Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from hsmctl.base.clock import SystemClock
from hsmctl.base.secret import Secret
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm import provision
from hsmctl.lab.hsm.process import NodeProcess
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.user import HsmUsers
from hsmctl.lab.hsm_processes import HsmPlace
from hsmctl.token.io.agent_tokens import Token, Tokens
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

PASSWORD = "correct horse"
# Outside 127.16 to 127.250, which labs use; random, so that another test run rarely has the same address.
ADDRESS = f"127.{secrets.choice((*range(2, 16), 251, 252))}.{secrets.randbelow(256)}.{2 + secrets.randbelow(250)}"


class Running:
    """One HSM process without a supervisor."""

    def __init__(self, path: Path) -> None:
        self.folder = LabFolder(path).node("hsm-lonely")
        place = HsmPlace(cluster_id="cluster-x", hsm_id="hsm-lonely", zone="us-east-1a", address=ADDRESS)
        record = NodeRecord(place=place, token_key=secrets.token_hex(32))
        self.folder.backups.mkdir(parents=True)
        provision.build_empty(self.folder, record)
        HsmUsers(self.folder.users).activate(PASSWORD)
        for name in ("ops_cu", "app_cu"):
            provision.add_crypto_user(self.folder, name, PASSWORD)
        self.events: queue.Queue[Mapping[str, Any]] = queue.Queue()
        self.answers = True
        """Whether reports are acknowledged, as the supervisor does after replication."""
        self.logins: list[tuple[str, str]] = []
        self.start()

    def start(self) -> None:
        self.process = NodeProcess(self.folder.path, self._heard)
        assert self.process.wait_ready(20)

    def _heard(self, process: NodeProcess, event: Mapping[str, Any]) -> None:
        if event["event"] == "login":
            self.logins.append((event["user"], event["response"]))
            return
        self.events.put(event)
        if "number" in event and self.answers:
            process.tell("replicated", number=event["number"], settled=True)

    def open(
        self, user: str = "ops_cu", password: str = PASSWORD, name: str = "hsm-lonely", seconds: float = 20
    ) -> AbstractContextManager[Token]:
        # The cluster is not initialized, so the inner layer has the self-signed outer certificate.
        tokens = Tokens(SystemClock(), self.folder.path / "locks", self.folder.outer_certificate)
        login = Login(user=user, password=Secret(password))
        return tokens.open(Replica(name=name, address=f"tls:{ADDRESS}:2223"), login, time.monotonic() + seconds)
