"""Proves that tokens in a context never turn the cluster's own evidence off."""

import json
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.screens.stage import opened
from support.world import CLUSTER, HSMS, World, aws_context, lab_context

from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry, TokenEntry

CLIENTS = (ClientEntry(name="app1", host="app1.internal"),)
TYPED = Source(SourceKind.PROMPT)
LIBRARY = TokenEntry(
    name=HSMS[0], module="/lib/libcloudhsm_pkcs11.so", cluster=CLUSTER, user="crypto_user", password=TYPED
)
OTHERS = tuple(TokenEntry(name=name, module="/lib/libsofthsm2.so") for name in HSMS[1:])
ONE_TOKEN = replace(aws_context(), clients=CLIENTS, tokens=(LIBRARY,))
SEVERAL = replace(ONE_TOKEN, tokens=(LIBRARY, *OTHERS))


def lacking_a_user() -> World:
    world = World()
    del world.consoles.cluster.users[HSMS[1]]["admin"]
    return world


def check(world: World, context: Context, *words: str) -> tuple[int, dict]:
    ran = hsmctl(world, "sync", "check", *words, "-o", "json", context=context)
    return ran.code, json.loads(ran.out)


def test_one_token_changes_nothing_and_lends_its_crypto_user() -> None:
    code, answer = check(lacking_a_user(), replace(ONE_TOKEN, user="", password=None))
    assert (code, answer["schema"], answer["data"]["as_users"]) == (
        ExitCode.NO,
        "hsmctl/sync.coverage@1",
        ["crypto_user"],
    )


def test_several_tokens_keep_their_comparison_and_gain_the_evidence() -> None:
    code, answer = check(lacking_a_user(), SEVERAL)
    data = answer["data"]
    assert (code, answer["schema"], data["verdict"], data["exit"]) == (
        ExitCode.NO,
        "hsmctl/sync.check@1",
        "not in sync",
        1,
    )
    assert [replica["name"] for replica in data["replicas"]] == list(HSMS)
    assert [finding["name"] for finding in data["clusters"][0]["findings"]] == ["admin"]
    assert check(World(), SEVERAL)[0] == ExitCode.OK


@pytest.mark.parametrize(("output", "code"), [("table", 1), ("nagios", 2), ("junit", 1), ("prometheus", 1)])
def test_every_format_shows_the_evidence(output: str, code: int) -> None:
    ran = hsmctl(lacking_a_user(), "sync", "check", "-o", output, context=SEVERAL)
    assert ran.code == code
    assert "admin" in ran.out


def test_equal_tokens_do_not_pass_while_the_cluster_is_not_read() -> None:
    world = World()
    world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    code, answer = check(world, SEVERAL)
    assert (code, answer["data"]["verdict"]) == (ExitCode.PARTIAL, "incomplete")


def test_hosts_that_are_there_for_tokens_outside_aws_need_no_cluster() -> None:
    code, answer = check(lacking_a_user(), Context(name="site", clients=CLIENTS, tokens=OTHERS))
    assert (code, answer["data"]["clusters"]) == (ExitCode.OK, [])


def test_the_tokens_of_other_clusters_are_not_compared() -> None:
    tokens = tuple(replace(token, cluster="cluster-zzzzzzzzzzz") for token in OTHERS)
    assert check(World(), replace(SEVERAL, tokens=tokens), CLUSTER)[1]["schema"] == "hsmctl/sync.coverage@1"


@pytest.mark.parametrize("context", [ONE_TOKEN, SEVERAL, replace(lab_context(), clients=CLIENTS, tokens=OTHERS[:1])])
def test_a_watch_reports_the_finding_once(context: Context) -> None:
    ran = hsmctl(lacking_a_user(), "sync", "watch", "--count", "2", context=context)
    findings = [line for line in ran.out.splitlines() if '"finding"' in line]
    assert ran.code == ExitCode.NO
    assert len(findings) == 1
    assert "user admin" in findings[0]


@pytest.mark.parametrize("context", [ONE_TOKEN, SEVERAL])
def test_the_status_has_the_problem_after_a_check(context: Context) -> None:
    world = lacking_a_user()
    check(world, context)
    ran = hsmctl(world, "status", context=context)
    assert ran.code == ExitCode.NO
    assert "admin" in ran.out


@pytest.mark.parametrize("context", [ONE_TOKEN, SEVERAL])
async def test_the_sync_screen_shows_the_finding(context: Context) -> None:
    async with opened(lacking_a_user(), context, (120, 40)) as stage:
        await stage.press("s")
        await stage.sees("NOT CHECKED")
        await stage.press("c")
        await stage.sees("NOT IN SYNC", "admin")


@pytest.mark.parametrize("words", [("check",), ("watch", "--count", "1")])
def test_one_token_does_not_pass_while_the_client_host_does_not_answer(words: tuple[str, ...]) -> None:
    world = World()
    world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    context = Context(name="prod", clients=CLIENTS, tokens=OTHERS[:1], user="crypto_user", password=TYPED)
    ran = hsmctl(world, "sync", *words, context=context)
    assert ran.code != ExitCode.OK
    assert "no answer" in ran.out
