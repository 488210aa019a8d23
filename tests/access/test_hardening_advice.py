"""The audits' advice works in the order in which it is printed, and says what it takes away."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from support.changes.ordinary_world import ordinary, usable
from support.changes.scenes import run
from support.world import CLUSTER, World

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.clusters import for_cluster
from hsmctl.base.settings.loader import contexts_in

USER_RULES = "--rule US-02 --rule US-04 --rule US-06"


@pytest.fixture
def world(tmp_path: Path) -> World:
    ordinary_world = ordinary(tmp_path)
    ordinary_world.folder = tmp_path
    return ordinary_world


def set_admins(world: World, *names: str, **fields: bool) -> None:
    for users in world.consoles.cluster.users.values():
        users.update(dict.fromkeys(names, replace(users["admin"], **fields)))
        users.pop("ann", None)


def audit_fixes(world: World, rules: str) -> list[str]:
    document = run(world, f"posture check {rules} -o json").document
    return [seen["fix"] for rule in document["data"]["rules"] for seen in rule["observations"] if seen["fix"]]


def test_mfa_comes_before_the_quorums_and_later_advice_has_a_bundle(world):
    set_admins(world, "admin", "alice", "bob", quorum=True)
    *enrolments, first_quorum, second_quorum, new_user = audit_fixes(world, USER_RULES)
    assert [fix.split()[4] for fix in enrolments] == ["alice", "bob", "admin"]
    assert "--save" in enrolments[-1]
    assert first_quorum.startswith("hsmctl quorum set quorum 2 --cluster")
    assert second_quorum.startswith("hsmctl quorum set user 2 --bundle")
    assert "--bundle" in new_user


@pytest.mark.parametrize(("names", "step"), [(["alice"], "user create"), (["alice", "bob"], "quorum register admin")])
def test_a_quorum_is_advised_only_with_three_approvers(world, names, step):
    set_admins(world, *names)
    assert audit_fixes(world, "--rule US-02")[0].startswith(f"hsmctl {step}")


@pytest.mark.parametrize("is_named", [True, False])
def test_the_admins_key_is_asked_for_unless_a_setting_names_it(world, is_named):
    set_admins(world, "admin", mfa=True)
    if is_named:
        world.context = replace(world.context, admin_keys={"admin": "/admin.pem"})
    (fix,) = audit_fixes(world, "--rule US-01")
    assert ("--admin-key" in fix) is not is_named


def test_the_advice_for_mutual_tls_leads_up_to_enforcement(world):
    (fix,) = audit_fixes(world, "--rule CR-05")
    verbs = [" ".join(command.split()[1:3]) for command in fix.split(" && ")]
    assert verbs == ["mtls register", "client configure", "client configure", "mtls enforce"]
    assert "can then no longer connect" in fix


def test_the_advice_for_wrapping_begins_with_a_trusted_key(world):
    (finding,) = run(world, "key lint --rule KY-03 -o json").document["data"]["findings"]
    assert finding["fix"].startswith("hsmctl key set WRAPPING_KEY trusted=true")


def test_a_trusted_key_needs_no_quorum(world):
    assert run(world, "key set kek trusted=true").code == ExitCode.OK
    assert "trusted" in world.tokens.held[CLUSTER][1].attributes
    assert run(world, "key lint --rule KY-09").code == ExitCode.OK


def test_the_advice_for_a_ca_key_says_what_a_quorum_takes_away(world):
    world.tokens.held[CLUSTER].append(usable("root"))
    assert "cannot sign or wrap over PKCS#11" in " ".join(run(world, "key lint --rule KY-09").out.split())


def test_requiring_a_trusted_key_says_how_to_get_one(world):
    assert "key set WRAPPING_KEY trusted=true" in run(world, "key set data wrap_with_trusted=true --dry-run").out


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        ("data trusted=true", ExitCode.CONFLICT, "it can neither wrap nor unwrap"),
        ("kek trusted=true derive=false", ExitCode.USAGE, "cannot be combined"),
        ("kek trusted=true --admin ann", ExitCode.CONFLICT, "its role is crypto-user"),
    ],
)
def test_a_key_that_cannot_be_trusted_so_is_refused(world, words, code, says):
    ran = run(world, f"key set {words}")
    assert ran.code == code
    assert says in ran.err


def test_a_clusters_section_can_name_another_key_for_an_admin():
    text = """
    [context.prod]
    admin_keys = { Alice = "alice.pem", bob = "bob.pem" }
    cluster.orders.admin_keys.bob = "pkcs11:token=card;object=bob"
    """
    context = contexts_in(text, Path("/etc/config.toml"))["prod"]
    admin_keys = for_cluster(context, CLUSTER, "orders").admin_keys
    assert admin_keys == {"alice": "/etc/alice.pem", "bob": "pkcs11:token=card;object=bob"}


@pytest.mark.parametrize("line", ["sync check", "posture check --rule US-05", "user unlock admin --dry-run"])
def test_the_first_admin_is_unlocked_by_another_with_approvals(world, line):
    set_admins(world, "admin", "alice", "bob", quorum=True)
    set_admins(world, "admin", failures=5)
    world.consoles.cluster.values["user"] = 2
    advice = re.search(r"hsmctl (user unlock admin .*)", run(world, line).out)[1]
    assert "--admin alice --bundle" in advice
    assert run(world, f"{advice} --dry-run").code == ExitCode.OK
