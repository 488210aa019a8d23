"""Every way of checking a cluster covers the keys of all its crypto users, or says whose it leaves out."""

import json
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemoryConsole, PointedConsoles
from support.sync.applications import context_with_passwords, hold_keys, owned_key, stored_password
from support.token.memory_tokens import FakeToken
from support.world import CLUSTER, HSMS, NOW, World, aes, lab_context, three_hsms

from hsmctl.base.errors import PinRefused
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.host.rules.user import Role
from hsmctl.integration.service_keys import find_replicas
from hsmctl.state.recall import recall
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.token.rules.replica import Replica

CLONE = "cluster-b2b3c4d5e6f"
OWN, SHARED, CARD = aes("invoices"), aes("shared"), aes("card-data")
SEEN_BY = {"invoices": {"crypto_user"}, "shared": {"crypto_user", "payments"}, "card-data": {"payments"}}


class UserToken(FakeToken):
    """Shows only the user's keys, and no total unless it is an HSM of the lab."""

    def inventory(self, *, skip_unreadable=False):
        if (self._name, self._user) in self._tokens.refused:
            raise PinRefused(self._name, "the password was refused")
        inventory = super().inventory()
        keys = tuple(key for key in inventory.keys if self._user in SEEN_BY[key.identity.label.decode()])
        total = inventory.total if self._name in HSMS else None
        return replace(inventory, keys=keys, total=total, unreadable=self._tokens.unreadable.get(self._name, ()))


class TwoUsers(World):
    """The user payments has a key of its own."""

    def prepare(self, folder):
        self.folder = folder
        self.keys_of_cli = (
            owned_key(1, "invoices", "crypto_user"),
            owned_key(2, "shared", "crypto_user", shared={"payments": "full"}),
            owned_key(3, "card-data", "payments"),
        )
        hold_keys(self, *self.keys_of_cli)
        self.tokens.held = {name: [OWN, SHARED, CARD] for name in (*HSMS, CLUSTER, CLONE)}
        self.tokens.token_for = UserToken
        self.tokens.refused = set()
        self.tokens.unreadable = {}
        return self

    def context(self, *users, **settings):
        return context_with_passwords(self.folder, *users, **settings)

    def lab_context(self, *users):
        return replace(lab_context(), passwords=self.context(*users).passwords)

    def run(self, line, context):
        return hsmctl(self, *line.split(), context=context, folder=self.folder)

    def spoil(self, label, **fields):
        keys = (replace(key, **fields) if key.label == label else key for key in self.keys_of_cli)
        self.consoles.cluster.keys = tuple(keys)


@pytest.fixture
def world(tmp_path):
    return TwoUsers().prepare(tmp_path)


def test_a_stored_password_is_enough_to_find_a_key_of_another_user(world):
    world.spoil("card-data", coverage="inconsistent")
    ran = world.run("sync check", world.context("payments"))
    assert ran.code == 1
    assert "card-data" in ran.out


def test_a_check_says_whose_keys_it_leaves_out(world):
    ran = world.run("sync check", world.context())
    assert ran.code == 6
    assert "config set passwords.payments" in ran.out
    accepted = world.run("sync check", world.context(count_only_users=("payments",)))
    assert "in the 2 listed keys, on 3 HSMs. The keys of payments were only counted." in accepted.out
    assert "of payments" in world.run("sync history -o json", world.context()).out
    assert "all 3 keys of 2 crypto users" in world.run("sync check", world.context("payments")).out


def test_a_password_that_cannot_be_read_costs_only_the_keys_of_its_user(world):
    context = world.context("payments")
    (world.folder / "payments.password").unlink()
    assert world.run("sync check", context).code == 6
    assert world.run("sync check --require-keys", replace(context, count_only_users=("Payments",))).code == 0
    world.spoil("invoices", coverage="inconsistent")
    ran = world.run("sync check", context)
    assert ran.code == 1
    assert "invoices" in ran.out
    assert "payments" in ran.out


@pytest.mark.parametrize("line", ["sync check", "sync check --min-copies 1", "metrics write {} --sync-every 5m"])
def test_required_keys_fail_for_a_user_who_is_neither_listed_nor_accepted(world, line):
    line = line.format(world.folder / "hsmctl.prom") + " --require-keys"
    ran = world.run(line, world.context())
    assert ran.code == 6
    assert "The keys of payments were not listed" in ran.out + ran.err
    section = f"cluster.{CLUSTER}." if line.startswith("metrics") else ""
    assert f"config set {section}count_only_users payments --add" in ran.out + ran.err
    accepted = world.run(line, world.context(count_only_users=("payments",)))
    assert accepted.code == 0
    assert "config set" not in accepted.err
    world.clock.sleep(300)
    assert world.run(line, world.context("payments")).code == 0


@pytest.mark.parametrize("options", ["--all-clusters", "--via login", "--client app1", "--min-copies 1"])
def test_no_option_excuses_a_user_unless_it_reads_less(world, options):
    assert world.run(f"sync check {options}", world.context()).code == 6
    assert world.run(f"sync check {options}", world.context("payments")).code == 0


def test_the_hsms_of_the_lab_need_every_user_too(world):
    assert world.run("sync check --via lab-node", world.lab_context()).code == 6
    assert world.run("sync check --via lab-node", world.lab_context("payments")).code == 0
    named_hsms = " ".join(f"--replica {hsm_id}" for hsm_id in HSMS)
    assert world.run(f"sync check {named_hsms}", world.lab_context()).code == 0


@pytest.mark.parametrize("line", ["status --all", "sync watch --count 1"])
def test_the_monitors_pass_and_say_whose_keys_they_leave_out(world, line):
    ran = world.run(line, world.context())
    findings = world.run(f"{line} -o json", world.context()).out
    assert "not listed, and the setting" not in findings
    assert "payments" in ran.out
    assert ran.code == world.run(line, world.context("payments")).code


def test_a_user_need_not_be_listed_if_counts_show_no_other_keys(world):
    hold_keys(world, *world.keys_of_cli[:2])
    ran = world.run("sync check --require-keys", world.context())
    assert ran.code == 0
    assert "By AWS's counts, no key belongs to payments." in ran.out
    world.estate.keys = {}
    assert world.run("sync check --require-keys", world.context()).code == 6


@pytest.mark.parametrize("line", ["sync check", "key list --all-users", "key inventory"])
def test_a_changing_count_that_equals_the_listing_does_not_show_that_a_user_has_no_keys(world, line):
    world.estate.keys = dict.fromkeys(HSMS, (2.0, 2.0, 2.0))
    steady = world.run(line, world.context())
    assert "all 2 keys" in steady.out + steady.err
    world.estate.keys = dict.fromkeys(HSMS, (2.0, 3.0, 2.0))
    busy = world.run(line, world.context())
    assert "all 2 keys" not in busy.out + busy.err
    assert "The keys of payments were" in busy.out + busy.err


def test_the_user_of_kms_is_accepted_and_named(world):
    hold_keys(world, *world.keys_of_cli, owned_key(4, "kms", "kmsuser"))
    ran = world.run("sync check --require-keys", world.context("payments", "kmsuser"))
    assert ran.code == 0
    assert "The keys of kmsuser were only counted" in ran.out
    assert "kmsuser" not in world.consoles.cluster.attempts


class WholeClusterCli:
    """Stands in for IsolatedCli; every HSM has every key."""

    def __init__(self, console):
        self._console = console

    @contextmanager
    def open(self, name, address, deadline):
        with ExitStack() as stack:
            session = SimpleNamespace(serials=(name,) if name else HSMS)

            def log_in(login):
                keys, _ = stack.enter_context(self._console.login(login, Role.CRYPTO_USER)).keys()
                session.keys = lambda verbose=True: keys

            session.log_in = log_in
            yield session


def test_each_hsm_is_read_as_every_user_that_can_log_in(world, monkeypatch):
    monkeypatch.setattr(MemoryConsole, "isolated", lambda console, _: WholeClusterCli(console))
    context = world.context("payments")
    assert "all 3 keys of 2 crypto users" in world.run("sync check --via each-hsm", context).out
    assert world.run("sync check --via each-hsm --require-keys", world.context()).code == 6
    assert world.run("sync check --via each-hsm", world.context()).code == 6
    stored_password(world.folder, "payments", "outdated")
    world.consoles.cluster.attempts.clear()
    world.consoles.cluster.gate = FileBreaker(world.folder, world.clock).gate
    answer = world.run("sync check --via each-hsm -o json", context).document["data"]
    assert (answer["verdict"], answer["keys"]) == ("incomplete", 2)
    assert world.consoles.cluster.attempts.count("payments") == 1


def test_the_history_has_the_verdict_of_a_reading_that_misses_a_reported_key(world, monkeypatch):
    monkeypatch.setattr(MemoryConsole, "isolated", lambda console, _: WholeClusterCli(console))
    context = world.context("payments")
    world.spoil("card-data", coverage="inconsistent")
    assert world.run("sync check", context).code == 1
    hold_keys(world, *world.keys_of_cli[:2])
    world.clock.sleep(60)
    assert world.run("sync check --via each-hsm", context).code == 6
    assert world.history.checks(CLUSTER, NOW)[-1].verdict == "incomplete"


def test_the_advised_repair_of_another_users_key_works(world):
    context = world.context("payments")
    world.spoil("card-data", differing=("wrap",), attributes={"wrap": "inconsistent"}, manage_quorum=0)
    (finding,) = world.run("sync check -o json", context).document["data"]["findings"]
    assert world.run(finding["repair"].removeprefix("hsmctl "), context).code == 0
    assert world.run("sync check", context).code == 0


def test_the_file_for_aws_support_names_no_user(world):
    file = world.folder / "case.json"
    assert world.run(f"sync evidence --via lab-node --out {file}", world.lab_context()).code == 0
    assert "payments" not in file.read_text()


def test_an_integration_needs_no_token_entry(world):
    connection = world.hsmctl(world.context())
    for cluster, token in (("", ""), (CLUSTER, ""), ("", CLUSTER), (CLUSTER, "a colleague's entry")):
        assert find_replicas(connection, cluster, token) == (Replica.implied(CLUSTER),)


def test_the_hsms_of_the_lab_are_read_as_every_user(world):
    world.tokens.held[HSMS[0]].remove(CARD)
    ran = world.run("sync check --via lab-node", world.lab_context("payments"))
    assert ran.code == 1
    assert "card-data" in ran.out
    assert "payments" in world.run("sync check --via lab-node", world.lab_context()).out


def test_a_user_that_one_hsm_refuses_is_left_out_on_all(world):
    world.tokens.refused.add((HSMS[0], "payments"))
    answer = world.run("sync check --via lab-node -o json", world.lab_context("payments")).document["data"]
    assert (answer["verdict"], answer["differences"]) == ("incomplete", [])
    assert [other["user"] for other in answer["key_scopes"][CLUSTER]["unlisted"]] == ["payments"]


def test_an_unreadable_key_is_not_called_missing_and_hides_no_other(world):
    world.tokens.held[HSMS[0]].remove(OWN)
    world.tokens.unreadable[HSMS[0]] = ("CKR_GENERAL_ERROR",)
    assert world.run("sync check --via lab-node --require-keys", world.lab_context("payments")).code == 6
    world.tokens.held[HSMS[1]].remove(CARD)
    answer = world.run("sync check --via lab-node -o json", world.lab_context("payments")).document["data"]
    assert [row["label"] for row in answer["differences"]] == ["card-data"]


def test_a_deep_check_uses_a_shared_key_once(world):
    assert world.run("sync check --deep", world.lab_context("payments")).code == 0
    used = [label for name, label in world.tokens.used if name == HSMS[0]]
    assert sorted(used) == [b"card-data", b"invoices", b"shared"]


def diff_of_keys(world, context, second=CLONE):
    answer = world.run(f"sync diff {CLUSTER} {second} -o json", context).document["data"]
    return [row["label"] for row in answer["keys"]], answer["says"]


def test_a_diff_compares_the_users_that_both_clusters_list(world):
    original = three_hsms()
    hsms = tuple(replace(hsm, hsm_id=f"{hsm.hsm_id[:-1]}x", address=f"{hsm.address}1") for hsm in original.hsms)
    world.plane.held[CLONE] = replace(original, cluster_id=CLONE, hsms=hsms)
    world.consoles = PointedConsoles(world.consoles.cluster, app1=(original.hsms[0].address,), app2=(hsms[0].address,))
    world.tokens.held[CLONE].remove(CARD)
    assert diff_of_keys(world, world.context("payments"))[0] == ["card-data"]
    labels, says = diff_of_keys(world, world.context())
    assert labels == []
    assert "the keys of payments not compared" in says
    world.tokens.refused.add((CLONE, "payments"))
    assert diff_of_keys(world, world.context("payments"))[0] == []


def test_a_token_outside_the_cluster_is_compared_with_one_user(world):
    password = stored_password(world.folder, "onprem")
    token = TokenEntry(name="onprem", module="/usr/lib/other.so", user="crypto_user", password=password)
    labels, says = diff_of_keys(world, world.context("payments", tokens=(token,)), "onprem")
    assert labels == []
    assert "the keys of payments not compared" in says


def test_a_baseline_needs_no_token_entry_and_covers_every_user(world):
    file = world.folder / "keys.json"
    assert world.run(f"sync check --save-baseline {file}", world.context("payments")).code == 0
    saved = file.read_text()
    ran = world.run(f"sync check --baseline {file} --save-baseline {file}", world.context())
    assert ran.code == 6
    assert "The keys of payments were not compared with the baseline" in ran.out
    assert file.read_text() == saved
    world.tokens.held[CLUSTER].remove(CARD)
    ran = world.run(f"sync check --baseline {file}", world.context("payments"))
    assert ran.code == 1
    assert "card-data (secret-key) is missing" in ran.out


def test_saving_a_baseline_with_fewer_passwords_names_the_user_that_it_drops(world):
    line = f"sync check --save-baseline {world.folder}/keys.json"
    world.run(line, world.context("payments"))
    assert "no longer has the keys of payments" in world.run(line, world.context()).err


@pytest.mark.parametrize(("saved_by", "checked_by"), [(["payments"], []), ([], ["payments"])])
def test_saving_a_baseline_is_not_advised_while_a_user_is_unread(world, saved_by, checked_by):
    world.run(f"sync check --save-baseline {world.folder}/keys.json", world.context(*saved_by))
    keys = world.tokens.held[CLUSTER]
    keys[0] = replace(keys[0], identity=keys[0].identity._replace(key_id=b"new"))
    world.tokens.refused.add((CLUSTER, "payments"))
    ran = world.run(f"sync check --baseline {world.folder}/keys.json", world.context(*checked_by))
    assert "has another id" in ran.out
    assert "--save-baseline" not in ran.err


def test_no_baseline_is_saved_without_the_keys_of_a_refused_user(world):
    world.tokens.refused.add((CLUSTER, "payments"))
    assert world.run(f"sync check --save-baseline {world.folder}/keys.json", world.context("payments")).code == 3
    assert not (world.folder / "keys.json").exists()
    assert unclosed_problems(recall(world.history, CLUSTER, NOW).observations) == []


def test_an_old_baseline_is_compared_for_the_user_that_it_covers(world):
    file = world.folder / "keys.json"
    world.run(f"sync check --save-baseline {file}", world.context())
    saved = json.loads(file.read_text())
    file.write_text(json.dumps({name: saved[name] for name in ("schema", "taken_at", "keys")}))
    ran = world.run(f"sync check --baseline {file}", world.context("payments"))
    assert ran.code == 0
    assert "The baseline has no keys of payments" in ran.out
    assert "0 missing, 0 changed, 0 new" in ran.out


@pytest.mark.parametrize(("least", "code", "copies"), [(3, 0, []), (4, 1, [3, 3, 3])])
def test_copies_in_a_cluster_are_its_hsms(world, least, code, copies):
    ran = world.run(f"sync check --min-copies {least} -o json", world.context("payments"))
    assert ran.code == code
    assert [row["copies"] for row in ran.document["data"]["scarce"]] == copies


def test_a_key_that_an_hsm_lacks_has_fewer_copies(world):
    world.spoil("card-data", coverage="inconsistent")
    answer = world.run("sync check --min-copies 3 -o json", world.context("payments")).document["data"]
    assert [(row["label"], row["copies"]) for row in answer["scarce"]] == [("card-data", 2)]


def test_copies_are_not_counted_for_a_library_that_names_no_cluster(world):
    token = TokenEntry(name="cloudhsm", module="/opt/cloudhsm/lib/libcloudhsm_pkcs11.so", user="crypto_user")
    ran = world.run("sync check --min-copies 2", world.context(tokens=(token,)))
    assert ran.code == 2
    assert "config set tokens.cloudhsm.cluster" in ran.err


@pytest.mark.parametrize("accepted", [(), ("payments",)])
def test_a_failed_listing_stops_a_removal_even_if_checks_accept_it(world, accepted):
    line = f"hsm remove {HSMS[1]} --dry-run"
    context = world.context("payments", count_only_users=accepted)
    assert world.run(line, context).code == 0
    (world.folder / "payments.password").unlink()
    assert world.run(line, context).code == 5
    assert world.run(f"{line} --allow-unequal test", context).code == 0
