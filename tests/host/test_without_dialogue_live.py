"""The first hour on a cluster whose cloudhsm-cli has no interactive mode, and whose logs have the second layout."""

import json
import os

import pytest
from support.advice.follower import Follower
from support.advice.two_clusters import AdvisedLab
from support.forked_runs import data, hsmctl
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.extended


def test_from_an_empty_home_to_a_repaired_key_and_a_signature():
    with rehearsal("--hsms 2 --seed-keys 3 --delay 0") as rehearsed:
        lab = AdvisedLab(rehearsed.folder)
        behaviour = {"interactive": "gives-up", "largest_page": 100}
        (rehearsed.installation("app1").etc / "lab.json").write_text(json.dumps(behaviour))
        lab.inject("logs-second-layout")
        client = rehearsed.settings["clients"][0]
        host_options = f"--ssh-config {rehearsed.settings['ssh_config']} --host app1 --cli {client['cli']}"
        rehearsed.config.unlink()
        os.environ.update(COLUMNS="1000")
        del os.environ["HSMCTL_CONTEXT"]

        password_options = "--password-source ops_cu=file:lab/secrets/ops_cu --test-passwords"
        setup = data(f"config setup --profile prod --emulator --allow-changes {host_options} {password_options}")
        assert [check["all_keys"] for check in setup["checks"]] == [True]
        hsmctl("sync check --require-keys --context prod", says="No differences found in all")

        lacking_hsm = data("hsm list --context prod", "[0].hsm_id")
        lab.inject("key-missing", hsm=lacking_hsm, key="db-kek-000")
        operator = Follower(lab, checks=("sync check --require-keys",))
        operator.follow()
        assert "db-kek-000 is missing" in operator.transcript
        assert operator.ending == "repaired", operator.transcript
        assert lacking_hsm not in data("hsm list --context prod", "[].hsm_id")

        (rehearsed.folder / "message").write_text("signed without a dialogue")
        hsmctl("key sign jwt-sign-002 message --out signature --context prod")
        hsmctl("key verify jwt-sign-002 message --signature signature --context prod")


def test_passwords_are_set_and_tested_with_single_commands():
    with rehearsal("--hsms 2 --seed-keys 0 --delay 0") as rehearsed:
        (rehearsed.installation("app1").etc / "lab.json").write_text(json.dumps({"interactive": "gives-up"}))
        hsmctl("user create ann --role admin --sink file:ann --save", says="a login works")
        hsmctl("user change-password ops_cu", says="a login works")
