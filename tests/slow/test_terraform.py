"""OpenTofu and its AWS provider create a cluster on the lab, and what the page `terraform` says about them holds.

It needs `tofu` on the PATH, and the provider in the folder `plugins` beside that program's `bin`, or in TOFU_PLUGINS.
Nothing is downloaded: the provider comes from that folder, and speaks only to the lab.
"""

import json
import os
import shutil
import time
from pathlib import Path

import boto3
import pytest
from support.forked_runs import hsmctl, shell
from support.lab.rehearsal import CONTEXT, rehearsal
from support.unavailable import Unavailable

pytestmark = [pytest.mark.slow, pytest.mark.time_limit(3600)]

CHANGES = 2
"""The exit code of a plan that has changes."""
HSM = "aws_cloudhsm_v2_hsm.first"
CONFIGURATION = """
provider "aws" {{
  profile                 = "{profile}"
  skip_metadata_api_check = true
  endpoints {{
    cloudhsmv2 = "{endpoint}"
    ec2        = "{endpoint}"
    iam        = "{endpoint}"
    sts        = "{endpoint}"
  }}
}}
resource "aws_cloudhsm_v2_cluster" "orders" {{
  hsm_type   = "hsm2m.medium"
  mode       = "FIPS"
  subnet_ids = {subnets}
  tags       = {{ Name = "orders", ManagedBy = "terraform" }}
}}
resource "aws_cloudhsm_v2_hsm" "first" {{
  cluster_id = aws_cloudhsm_v2_cluster.orders.cluster_id
  subnet_id  = {subnets}[0]
}}
"""
RESTORED = """
resource "aws_cloudhsm_v2_cluster" "restored" {{
  hsm_type                 = "hsm2m.medium"
  mode                     = "FIPS"
  subnet_ids               = aws_cloudhsm_v2_cluster.orders.subnet_ids
  source_backup_identifier = "{backup_id}"
  tags                     = {{ Name = "restored" }}
}}
"""


def find_plugins():
    program = shutil.which("tofu")
    if not program:
        raise Unavailable("OpenTofu is not installed")
    plugins = Path(os.environ.get("TOFU_PLUGINS") or Path(program).resolve().parents[1] / "plugins")
    if not any(plugins.glob("*/hashicorp/aws")):
        raise Unavailable("OpenTofu's AWS provider is not installed; name its folder in TOFU_PLUGINS")
    return plugins


@pytest.fixture
def lab():
    plugins = find_plugins()
    with rehearsal("--empty --zones 2") as started:
        source = f"{next(plugins.glob('*/hashicorp/aws')).relative_to(plugins)}"
        subnets = json.dumps(list(started.settings["subnets"].values()))
        configuration = CONFIGURATION.format(profile=CONTEXT, endpoint=os.environ["AWS_ENDPOINT_URL"], subnets=subnets)
        Path("main.tf").write_text(configuration)
        Path("versions.tf").write_text(
            f'terraform {{\n required_providers {{\n aws = {{ source = "{source}" }}\n}}\n}}'
        )
        tofu(f"init -plugin-dir={plugins}")
        yield started


def tofu(line, codes=(0,)):
    return shell(f"tofu {line}", codes, CHECKPOINT_DISABLE="1", TF_INPUT="0", TF_CLI_ARGS="-no-color")


def planned():
    """Return what the next apply would do."""
    lines = tofu("plan -json").stdout.splitlines()
    changes = [message["change"] for message in map(json.loads, lines) if message["type"] == "planned_change"]
    return {change["resource"]["addr"]: change["action"] for change in changes}


def clusters():
    listed = boto3.Session().client("cloudhsmv2").describe_clusters()["Clusters"]
    return {tag["Value"]: cluster for cluster in listed for tag in cluster["TagList"] if tag["Key"] == "Name"}


def hsm_ids():
    return {hsm["HsmId"] for hsm in clusters()["orders"]["Hsms"]}


def test_hsmctl_works_beside_opentofu(lab):
    tofu("apply -auto-approve")
    (first_id,) = hsm_ids()
    confirm = f"--confirm {clusters()['orders']['ClusterId'][-6:]}"
    shell("umask 077; echo correct horse battery > passphrase")

    hsmctl("cluster up orders --hsms 2 --ca-key-out ca.key --ca-passphrase-file passphrase --confirm orders")
    assert len(hsm_ids()) == 2
    hsmctl(f"cluster modify orders --retention 30 {confirm}")
    assert planned() == {}

    before = hsm_ids()
    hsmctl(f"hsm replace {first_id} --update-clients {confirm}", says="terraform state rm")
    (new_id,) = hsm_ids() - before
    assert planned() == {HSM: "create"}
    tofu(f"state rm {HSM}")
    tofu(f"import {HSM} {new_id}")
    assert planned() == {}

    hsmctl(f"lab fault inject hsm-maintenance --hsm {new_id}")
    while new_id in hsm_ids():
        time.sleep(1)
    assert planned() == {}

    hsmctl("cluster tag orders team=payments")
    assert planned() == {"aws_cloudhsm_v2_cluster.orders": "update"}
    Path("main.tf").write_text(Path("main.tf").read_text().replace("{ Name", '{ team = "payments", Name'))
    assert planned() == {}

    backup_id = boto3.Session().client("cloudhsmv2").describe_backups()["Backups"][0]["BackupId"]
    Path("restored.tf").write_text(RESTORED.format(backup_id=backup_id))
    tofu("apply -auto-approve")
    hsmctl(f"hsm add restored --confirm {clusters()['restored']['ClusterId'][-6:]}")
    assert planned() == {}
