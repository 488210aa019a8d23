"""Marked blocks, the choice of a library, limits and records."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest
from support.integration.service_world import SOFTWARE
from support.world import NOW

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.errors import Conflict
from hsmctl.integration.rules.file_parts import END, TOP, MarkedBlock, insert_block, remove_block
from hsmctl.integration.rules.host import ServiceState
from hsmctl.integration.rules.host_checks import limit_findings
from hsmctl.integration.rules.integration import Integration, Product, format_record, parse_record
from hsmctl.integration.rules.libraries import choose_library
from hsmctl.integration.rules.oracle import backup_finding

WEB = Integration(name="web", host="app1", product=Product.NGINX, cluster_id="cluster-a", token="prod")
BLOCK = MarkedBlock(path="a.conf", topic="configuration", content="ours\n", disables="chroot")


@pytest.mark.parametrize("place", [TOP, END])
@pytest.mark.parametrize("text", ["", "a\n", "chroot /x\r\n\r\n\udcfc\r\n"])
def test_a_block_is_written_once_and_leaves_the_changes_of_others(text, place) -> None:
    block = replace(BLOCK, before=place)
    edited = f"first\n{insert_block('web', block, text)}last\n"
    assert insert_block("web", block, edited) == edited
    assert remove_block("web", block.path, edited) == f"first\n{text}last\n"


def test_a_block_without_its_end_is_not_guessed() -> None:
    with pytest.raises(Conflict, match="an hsmctl marker line is missing"):
        remove_block("web", "a.conf", insert_block("web", BLOCK, "").replace(": end", ""))


@pytest.mark.parametrize("compiler", ["", "10.0.2"])
def test_the_jce_provider_needs_java_11_with_its_compiler(compiler) -> None:
    one = Integration(name="app", host="a", product=Product.JAVA, cluster_id="cluster-a", token="a")
    with pytest.raises(Conflict, match="JDK 11 or later"):
        choose_library(one, None, replace(SOFTWARE, java_compiler=compiler), "hsm2m.medium")


@pytest.mark.parametrize(("openssl", "hsm_type"), [("3.0.13", "hsm2m.medium"), ("3.5.0", "hsm1.medium")])
def test_without_the_provider_nginx_takes_the_engine_and_haproxy_is_refused(openssl, hsm_type) -> None:
    software = replace(SOFTWARE, openssl=openssl)
    assert choose_library(WEB, None, software, hsm_type) == "cloudhsm-engine"
    with pytest.raises(Conflict, match="cloudhsm-provider needs"):
        choose_library(replace(WEB, product=Product.HAPROXY), None, software, hsm_type)


@pytest.mark.parametrize(
    ("limits", "others", "levels"),
    [
        ({"worker_processes": 449}, 0, ["ok", "ok"]),
        ({"worker_processes": 899}, 0, ["warn", "ok"]),
        ({"worker_processes": 8}, 892, ["bad", "ok"]),
        ({"maxrequestworkers": 1000}, 0, ["bad", "ok"]),
        ({"maxrequestworkers": 1000, "threadsperchild": 25}, 0, ["ok", "ok"]),
        ({"maxthreads": 1025}, 0, ["ok", "bad"]),
    ],
)
def test_the_limits_of_connections_and_sessions(limits, others, levels) -> None:
    assert [each.level for each in limit_findings(ServiceState(limits=limits), others)] == levels


@pytest.mark.parametrize(
    ("state", "hours", "level"), [("READY", 1, "ok"), ("READY", -1, "unknown"), ("DELETED", 1, "bad")]
)
def test_only_a_later_backup_counts_for_a_master_key(state, hours, level) -> None:
    backup = Backup(backup_id="backup-a", state=BackupState[state], created=NOW + timedelta(hours=hours))
    assert backup_finding(NOW, [backup]).level == level


@pytest.mark.parametrize(
    "change", [{"format": 2}, {"name": "../x"}, {"listen": 443}, {"keys": [{}]}, {"product": "iis"}]
)
def test_a_damaged_or_newer_record_is_refused_and_a_new_member_is_not(change) -> None:
    record = json.loads(format_record(WEB))
    assert parse_record(json.dumps(record | {"later": 1})) == WEB
    with pytest.raises(Conflict, match="cannot read"):
        parse_record(json.dumps(record | change))


@pytest.mark.parametrize("has_all", [True, False])
def test_the_count_of_connections_says_when_integrations_are_left_out(has_all) -> None:
    workers, _ = limit_findings(ServiceState(limits={"worker_processes": 8}), has_all=has_all)
    assert ("not counted" in workers.says) is not has_all
