"""A live lab behind the ordinary context `prod`: app1 serves the cluster `orders`, and app2 its copy `billing`.

The default context and the default AWS profile are decoys. The lab is made once and restored from a copy, and its time
passes by a clock that the commands share.
"""

import json
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from support.forked_runs import ANY, Ended, Operator, data, hsmctl, shell
from support.lab.rehearsal import Rehearsal, rehearsal
from support.prompt_shell import type_lines

from hsmctl.base.clock import SystemClock
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.supervisor_client import find_supervisor
from hsmctl.lab_client.io.lab_program import LabProgram

_PARTS = ("lab", "state")
_DECOYS = '\n[context.decoy]\nregion = "us-east-1"\nemulator = true\nendpoint_url = "http://127.0.0.1:1"\n'


class AdvisedLab:
    """The lab in a folder, on which an operator runs printed commands without waiting for its time to pass."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.files = LabFolder(folder / "lab")

    def call(self, name: str, /, **arguments: object):
        return find_supervisor(self.files).call(name, **arguments)

    def inject(self, name: str, **options: object) -> None:
        self.call("inject", name=name, heal=None, **options)

    def nodes(self, cluster_id: str) -> list[dict]:
        nodes = [node for node in self.call("status")["nodes"] if node["cluster_id"] == cluster_id]
        return sorted(nodes, key=lambda node: (node["zone"], node["hsm_id"]))

    def skip(self, seconds: float) -> float:
        return self.call("skip", seconds=seconds)["skipped"]

    def run(self, line: str) -> Ended:
        """Run a command as an operator at a terminal, who confirms plans and knows the passwords."""
        if line.startswith("aws "):
            ended = type_lines(f"{{ {line}\n}} </dev/null", os.environ, Path.cwd())
            return Ended(2 if ended.returncode else 0, ended.stdout, ended.stderr, 0, 0, 0)
        passwords = {"of admin": self.files.secret("admin").read_text(), "": self.files.secret("ops_cu").read_text()}
        operator = Operator(passwords, confirms=True)
        return hsmctl(line.removeprefix("hsmctl "), ANY, operator=operator, prepare=self._share_clock, seconds=400)

    def _share_clock(self) -> None:
        """In a command's process: its clock is the lab's, and a pause of seconds moves both."""
        at_start = skipped = self.skip(0)

        def sleep(_: SystemClock, seconds: float) -> None:
            nonlocal skipped
            time.sleep(min(seconds, 0.1))
            if seconds >= 1:
                skipped = self.skip(seconds)

        SystemClock.now = lambda _: datetime.now(UTC) + timedelta(seconds=skipped)
        SystemClock.monotonic = lambda _: time.monotonic() + skipped - at_start
        SystemClock.sleep = sleep


class TwoClusters(AdvisedLab):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        made = json.loads((folder / "made.json").read_text())
        self.options = made["options"]
        self.orders = made["orders"]
        self.billing = made["billing"]
        self.billing_group = made["billing_group"]
        self.is_fresh = False
        os.environ.pop("AWS_PROFILE", None)
        os.environ.update(HSMCTL_CONTEXT="decoy", COLUMNS="1000", AWS_PAGER="")

    def restore(self) -> None:
        """Go back to the healthy lab, with some minutes of metrics and without a memory of problems."""
        parts = ("state",) if self.is_fresh else _PARTS
        if not self.is_fresh:
            LabProgram(self.files.path).stop()
        for part in parts:
            shutil.rmtree(self.folder / part)
            shell(f"cp -a saved/{part} {part}")
        shutil.copy(self.folder / "saved/config.toml", self.folder)
        for name in ("case.json", "decoy-used"):
            (self.folder / name).unlink(missing_ok=True)
        if not self.is_fresh:
            hsmctl(f"lab up {self.options}")
            self.skip(4 * 60)
        self.is_fresh = False

    @property
    def subnet(self) -> str:
        subnets = LabProgram(self.files.path).status().subnets
        return subnets[min(subnets)]

    def add_settings(self, lines: str) -> None:
        Rehearsal(self.folder, {}).add_settings(lines)


@contextmanager
def two_clusters(network: str) -> Iterator[TwoClusters]:
    options = f"--hsms 2 --seed-keys 1 --delay 0 --clients 2 --closed-groups --network {network}"
    with rehearsal(options) as lab:
        orders = data("cluster list", "[0].cluster_id")
        hsmctl(f"cluster tag {orders} Name=orders")
        hsmctl("lab fault inject backup-taken")
        backup = data("backup list", "[0].backup_id")
        settings = lab.config.read_text()
        lab.config.write_text(f'{settings}\n[context.prod.cluster.billing]\nclients = ["app2"]\n')
        hsmctl(f"cluster up billing --from-backup {backup} --hsms 2 --confirm billing --switch-client test")
        lab.config.write_text(settings + _DECOYS)
        hsmctl("lab fault inject backup-taken")
        hsmctl("client check app1 --cluster orders")
        billing = data("cluster show billing")
        made = {"options": options, "orders": orders, "billing": billing["cluster_id"]}
        (lab.folder / "made.json").write_text(json.dumps({**made, "billing_group": billing["security_group"]}))
        with (lab.folder / ".aws/config").open("a") as profiles:
            profiles.write(f"[default]\nregion = us-east-1\ncredential_process = touch {lab.folder}/decoy-used\n")
        hsmctl("lab down")
        shell(f"mkdir saved && cp -a config.toml {' '.join(_PARTS)} saved")
        yield TwoClusters(lab.folder)
