"""`key lint`: findings, unjudged rules and exit codes."""

import json
from dataclasses import replace
from datetime import timedelta

from support.command_run import hsmctl
from support.hostile_labels import hostile
from support.world import CLUSTER, HSMS, World, aes

from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.token.rules.key import KeyKind, KeySpec


def judged() -> World:
    """A world in which every rule can be checked: cloudhsm-cli lists the keys, and hsmctl created them yesterday."""
    world = World()
    world.consoles.cluster.keys = tuple(
        ReportedKey(
            reference=f"0x{number:016x}",
            label=key.identity.label.decode(),
            object_class="secret-key",
            use_quorum=0,
            attributes={"id": f"0x{key.identity.key_id.hex()}"},
        )
        for number, key in enumerate(world.keys)
    )
    for key in world.keys:
        spec = KeySpec(kind=KeyKind.AES, size="256", label=key.identity.label, key_id=key.identity.key_id)
        world.journal.append("key-generate", {"spec": spec, "on": HSMS[2], "cluster_id": CLUSTER})
        world.journal.append("key-generated", {"label": spec.label})
    return world


def test_a_high_finding_gives_exit_code_1() -> None:
    ran = hsmctl(hostile(), "key", "lint")
    assert ran.code == ExitCode.NO
    assert "KY-01" in ran.out
    assert "\x1b" not in ran.out
    assert hsmctl(hostile(), "key", "lint", "--allow", "=*", "--rule", "KY-01").code == ExitCode.OK


def test_every_rule_is_kept_only_if_every_rule_was_checked() -> None:
    ran = hsmctl(judged(), "key", "lint")
    assert ran.code == ExitCode.OK
    assert ran.out.splitlines() == [
        "✓ 9 rules passed",
        "– KY-02 does not apply: no CA key was recognized by its label or a stored CA certificate",
        f"✓ No findings. Checked 5 of 5 objects as crypto_user on {HSMS[0]}",
    ]


def test_an_unjudged_rule_has_a_reason_and_is_not_ok() -> None:
    world = judged()
    world.consoles.cluster.down = {
        "app1": Unreachable("app1", "no route to host", Command("client list", cluster=None))
    }
    ran = hsmctl(world, "key", "lint", "--rule", "KY-01", "--rule", "KY-09")
    assert ran.code == ExitCode.PARTIAL
    assert ran.out.splitlines() == [
        "? KY-09 could not be checked for 5 keys: only cloudhsm-cli reports sharing and quorum values: app1:",
        "  no route to host",
        "  next  hsmctl client list",
        "",
        "✓ passed: KY-01",
        f"? No findings. Checked 5 of 5 objects as crypto_user on {HSMS[0]}; incomplete: KY-09",
        "  Covers all 5 keys of crypto_user.",
    ]
    told = json.loads(hsmctl(world, "key", "lint", "-o", "json").out)["data"]
    assert [(each["rule"], each["keys"]) for each in told["unjudged"]] == [("KY-09", 5)]
    assert {each["rule"]: each["outcome"] for each in told["rules"]}["KY-09"] == "unjudged"
    line = hsmctl(world, "key", "lint", "-o", "nagios")
    assert line.code == 3
    assert line.out.startswith("LAB KEY UNKNOWN - No findings")
    assert "unjudged=5" in line.out


def test_without_readable_records_all_ages_are_unjudged() -> None:
    world = judged()
    world.history.error = Unreachable("history.sqlite", "database is locked", "try again")
    ran = hsmctl(world, "key", "lint", "--rule", "KY-07")
    assert ran.code == ExitCode.PARTIAL
    assert "history.sqlite: database is locked" in " ".join(ran.out.split())


def test_old_and_widely_shared_keys_are_found_with_a_command() -> None:
    world = judged()
    first, *others = world.consoles.cluster.keys
    shared = dict.fromkeys(["ann", "bob", "cyn"], "full")
    world.consoles.cluster.keys = (replace(first, shared=shared), *others)
    ran = hsmctl(world, "key", "lint")
    assert ran.code == ExitCode.OK
    assert "  db-kek-000 is shared with 3 users: ann, bob, cyn" in ran.out
    assert f"hsmctl key unshare {first.reference} --with USER" in ran.out
    assert hsmctl(world, "key", "lint", "-o", "nagios").code == 1
    assert hsmctl(world, "key", "lint", "--share-limit", "3", "-o", "nagios").code == 0
    world.clock.sleep(timedelta(days=800).total_seconds())
    old = hsmctl(world, "key", "lint", "--rule", "KY-07").out
    assert "5 keys, each is 800 days old; the limit is 730" in " ".join(old.split())
    assert hsmctl(world, "key", "lint", "--rule", "KY-07", "--max-age", "900").out.startswith("✓ passed: KY-07")


def test_lint_has_monitoring_output() -> None:
    ran = hsmctl(hostile(), "key", "lint", "-o", "nagios")
    assert ran.code == 2
    assert ran.out.startswith("LAB KEY CRITICAL - ")
    assert len(ran.out.splitlines()) == 1
    assert 'rule="KY-07"' in hsmctl(World(), "key", "lint", "-o", "prometheus").out


def test_the_step_that_several_keys_share_names_the_context() -> None:
    world = World([replace(aes(label), attributes=frozenset({"extractable"})) for label in ("one", "two")])
    ran = hsmctl(world, "key", "lint", "--rule", "KY-01", "--profile", "ops")
    (step,) = (line for line in ran.out.splitlines() if "key set KEY" in line)
    assert "--profile ops" in step


def test_no_remark_stands_in_the_line_of_a_command() -> None:
    lines = hsmctl(hostile(), "key", "lint", "--rule", "KY-03").out.splitlines()
    assert "        which cannot be undone" in lines
