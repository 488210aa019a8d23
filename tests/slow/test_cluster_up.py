"""`cluster up` in an empty lab without a terminal: as it is, with passwords in AWS, and killed in every step."""

import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import boto3
import pytest
from slow.interruptions import die_at
from slow.process_watch import watching_processes
from support.forked_runs import data, hsmctl, own_lab, require

pytestmark = pytest.mark.slow
UP = "--lab cluster up orders --hsms 3 --confirm orders"
KILLED = -9


def test_an_empty_lab_gets_a_usable_cluster() -> None:
    require("sshd", "openssh-server")
    with own_lab("--empty") as folder:
        hsmctl(UP, says="orders (cluster-")
        check_usable(folder)


def test_every_password_can_be_in_aws_with_the_client_behind_exec() -> None:
    with own_lab("--empty") as folder, watching_processes() as seen:
        use_aws_and_exec(folder)
        hsmctl(UP)
        check_usable(folder)
        first = passwords()
        hsmctl("user change-password ops_cu")
        hsmctl("user change-password admin2")
        hsmctl("user create ann --role crypto-user --admin admin2 --sink secretsmanager:hsm/ann")
        hsmctl("kms store create orders")
        hsmctl("sync check")
        now = passwords("hsm/ann", "hsm/kmsuser")
        assert {user for user in first if first[user] != now[user]} == {"ops_cu", "admin2"}
        assert not list(leaks(folder, seen, [*first.values(), *now.values()]))


def test_it_is_killed_in_every_step_and_nothing_happens_twice() -> None:
    with own_lab("--empty") as folder, watching_processes() as seen:
        use_aws_and_exec(folder)
        for step in data(f"{UP} --dry-run", "steps"):
            # Before a purchase a kill only adds the wait for a request that was never sent: test_killed_changes.py
            if not step["action"].startswith("create-"):
                hsmctl(UP, (KILLED,), prepare=partial(die_at, "step-started", step["number"]))
            hsmctl(UP, (KILLED,), prepare=partial(die_at, "step-done", step["number"]))
        hsmctl(UP)
        check_usable(folder)
        events = (
            boto3.Session().client("cloudtrail").get_paginator("lookup_events").paginate().build_full_result()["Events"]
        )
        names = [event["EventName"] for event in events]
        assert [names.count(name) for name in ("CreateCluster", "CreateHsm", "InitializeCluster")] == [1, 3, 1]
        assert data("operation list --all", "[].state") == ["finished"]
        for admin in ("admin", "admin2"):
            hsmctl(f"user create by_{admin} --role crypto-user --admin {admin} --sink ssm:/hsm/by_{admin}")
        assert not list(leaks(folder, seen, list(passwords().values())))


def check_usable(folder: Path) -> None:
    (cluster,) = data("cluster list", "[].cluster_id")
    assert len(set(data(f"hsm list {cluster}", "[].zone"))) == 3
    hsmctl("key generate AES --label first")
    hsmctl("sync check")
    journal = (folder / "state" / "journal.jsonl").read_bytes()
    hsmctl(UP, says="nothing to change")
    assert (folder / "state" / "journal.jsonl").read_bytes() == journal


def use_aws_and_exec(folder: Path) -> None:
    path = folder / "lab" / "context.toml"
    places = (
        'password = { secretsmanager = "hsm/ops_cu" }',
        'passwords.admin = { secretsmanager = "hsm/admin" }',
        'passwords.admin2 = { ssm = "/hsm/admin2" }',
        'passwords.kmsuser = { secretsmanager = "hsm/kmsuser" }',
    )
    text = re.sub("(?m)^password = .*", "\n".join(places), path.read_text()).replace('host = "app1"\n', "")
    path.write_text(text.replace('name = "app1"\n', 'name = "app1"\nexec = ["env"]\n'))


def passwords(*more: str) -> dict[str, str]:
    secrets = boto3.Session().client("secretsmanager")
    texts = [secrets.get_secret_value(SecretId=name)["SecretString"] for name in ("hsm/admin", "hsm/ops_cu", *more)]
    texts.append(
        boto3.Session().client("ssm").get_parameter(Name="/hsm/admin2", WithDecryption=True)["Parameter"]["Value"]
    )
    return {each["username"]: each["password"] for each in map(json.loads, texts)}


def leaks(folder: Path, seen: set[bytes], secrets: list[str]) -> Iterator[object]:
    """The processes and files that show a password; the lab's AWS and HSMs keep them, its client host must not."""
    texts: dict[object, bytes] = {text: text for text in tuple(seen)}
    assert any(b"cloudhsm_cli" in text and bytes(folder) in text for text in texts.values())
    for path in folder.rglob("*"):
        if path.is_file() and (not path.is_relative_to(folder / "lab") or path.is_relative_to(folder / "lab/client")):
            texts[path] = path.read_bytes()
    return (where for where, text in texts.items() if any(secret.encode() in text for secret in secrets))
