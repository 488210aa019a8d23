"""`lab up --slow`: the delays of the profile, and that each part of the lab waits for them."""

import subprocess
import time

import boto3
import pytest
from support.forked_runs import hsmctl
from support.lab.rehearsal import rehearsal

from hsmctl.lab.client.tunnel import carry
from hsmctl.lab.slow_profile import (
    SlowProfile,
    aws_call_seconds,
    cli_command_seconds,
    library_call_seconds,
    library_reply_seconds,
)
from hsmctl.lab_client.io.lab_program import LabProgram

pytestmark = pytest.mark.extended

THOUSAND_KEYS = [{}] * 1000


def seconds_of(call):
    began = time.monotonic()
    call()
    return time.monotonic() - began


def test_a_folder_without_a_factor_has_no_delays(tmp_path):
    assert SlowProfile.read(tmp_path).factor == 0


@pytest.mark.parametrize(("verbose", "seconds"), [(False, 8.2), (True, 15.2)])
def test_a_page_of_the_cli_takes_time_for_each_key(verbose, seconds):
    assert cli_command_seconds("key list", {"matched_keys": THOUSAND_KEYS}, verbose=verbose) == pytest.approx(seconds)


@pytest.mark.parametrize(("operation", "seconds"), [("inventory", 2), ("find", 8)])
def test_only_the_bulk_listing_reads_keys_in_parallel(operation, seconds):
    assert library_reply_seconds(operation, {"keys": THOUSAND_KEYS}) == pytest.approx(seconds)


def test_a_wrap_searches_for_two_keys():
    assert library_call_seconds("wrap") == pytest.approx(0.408)


def test_a_page_of_logs_takes_longer_than_another_request():
    assert aws_call_seconds("FilterLogEvents") == 2 * aws_call_seconds("DescribeClusters")


def test_the_tunnel_keeps_the_order_and_limits_the_rate():
    chunks = [bytes([number]) * 70_000 for number in range(10)]
    unread = iter([*chunks, b""])
    arrived = []
    seconds = seconds_of(lambda: carry(lambda _size: next(unread), arrived.append, SlowProfile(0.1)))
    assert arrived == chunks
    assert seconds >= 0.1


def test_a_running_lab_becomes_slow_and_fast_again():
    with rehearsal() as lab:
        program = LabProgram(lab.folder / "lab")
        program.slow_down(0.1)
        assert seconds_of(boto3.Session().get_credentials) >= 0.2
        version = ["ssh", "-n", "-F", lab.hosts["app1"].ssh_config, "app1", "cloudhsm-cli --version"]
        assert seconds_of(lambda: subprocess.run(version, check=True, capture_output=True)) >= 0.7
        assert "db-kek-000" in hsmctl("key list -o wide").out
        assert lab.installation("app1").log("cli").read_text().count("Connected to") == 1

        hsmctl("lab up --slow")
        assert program.status().slow_factor == 1
        hsmctl("lab up --slow-factor 0")
        assert program.status().slow_factor == 0
        assert "ProxyCommand" not in (lab.folder / "lab" / "client" / "ssh_config").read_text()
