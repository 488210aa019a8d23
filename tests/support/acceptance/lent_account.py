"""A lab as an account that somebody lends to scripts/acceptance. It has other clusters, and app1 is the spare host."""

import json
import logging
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import boto3
from support.acceptance.aws_proxy import AwsProxy, aws_proxy
from support.forked_runs import hsmctl, shell
from support.lab.rehearsal import CONTEXT, Rehearsal, rehearsal

SCRIPT = Path(__file__).parents[3] / "scripts" / "acceptance"


@cache
def _allowed_actions():
    statements = json.loads(shell(f"{SCRIPT} --policy").stdout)["Statement"]
    return {action for statement in statements if statement["Effect"] == "Allow" for action in statement["Action"]}


@dataclass(frozen=True)
class Ran:
    code: int
    text: str


class LentAccount:
    def __init__(self, lab: Rehearsal, proxy: AwsProxy):
        self.lab = lab
        self.proxy = proxy
        self.cloudhsm = boto3.Session().client("cloudhsmv2")
        self._ec2 = boto3.Session().client("ec2")
        self.runs = lab.folder / ".local" / "state" / "hsmctl-acceptance"
        self.process = None
        """The run that was started last."""

    def arguments(self, host="app1"):
        settings = self.lab.settings
        aws_root, manufacturer_root = settings["hardware_roots"]
        return [
            *("--profile", CONTEXT, "--aws-root", aws_root, "--manufacturer-root", manufacturer_root),
            *(f"--subnet={subnet}" for subnet in settings["subnets"].values()),
            *("--host", host, "--source", self.lab.hosts[host].source, "--ssh-config", settings["ssh_config"]),
            *("--sdk", str(self.lab.installation(host).root)),
        ]

    def run(self, typed="create", *, words=None, steps=(), killed_after="", failing="") -> Ran:
        """Run the script, or only these steps and what they need. `typed` has the answers to its questions.

        With `steps`, the commands of hsmctl that match the regular expression `failing` exit with 70.
        """
        command = [sys.executable, SCRIPT]
        if steps:
            command = [sys.executable, Path(__file__).with_name("some_steps.py"), ",".join(steps), killed_after]
        with subprocess.Popen(
            [*command, *(words or self.arguments())],
            env=os.environ | {"AWS_ENDPOINT_URL": self.proxy.url, "FAILING_COMMANDS": failing},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as self.process:
            try:
                text, _ = self.process.communicate("".join(f"{word}\n" for word in typed.split()))
            finally:
                self.process.kill()
        logging.getLogger(__name__).warning(text)  # pytest shows it if the test fails
        return Ran(self.process.returncode, text)

    @property
    def report_path(self) -> Path:
        return max(self.runs.glob("*/report.json"))

    @property
    def report(self):
        return json.loads(self.report_path.read_text())

    def outcomes(self):
        return {step["name"]: step["outcome"] for step in self.report["steps"]}

    def refuted(self):
        return {row["name"] for row in self.report["assumptions"] if row["verdict"] == "refuted"}

    def judged(self):
        """The assumptions that would be confirmed or refuted on AWS."""
        return self.refuted() | {row["name"] for row in self.report["assumptions"] if row.get("holds_on_lab")}

    def step(self, name):
        return next(step for step in self.report["steps"] if step["name"] == name)

    def inventory(self):
        """Everything that must be the same after a run: clusters, HSMs, backups, security groups, the hosts' files."""
        clusters = self.cloudhsm.get_paginator("describe_clusters").paginate().build_full_result()["Clusters"]
        backups = self.cloudhsm.get_paginator("describe_backups").paginate().build_full_result()["Backups"]
        folders = [path for host in self.lab.hosts for path in (self.config_folder(host), self.lab.home(host))]
        return {
            "clusters": [cluster for cluster in clusters if cluster["State"] != "DELETED"],
            "backups": [backup for backup in backups if backup["BackupState"] != "PENDING_DELETION"],
            "groups": self._ec2.describe_security_groups()["SecurityGroups"],
            "files": {
                path: (path.read_bytes(), path.stat().st_mode)
                for folder in folders
                for path in folder.iterdir()
                if path.is_file()
            },
        }

    def config_folder(self, host="app1") -> Path:
        return self.lab.installation(host).root / "etc"

    def changes(self):
        """The actions that were sent, except reads, and the request that tests a permission on no cluster."""
        requests = [request for request in self.proxy.requests if b"cluster-aaaaaaaaaaa" not in request.body]
        return [
            each.action for each in requests if not re.search(r":(Describe|Get|List|Lookup|Filter|Search)", each.action)
        ]

    def actions_beyond_the_policy(self):
        return {request.action for request in self.proxy.requests} - _allowed_actions()

    def reset(self):
        """Undo what a test has set up, and what it has left if it failed."""
        self.proxy.answer = lambda _: None
        (self.config_folder() / "lab.json").unlink(missing_ok=True)
        if any(json.loads(path.read_text())["is_open"] for path in self.runs.glob("*/record.json")):
            self.run("delete", words=["--clean-up"])
        shutil.rmtree(self.runs, ignore_errors=True)
        self.proxy.requests.clear()


@contextmanager
def lent_account() -> Iterator[LentAccount]:
    """app2 serves the cluster `other`. A colleague's restore test of that has left a cluster without HSMs."""
    with (
        rehearsal("--empty --closed-groups --zones 2 --clients 2") as lab,
        aws_proxy(os.environ["AWS_ENDPOINT_URL"]) as proxy,
    ):
        hsmctl("config set cluster.other.clients app2")
        shell("umask 077; echo correct horse battery > passphrase")
        hsmctl("cluster up other --hsms 1 --ca-key-out ca.key --ca-passphrase-file passphrase --confirm other")
        account = LentAccount(lab, proxy)
        account.cloudhsm.create_cluster(
            HsmType="hsm2m.medium",
            Mode="FIPS",
            SubnetIds=list(lab.settings["subnets"].values()),
            SourceBackupId=account.cloudhsm.describe_backups()["Backups"][0]["BackupId"],
            TagList=[{"Key": "hsmctl:drill", "Value": "of-a-colleague"}],
        )
        while any(cluster["State"] != "ACTIVE" for cluster in account.inventory()["clusters"]):
            time.sleep(0.1)
        yield account
