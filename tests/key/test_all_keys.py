"""Lint, inventory, posture and the deletion of a user, on a cluster whose applications have their own users."""

import csv
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD
from support.sync.applications import context_with_passwords, hold_keys, owned_key, stored_password
from support.world import CLUSTER, World

from hsmctl.access.user import UserAccounts
from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.secret import Secret
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.host.approval import AdminAccess
from hsmctl.sync.rules.listing.hsm_listings import as_key

OWN = owned_key(1, "tls", "crypto_user")
SHARED = owned_key(2, "invoices", "billing", shared={"crypto_user": "full"})
SAME_LABEL = owned_key(3, "tls", "billing")
EXTRACTABLE = owned_key(4, "cards", "payments", attributes={"extractable": True})


@pytest.fixture
def world():
    world = World()
    hold_keys(world, OWN, SHARED, SAME_LABEL, EXTRACTABLE)
    world.tokens.held[CLUSTER] = [as_key(OWN), as_key(SHARED)]
    world.tokens.hidden = 2
    return world


def run(world, folder, line, *users):
    return hsmctl(world, *line.split(), context=context_with_passwords(folder, "admin", *users), folder=folder)


def owners(ran):
    return sorted((row["label"], row["owner"]) for row in csv.DictReader(ran.out.splitlines()))


def test_the_inventory_has_each_key_once_with_its_owner(world, tmp_path):
    ran = run(world, tmp_path, "key inventory -o csv", "billing", "payments")
    assert owners(ran) == [("cards", "payments"), ("invoices", "billing"), ("tls", "billing"), ("tls", "crypto_user")]
    assert "incomplete" not in ran.err


def test_a_password_that_cannot_be_read_costs_only_that_user_even_if_it_is_the_first(world, tmp_path):
    context = context_with_passwords(tmp_path, "billing", "payments")
    (tmp_path / "crypto_user.password").unlink()
    ran = hsmctl(world, "key", "inventory", "-o", "csv", context=context)
    assert ran.code == ExitCode.PARTIAL
    assert owners(ran) == [("cards", "payments"), ("invoices", "billing"), ("tls", "billing")]
    assert "1 key of crypto_user was not listed (certificates may count as keys)" in ran.err


def test_the_fix_for_the_key_of_another_user_names_that_user(world, tmp_path):
    (finding,) = run(world, tmp_path, "key lint --rule KY-01 -o json", "billing", "payments").document["data"][
        "findings"
    ]
    assert finding["owner"] == "payments"
    assert "--crypto-user payments" in finding["fix"]


def test_a_label_is_ambiguous_only_if_one_user_sees_both_keys(world, tmp_path):
    line = "key lint --rule KY-08 --rule KY-09 -o json"
    separate = run(world, tmp_path, line, "billing", "payments").document["data"]
    assert (separate["findings"], separate["unjudged"]) == ([], [])
    hold_keys(world, OWN, SHARED, replace(SAME_LABEL, shared={"payments": "full"}), replace(EXTRACTABLE, label="tls"))
    findings = run(world, tmp_path, line, "billing", "payments").document["data"]["findings"]
    assert sorted(finding["owner"] for finding in findings) == ["billing", "payments"]


def test_an_attribute_in_which_hsms_differ_is_not_taken_for_false(world, tmp_path):
    differing = replace(EXTRACTABLE, attributes={"extractable": "inconsistent"}, differing=("extractable",))
    hold_keys(world, OWN, SHARED, SAME_LABEL, differing)
    assert run(world, tmp_path, "key lint --rule KY-01", "billing", "payments").code == ExitCode.PARTIAL


@pytest.mark.parametrize("verb", ["key lint", "posture check"])
def test_a_rule_is_unknown_unless_counts_show_that_unlisted_users_have_no_keys(world, tmp_path, verb):
    ran = run(world, tmp_path, f"{verb} --rule KY-01", "billing")
    assert ran.code == ExitCode.PARTIAL
    assert "Covers 3 of 4 keys. 1 key of payments was not listed (certificates may count as keys)" in " ".join(
        ran.out.split()
    )
    hold_keys(world, OWN, SHARED, SAME_LABEL)
    world.tokens.hidden = 1
    assert run(world, tmp_path, f"{verb} --rule KY-01", "billing").code == ExitCode.OK


def test_the_audit_of_synchronization_accepts_the_users_that_a_scheduled_check_does(world, tmp_path):
    context = context_with_passwords(tmp_path, "billing")
    words = ("posture", "check", "--rule", "AV-03")
    assert hsmctl(world, *words, context=context).code == ExitCode.PARTIAL
    assert hsmctl(world, *words, context=replace(context, count_only_users=("payments",))).code == ExitCode.OK


def test_what_if_needs_every_user_unless_only_counts_were_asked_for(world, tmp_path):
    def keys_finding(line):
        (loss,) = run(world, tmp_path, f"cluster what-if --zone a -o json {line}", "billing").document["data"]
        return next(finding for finding in loss["findings"] if finding["topic"] == "keys")

    assert keys_finding("")["level"] == "unknown"
    assert "of payments was compared by count" in keys_finding("")["says"]
    assert keys_finding("--via login")["level"] == "unknown"
    assert keys_finding("--via control")["level"] == "ok"


def test_without_a_client_host_the_other_users_are_unknown(world, tmp_path):
    world.consoles.cluster.down["app1"] = Unreachable("app1", "timed out")
    ran = run(world, tmp_path, "key lint --rule KY-01 -o json", "billing", "payments")
    assert ran.code == ExitCode.PARTIAL
    assert ran.document["data"]["key_scope"]["unlisted"] is None


@pytest.mark.parametrize(("module", "code"), [("libcloudhsm_pkcs11.so", ExitCode.PARTIAL), ("other.so", ExitCode.OK)])
def test_cloudhsms_library_has_other_users_although_its_token_names_no_cluster(world, tmp_path, module, code):
    password = stored_password(tmp_path, "crypto_user")
    token = TokenEntry(name="hsm", module=f"/lib/{module}", user="crypto_user", password=password)
    ran = hsmctl(world, "key", "lint", "--rule", "KY-01", context=Context(name="tokens", tokens=(token,)))
    assert ran.code == code


def test_a_chosen_user_is_checked_alone(world, tmp_path):
    ran = run(world, tmp_path, "key lint --rule KY-01 --crypto-user crypto_user", "billing", "payments")
    assert ran.code == ExitCode.OK
    assert "Covers 2 of 4 keys" in ran.out
    assert world.consoles.cluster.attempts == ["crypto_user"]


def test_a_user_who_owns_keys_is_not_deleted_and_no_admin_logs_in(world, tmp_path):
    ran = run(world, tmp_path, "user delete payments --confirm payments", "payments")
    assert ran.code != ExitCode.OK
    assert "1 key: cards" in ran.out + ran.err
    assert "admin" not in world.consoles.cluster.attempts


def test_the_deletion_of_a_user_names_the_shared_keys_that_it_loses(world, tmp_path):
    hold_keys(world, SHARED)
    ran = run(world, tmp_path, "user delete crypto_user --dry-run -o wide")
    assert "crypto_user owns no keys" in ran.out
    assert "lose 1 shared key: invoices" in ran.out + ran.err


def test_counts_do_not_show_that_an_unlisted_user_owns_no_keys(world, tmp_path):
    world.estate.keys = dict.fromkeys(world.estate.keys, (3.0,))  # from before the key of payments was created
    ran = run(world, tmp_path, "user delete payments --dry-run", "billing")
    assert "owns no keys" not in ran.out
    assert "its counts lack the keys of the last minutes" in " ".join((ran.out + ran.err).split())


@pytest.mark.parametrize("line", ["key inventory", "key inventory -o csv", "key list"])
@pytest.mark.parametrize("count_only_users", [(), ("Billing", "payments")])
def test_coverage_is_said_once_and_without_advice_about_count_only_users(world, tmp_path, line, count_only_users):
    context = context_with_passwords(tmp_path, count_only_users=count_only_users)
    ran = hsmctl(world, *line.split(), context=context, folder=tmp_path)
    assert (ran.out + ran.err).count("Covers 2 of 4 keys") == 1
    assert ("passwords." in ran.err or "--all-users" in ran.err) is not bool(count_only_users)


READERS = [
    "key lint --rule KY-01",
    "key lint --rule KY-01 -o nagios",
    "posture check --rule KY-01",
    "posture check --rule AV-03",
    "key inventory -o csv",
    "key list --all-users",
    "key list --all-users -o name",
    "sync check --require-keys",
]


@pytest.mark.parametrize("line", READERS)
@pytest.mark.parametrize("owner", ["kmsuser", "payments"])
def test_every_reader_accepts_the_same_users_and_names_them(world, tmp_path, line, owner):
    hold_keys(world, OWN, SHARED, SAME_LABEL, owned_key(4, "cards", owner))
    context = context_with_passwords(tmp_path, "billing", count_only_users=("payments",))
    ran = hsmctl(world, *line.split(), *(["-o", "wide"] if "AV-03" in line else []), context=context)
    assert ran.code == ExitCode.OK
    assert owner in ran.out + ran.err
    assert "incomplete" not in ran.out + ran.err


@pytest.mark.parametrize("line", READERS)
def test_an_unreadable_password_of_an_accepted_user_fails_no_reader(world, tmp_path, line):
    context = context_with_passwords(tmp_path, "billing", "payments", count_only_users=("payments",))
    (tmp_path / "payments.password").unlink()
    assert hsmctl(world, *line.split(), context=context).code == ExitCode.OK


@pytest.mark.parametrize(("term", "code"), [("nothing", ExitCode.NO), ("owner:payments", ExitCode.PARTIAL)])
def test_a_search_needs_an_accepted_user_only_if_it_asks_for_that_users_keys(world, tmp_path, term, code):
    context = context_with_passwords(tmp_path, "billing", count_only_users=("payments",))
    assert hsmctl(world, "key", "find", term, "--all-users", context=context).code == code


def test_the_guard_of_a_deletion_ignores_that_a_user_is_accepted(world, tmp_path):
    context = context_with_passwords(tmp_path, "admin", "billing")
    words = ("user", "delete", "payments", "--dry-run")
    unaccepted = hsmctl(world, *words, context=context)
    accepted = hsmctl(world, *words, context=replace(context, count_only_users=("payments",)))
    assert accepted.out + accepted.err == unaccepted.out + unaccepted.err


def dual_control(world, registered=("crypto_user", "billing"), shared=("crypto_user",), **quorums):
    """Give billing a key with these quorums, and register these users as approvers."""
    hold_keys(world, replace(SHARED, shared=dict.fromkeys(shared, "full"), **quorums))
    for users in world.consoles.cluster.users.values():
        users.update({name: replace(users[name], quorum=True) for name in registered})


@pytest.mark.parametrize(
    ("key", "is_refused"),
    [
        ({"use_quorum": 2}, True),
        ({"manage_quorum": 2}, True),
        ({"manage_quorum": 2, "use_quorum": None}, True),
        ({"use_quorum": 2, "registered": ["billing"]}, True),
        ({"use_quorum": 2, "shared": ["crypto_user", "payments"]}, True),
        ({"use_quorum": 2, "shared": ["crypto_user", "payments"], "registered": ["billing", "payments"]}, False),
        ({"use_quorum": 3}, False),
        ({"use_quorum": 1, "registered": []}, False),
        ({"use_quorum": None}, False),
        ({"manage_quorum": None, "use_quorum": 0}, False),
    ],
)
def test_a_user_whom_the_quorum_of_a_key_needs_is_not_deleted(world, tmp_path, key, is_refused):
    dual_control(world, **key)
    ran = run(world, tmp_path, "user delete crypto_user --dry-run")
    assert ran.code == (ExitCode.CONFLICT if is_refused else ExitCode.OK)
    assert ("quorum of invoices is unknown" in ran.out + ran.err) == (None in key.values() and not is_refused)


def test_the_reason_for_locking_a_key_is_recorded(world, tmp_path):
    dual_control(world, use_quorum=2)
    line = f"user delete crypto_user --confirm {CLUSTER[-6:]}"
    refused = run(world, tmp_path, line)
    assert refused.code == ExitCode.CONFLICT
    assert refused.err.index("user change-password crypto_user") < refused.err.index("quorum register crypto_user")
    assert run(world, tmp_path, f"{line} --allow-break obsolete").code == ExitCode.OK
    (started,) = (record for record in world.journal.written if record["kind"] == "operation-started")
    assert [(check.waiver, check.waived) for check in started["plan"].checks if check.waived] == [
        ("--allow-break", "obsolete")
    ]


@pytest.mark.parametrize(
    ("registered", "stored", "is_refused"),
    [(["payments"], [], True), (["payments"], ["payments"], False), ([], [], False)],
)
def test_an_approver_is_deleted_only_after_a_listing_as_that_user(world, tmp_path, registered, stored, is_refused):
    dual_control(world, registered=registered)
    ran = run(world, tmp_path, "user delete payments --dry-run", *stored)
    assert ran.code == (ExitCode.CONFLICT if is_refused else ExitCode.OK)
    assert ("user change-password payments" in ran.out) is is_refused
    assert run(world, tmp_path, "user delete payments --dry-run --allow-break left", *stored).code == ExitCode.OK


def test_at_a_terminal_the_password_of_an_approver_is_asked_for(world, tmp_path):
    dual_control(world, registered=["payments"])
    prompts = []

    def ask(prompt):
        prompts.append(prompt)
        return Secret(ADMIN_PASSWORD)

    connection = world.hsmctl(context_with_passwords(tmp_path, "admin"), ask=ask, folder=tmp_path)
    with asking(Asking.MISSED_KEY):
        plan = connection.use(UserAccounts).plan_delete(
            world.plane.held[CLUSTER], AdminAccess(cluster_id=CLUSTER), "payments"
        )
    assert (len(prompts), plan.unmet) == (1, ())
