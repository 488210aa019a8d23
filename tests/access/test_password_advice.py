"""Two clusters have a user billing. Whoever follows the printed advice on its password shuts no application out."""

import re
import shlex
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.command_run import Ran, hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, MemoryCluster, MemoryConsole, MemoryConsoles, Stored
from support.state.memory_history import MemoryHistory
from support.world import ACCOUNT, CLUSTER, HSMS, FakePlane, World, three_hsms

from hsmctl.app.setup.dialog import Answers
from hsmctl.app.setup.draft import Draft, SetupInterview
from hsmctl.app.setup.users import UserSetup
from hsmctl.aws.cluster import Certificates
from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.hints import PASSWORD_SOURCE
from hsmctl.base.settings.loader import read
from hsmctl.password.places import PasswordPlaces
from hsmctl.token.rules.replica import Replica

pytestmark = pytest.mark.extended

STAGING = "cluster-b3c4d5e6f7g"
HOSTS = {CLUSTER: "app1", STAGING: "app2"}
OF_ORDERS = "Of-orders-1"
OF_STAGING = "Of-staging-2"
CONFIG = f"""\
default_context = "prod"
[context.prod]
region = "us-east-1"
user = "crypto_user"
password = {{ file = "crypto_user" }}
passwords = {{ admin = {{ file = "admin" }}, billing = {{ file = "billing" }} }}
crypto_users = ["billing"]
clients = [{{ name = "app1", host = "app1" }}, {{ name = "app2", host = "app2" }}]
[context.prod.cluster.{CLUSTER}]
clients = ["app1"]
[context.prod.cluster.{STAGING}]
clients = ["app2"]
"""


class ClusterHosts(MemoryConsoles):
    """Each host serves a cluster of its own, and its logins pass the failed-login guard."""

    def __init__(self, account: Account) -> None:
        super().__init__(account.hsms[CLUSTER], *HOSTS.values())
        self.account = account

    @contextmanager
    def open(self, host, cluster_id, config=""):
        breaker = self.account.hsmctl(folder=self.account.folder).breaker

        class Console(MemoryConsole):
            @contextmanager
            def login(self, login, role, factor=None):
                gate = breaker.gate(Replica(name=host, cluster_id=cluster_id), login, 60)
                with gate, super().login(login, role, factor) as session:
                    yield session

        yield Console(self.account.hsms[cluster_id], cluster_id, host)


class Account(World):
    """The clusters orders and staging, whose context has one place for each user. It holds the passwords of orders."""

    def __init__(self, folder: Path) -> None:
        orders = replace(three_hsms(), tags={"Name": "orders"})
        hsms = tuple(replace(hsm, address=f"{hsm.address}1") for hsm in orders.hsms)
        staging = replace(orders, cluster_id=STAGING, hsms=hsms, tags={"Name": "staging"})
        super().__init__(keys=(), plane=FakePlane(orders, staging))
        self.folder = folder
        self.hsms = {
            cluster.cluster_id: MemoryCluster(HSMS, tuple(hsm.address for hsm in cluster.hsms))
            for cluster in (orders, staging)
        }
        self.consoles = ClusterHosts(self)
        self.store("config.toml", CONFIG)
        for user, password in (("admin", ADMIN_PASSWORD), ("crypto_user", ADMIN_PASSWORD), ("billing", OF_ORDERS)):
            self.store(user, password)
        self.set_billing(CLUSTER, OF_ORDERS)
        self.set_billing(STAGING, OF_STAGING)

    @property
    def context(self):
        return read(self.folder / "config.toml")["prod"]

    def store(self, name: str, text: str) -> str:
        path = self.folder / name
        path.write_text(text)
        path.chmod(0o600)
        return f"file:{path}"

    def set_billing(self, cluster_id: str, password: str, **state) -> None:
        self.hsms[cluster_id].each(lambda users: users.update(billing=Stored("crypto-user", password, **state)))

    def accepted(self, cluster_id: str) -> set[str | None]:
        """The password of billing on each HSM; None where it cannot log in."""
        users = [users.get("billing") for users in self.hsms[cluster_id].users.values()]
        return {user.password if user and user.failures < 5 else None for user in users}

    def run(self, line: str) -> Ran:
        return hsmctl(self, *shlex.split(line), context=self.context, folder=self.folder)

    def check(self, cluster_id: str) -> Ran:
        return self.run(f"sync check {cluster_id} --via login")

    def forget(self) -> None:
        self.journal.written.clear()
        self.history = MemoryHistory()
        (self.folder / "breaker.json").unlink(missing_ok=True)

    def follow(self, ran: Ran, password: str) -> None:
        """Do what a run advises, as an operator who knows the application's password and confirms nothing."""
        text = ran.out + ran.err
        if place := re.search(r"the current password of billing in file:(\S+)|(\S+): No such file", text):
            self.store(place[1] or place[2], password)
            return
        advice = re.search(r"(?:next|hint|to avoid that)\b.*?hsmctl (.*)", text)
        assert advice, text
        followed = self.run(advice[1].replace(PASSWORD_SOURCE, self.store("own", password)))
        if followed.code:
            self.follow(followed, password)

    def set_up_staging(self, *, can_ask: bool = False, is_new: bool = True, **sources: str) -> None:
        """The users' part of `config setup`, in which every question is skipped."""
        dialog = SimpleNamespace(can_ask=can_ask, ask=lambda _: "", tell=lambda *_: None)
        conversation = SetupInterview(dialog, Answers(password_sources=sources, test_passwords=True))
        environ = {"HSMCTL_CONFIG": str(self.folder / "config.toml"), "HSMCTL_STATE_HOME": str(self.folder)}
        draft = Draft(self.hsmctl(self.context, folder=self.folder), environ)
        UserSetup(conversation, draft, self.plane.held[STAGING], is_new=is_new).run("app2")


@pytest.fixture
def account(tmp_path: Path) -> Account:
    return Account(tmp_path)


def stale(account: Account) -> str:
    """Each fault returns the password that the application of staging has."""
    account.check(STAGING)
    return OF_STAGING


def locked(account: Account) -> str:
    account.check(STAGING)
    account.set_billing(STAGING, OF_STAGING, failures=5)
    return OF_STAGING


def missing_on_an_hsm(account: Account) -> str:
    account.check(STAGING)
    del account.hsms[STAGING].users[HSMS[1]]["billing"]
    return OF_STAGING


def rotated(account: Account) -> str:
    account.run(f"user change-password billing --cluster {STAGING} --sink file:{account.folder}/new")
    return (account.folder / "new").read_text().strip()


def rotated_and_locked(account: Account) -> str:
    password = rotated(account)
    account.set_billing(STAGING, password, failures=5)
    return password


def restored(account: Account) -> str:
    staging = account.plane.held.pop(STAGING)
    assert account.run(f"user change-password billing --cluster {CLUSTER}").code == 0
    account.plane.held[STAGING] = replace(staging, source_backup_id="backup-q2w3e4r5t6y")
    account.set_billing(STAGING, OF_ORDERS)
    return OF_ORDERS


def skipped(account: Account) -> str:
    account.set_up_staging(crypto_user=f"file:{account.folder}/crypto_user")
    return OF_STAGING


def mistyped(account: Account) -> str:
    account.run(f"config set cluster.staging.passwords.billing file:{account.folder}/biling")
    account.check(STAGING)
    return OF_STAGING


def mistyped_and_locked(account: Account) -> str:
    mistyped(account)
    return locked(account)


@pytest.mark.parametrize("has_history", [True, False])
@pytest.mark.parametrize(
    "fault",
    [stale, locked, missing_on_an_hsm, rotated, rotated_and_locked, restored, skipped, mistyped, mistyped_and_locked],
)
def test_after_the_advice_every_application_can_log_in(account: Account, fault, has_history: bool) -> None:
    password = fault(account)
    of_orders = account.accepted(CLUSTER)
    if not has_history:
        account.forget()
    for _ in range(4):
        checked = account.check(STAGING)
        if checked.code == ExitCode.OK:
            break
        account.follow(checked, password)
    assert checked.code == ExitCode.OK, checked.out
    assert account.accepted(STAGING) == {password}
    assert account.accepted(CLUSTER) == of_orders
    assert {(account.folder / "billing").read_text().strip()} == of_orders
    assert account.check(CLUSTER).code == ExitCode.OK


@pytest.mark.parametrize("verb", ["unlock", "repair"])
@pytest.mark.parametrize("source", ["file:{}/billing", "file:{}/link", "file:{}/empty"])
def test_a_password_that_may_be_wrong_is_set_only_with_a_confirmation(account: Account, verb, source) -> None:
    (account.folder / "link").symlink_to("billing")
    account.run(f"config set cluster.staging.passwords.billing {source.format(account.folder)}")
    account.set_billing(STAGING, OF_STAGING, failures=5)
    ran = account.run(f"user {verb} billing --cluster {STAGING}")
    assert ran.code == ExitCode.USAGE
    assert "log in to staging as billing with another password would be refused (client hosts: app2)" in ran.err
    assert account.run(f"user {verb} billing --cluster {STAGING} --confirm {STAGING[-6:]}").code == ExitCode.OK


def unlock(account: Account) -> Ran:
    account.set_billing(STAGING, OF_STAGING, failures=5)
    return account.run(f"user unlock billing --cluster {STAGING}")


def test_one_command_for_both_clusters_needs_a_confirmation_too(account: Account) -> None:
    account.run(f"config set passwords.billing 'command:cat {account.folder}/billing'")
    assert f"may be that of {CLUSTER}" in unlock(account).err


def test_a_cluster_that_lacks_the_user_does_not_hold_up_an_unlock(account: Account) -> None:
    account.hsms[CLUSTER].each(lambda users: users.pop("billing"))
    assert unlock(account).code == ExitCode.OK


def test_the_journal_knows_whose_password_it_was_when_that_cluster_is_gone(account: Account) -> None:
    restored(account)
    del account.plane.held[CLUSTER]
    assert f"may be that of {CLUSTER}" in unlock(account).err


def test_a_context_of_another_region_relies_on_the_place_too(account: Account, monkeypatch) -> None:
    del account.plane.held[CLUSTER]
    account.store(
        "config.toml", CONFIG + '[context.dr]\nregion = "eu-west-1"\npasswords.billing = { file = "billing" }'
    )
    monkeypatch.setenv("HSMCTL_CONFIG", str(account.folder / "config.toml"))
    assert "also read for the context dr" in account.check(STAGING).out
    account.forget()
    assert "may be that of the context dr" in unlock(account).err


@pytest.mark.parametrize("given", [[], ["crypto_user"], ["billing"]])
def test_no_check_logs_in_as_a_skipped_user(account: Account, given: list[str]) -> None:
    sources = {"crypto_user": f"file:{account.folder}/crypto_user", "billing": account.store("own", OF_STAGING)}
    account.set_up_staging(**{user: sources[user] for user in given})
    checked = account.run(f"sync check {STAGING}" + " --require-keys" * len(given))
    assert checked.code == ExitCode.OK, checked.out
    assert set(account.hsms[STAGING].attempts) == set(given)


@pytest.mark.parametrize(("can_ask", "counted"), [(True, ("billing",)), (False, ())])
def test_a_refused_shared_password_is_given_up_only_by_an_operator(account: Account, can_ask, counted) -> None:
    account.set_up_staging(can_ask=can_ask, is_new=False)
    assert account.context.cluster[STAGING].count_only_users == counted


@pytest.mark.parametrize("key", ["passwords.billing", "password"])
def test_a_skip_ends_the_logins_from_the_clusters_own_place(account: Account, key: str) -> None:
    account.run(f"config set cluster.staging.{key} {account.store('own', 'Outdated-3')}")
    account.set_up_staging(can_ask=True, is_new=False)
    account.forget()
    checked = account.run(f"sync check {STAGING}")
    assert checked.code == ExitCode.OK, checked.out
    assert account.hsms[STAGING].attempts.count("billing") == 1


@pytest.mark.parametrize("wrong", [["billing"], ["crypto_user"], ["billing", "crypto_user"]])
def test_a_skip_lets_the_check_of_the_only_cluster_pass(account: Account, wrong: list[str]) -> None:
    del account.plane.held[CLUSTER]
    account.run(f"config unset cluster.{CLUSTER} cluster.{STAGING} clients.app1")
    account.store("billing", OF_STAGING)
    for user in wrong:
        account.store(user, "Outdated-3")
    account.set_up_staging(can_ask=True, is_new=False)
    checked = account.run(f"sync check {STAGING}")
    assert checked.code == ExitCode.OK, checked.out
    assert account.run("status --no-reach -o json").out.count("refused") == 0


def test_a_password_that_is_given_later_ends_the_counting(account: Account) -> None:
    skipped(account)
    account.set_up_staging(is_new=False, billing=account.store("own", OF_STAGING))
    assert account.context.cluster[STAGING].count_only_users == ()


def test_the_advice_for_a_user_without_a_place_is_for_one_cluster(account: Account) -> None:
    account.run("config unset passwords.billing crypto_users")
    ran = account.run(f"sync check {STAGING} --require-keys")
    keys = {f"cluster.{STAGING}.passwords.billing", f"cluster.{STAGING}.count_only_users"}
    assert set(re.findall(r"config set (\S+)", ran.out + ran.err)) == keys


def test_the_advice_for_a_crypto_user_with_mfa_lets_the_check_pass(account: Account) -> None:
    account.set_billing(STAGING, OF_STAGING, mfa=True)
    account.follow(account.check(STAGING), OF_STAGING)
    assert account.run(f"sync check {STAGING} --require-keys").code == ExitCode.OK


def test_the_advice_for_the_contexts_own_user_with_mfa_lets_the_check_pass(account: Account) -> None:
    account.hsms[STAGING].each(lambda users: users.update(crypto_user=Stored("crypto-user", ADMIN_PASSWORD, mfa=True)))
    own = account.store("own", OF_STAGING)
    account.run(f"config set cluster.staging.passwords.billing {own}")
    check = f"sync check {STAGING} --require-keys"
    for _ in range(2):
        advice = re.findall(r"hsmctl (config set .*)", account.run(check).out)[0]
        account.run(advice.replace("USER", "billing").replace(PASSWORD_SOURCE, own))
    assert account.run(check).code == ExitCode.OK
    assert account.check(CLUSTER).code == ExitCode.OK


def test_a_secret_that_another_cluster_names_by_its_arn_is_shared(account: Account) -> None:
    arn = "arn:aws:secretsmanager:us-east-1:111122223333:secret:billing-a1B2c3"
    account.run(f"config set passwords.billing secretsmanager:{arn}")
    places = account.hsmctl(account.context).use(PasswordPlaces)
    assert not places.sole_use(account.plane.held[STAGING], "billing", "secretsmanager:billing").holds


def test_a_command_that_takes_an_mfa_key_advises_it(account: Account) -> None:
    account.hsms[STAGING].each(lambda users: users.update(admin=Stored("admin", ADMIN_PASSWORD, mfa=True)))
    assert "--admin-key FILE" in account.run(f"user create ann --role admin --cluster {STAGING}").err


def shared_places(account: Account) -> list[str]:
    rows = account.run("doctor --no-assumptions -o json").document["data"]
    return [row["next_step"].split()[3] for row in rows if "five runs" in row["says"]]


def test_doctor_warns_of_each_place_that_serves_users_of_both_clusters(account: Account) -> None:
    account.run(f"config set cluster.staging.password {account.store('own', ADMIN_PASSWORD)}")
    account.hsms[CLUSTER].each(lambda users: users.pop("admin"))
    assert shared_places(account) == [f"cluster.{STAGING}.passwords.billing"]


def test_doctor_lets_copies_share_their_places(account: Account) -> None:
    for cluster in list(account.plane.held.values()):
        account.plane.held[cluster.cluster_id] = replace(cluster, certificates=Certificates(cluster="the same"))
    assert shared_places(account) == []


def change_beside_context(account: Account, monkeypatch, settings: str) -> Ran:
    """Change the password on staging, the only cluster of prod, while a second context names the same file."""
    own = CONFIG.replace("[context.prod]", f'[context.prod]\nclusters = ["{STAGING}"]\naccount_id = "{ACCOUNT}"')
    own = own.replace(f'[context.prod.cluster.{CLUSTER}]\nclients = ["app1"]\n', "")
    account.store("config.toml", f'{own}[context.other]\npasswords.billing = {{ file = "billing" }}\n{settings}')
    monkeypatch.setenv("HSMCTL_CONFIG", str(account.folder / "config.toml"))
    return account.run(f"user change-password billing --cluster {STAGING}")


@pytest.mark.parametrize("settings", ['region = "us-east-1"', f'profile = "audit"\naccount_id = "{ACCOUNT}"'])
def test_a_context_that_lists_no_clusters_keeps_its_password(account: Account, monkeypatch, settings: str) -> None:
    ran = change_beside_context(account, monkeypatch, settings)
    assert f"{CLUSTER}, in the context other" in ran.err
    assert (account.folder / "billing").read_text() == OF_ORDERS


@pytest.mark.parametrize("settings", ['profile = "dev"', f'clusters = ["{STAGING}"]'])
def test_a_context_without_the_other_cluster_holds_up_no_change(account: Account, monkeypatch, settings: str) -> None:
    assert change_beside_context(account, monkeypatch, settings).code == ExitCode.OK


def test_a_reader_in_another_region_keeps_its_password(account: Account, monkeypatch) -> None:
    refused = change_beside_context(account, monkeypatch, 'region = "eu-west-1"')
    assert refused.code == ExitCode.CONFLICT
    assert "it is named in the context other, for another region or account" in refused.err
    assert "add --sink WHERE" in refused.err
    advised = account.run(f"user change-password billing --cluster {STAGING} --sink file:{account.folder}/own")
    assert advised.code == ExitCode.OK
    assert (account.folder / "billing").read_text() == OF_ORDERS
