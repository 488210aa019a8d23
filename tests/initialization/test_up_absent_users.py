"""`cluster up` in a context whose `crypto_users` names users that the cluster will not have."""

import re
from dataclasses import replace
from pathlib import Path

from support.initialization.empty_region import CONTEXT, UP, EmptyRegion

from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry

WITH_BILLING = replace(
    CONTEXT,
    crypto_users=("App", "Billing"),
    passwords={**CONTEXT.passwords, "billing": Source(SourceKind.SECRETS_MANAGER, ("hsm/{cluster}/billing",))},
    clients=(ClientEntry(name="app1", host="app1"),),
)


def test_the_plan_warns_unless_the_table_that_it_advises_is_there(tmp_path: Path) -> None:
    region = EmptyRegion(tmp_path)
    planned = region.run(*UP, "--dry-run", "-o", "wide", context=WITH_BILLING)
    assert planned.code == 0
    assert "warning: crypto_users names billing, which cluster up does not create" in planned.out
    assert "hsmctl config set cluster.orders.crypto_users ''" in planned.out
    with_table = replace(WITH_BILLING, cluster={"orders": ClusterEntry(crypto_users=())})
    assert "crypto_users" not in region.run(*UP, "--dry-run", context=with_table).out


def test_the_cluster_is_finished_and_the_advised_command_makes_its_check_pass(tmp_path: Path) -> None:
    region = EmptyRegion(tmp_path)
    ran = region.run(*UP, context=WITH_BILLING)
    assert ran.code == 0, ran.err
    region.check_complete()
    check = ("sync", "check", "--via", "login")
    assert region.run(*check, context=WITH_BILLING).code != 0
    command = re.findall(r"hsmctl (user create .*)", ran.err)[-1]
    assert region.run(*command.split(), context=WITH_BILLING).code == 0
    assert "billing" in region.run(*check, "-o", "json", context=WITH_BILLING).document["data"]["as_users"]


def test_a_command_in_a_warning_ends_its_line(tmp_path: Path) -> None:
    ran = EmptyRegion(tmp_path).run(*UP, context=WITH_BILLING)
    lines = [line for line in ran.err.splitlines() if line.startswith("warning: crypto_users")]
    assert [line.endswith("crypto_users ''") for line in lines] == [True, True]  # in the plan and in the result


def test_the_result_names_a_user_whose_keys_its_check_did_not_list(tmp_path: Path) -> None:
    region = EmptyRegion(tmp_path)
    assert "did not list" not in region.run(*UP).err
    for users in region.consoles.cluster.users.values():
        users["vendor"] = users[CONTEXT.user]
    (cluster,) = region.plane.held.values()
    region.plane.held[cluster.cluster_id] = replace(cluster, hsms=())
    ran = region.run(*UP)
    assert ran.code == 0, ran.err
    assert "the sync check did not list the keys of vendor" in ran.err
