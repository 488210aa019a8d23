"""Proves over a real sshd and with live HSMs that differing users and policies are reported and repaired."""

import io
import json
from collections.abc import Callable, Iterator
from contextlib import redirect_stderr, redirect_stdout
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.access.approval_files import write_key
from support.cluster.plan_world import guarded
from support.initialization import certificates
from support.lab.live_lab import SECONDS, LiveLab

from hsmctl.access.client_checks import ClientChecks
from hsmctl.access.client_setup import ClientSetups
from hsmctl.access.mtls import MutualTls
from hsmctl.access.quorum import Quorums
from hsmctl.access.user import UserAccounts
from hsmctl.app.plans import playbook_of
from hsmctl.app.root import run
from hsmctl.base.errors import Denied
from hsmctl.base.evidence import Ok
from hsmctl.base.findings import FindingLevel
from hsmctl.base.secret import Secret
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load as load_settings
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Connection
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import Role
from hsmctl.lab_client.values import LabFault, LabOptions
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.key import KeyKind

pytestmark = pytest.mark.extended

ZONES = ("us-east-1a", "us-east-1b")
LEVELS = frozenset({EvidenceLevel.HOST})
FRESH = "planted-new-password"
KEY_FAULTS = {"key-missing": "not in sync", "key-different": "not in sync", "key-attribute": "attributes differ"}


class RealLab:
    """A live lab, changed through its client host as hsmctl's commands do."""

    def __init__(self, folder: Path) -> None:
        self.live = LiveLab(folder / "lab", LabOptions(hsms=2, zones=2, seed_keys=0))
        self.live.start()
        self.live.create()
        self.live.generate(self.live.hsms()[0], KeyKind.AES, "256", "kek")
        self.live.generate(self.live.hsms()[0], KeyKind.EC, "P-256", "tls")
        self.live.add(ZONES[1])
        self.environ = {"HSMCTL_LAB_HOME": str(self.live.folder), "HSMCTL_STATE_HOME": str(folder / "state")}
        self.answers = {"password of admin": (self.live.folder / "secrets" / "admin").read_text()}
        self.hsmctl = Connection(load_settings(Flags(lab=True), self.environ), self.ask)

    def ask(self, prompt: str) -> Secret:
        return Secret(self.answers.get(prompt, FRESH))

    @property
    def way(self) -> AdminAccess:
        return AdminAccess(cluster_id=self.live.cluster().cluster_id, host="app1")

    def carry_out(self, plan: Plan) -> None:
        assert plan.unmet == ()
        assert list(self.hsmctl.operations.apply(plan, playbook_of(self.hsmctl, plan.noun)))

    def verdict(self) -> SyncVerdict:
        return self.hsmctl.use(EvidenceChecks).check(self.live.cluster(), LEVELS, "app1").verdict

    def checked(self, via: str) -> str:
        """The verdict of `sync check`."""
        answer = io.StringIO()
        with redirect_stdout(answer), redirect_stderr(io.StringIO()):
            run(["sync", "check", "--via", via, "-o", "json"], None, self.environ)
        return str(json.loads(answer.getvalue())["data"]["verdict"])

    def on_nodes(self, name: str) -> list[tuple[str, int, bool] | None]:
        """Role, failed logins and second factor of a user on each HSM, from the HSM's own file."""
        files = sorted(self.live.folder.glob("nodes/*/users.json"))
        held = [{each["name"]: each for each in json.loads(file.read_text())} for file in files]
        return [
            (each[name]["role"], each[name]["failures"], each[name]["mfa"]) if name in each else None for each in held
        ]


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    made = RealLab(tmp_path_factory.mktemp("real"))
    yield made
    made.live.program.reset()


def test_a_host_that_was_never_set_up_is_set_up(lab: RealLab) -> None:
    client, cluster = lab.hsmctl.use(ClientSetups), lab.live.cluster()

    def wrong() -> set[str]:
        ((_, outcome),) = lab.hsmctl.use(ClientChecks).check(cluster, ["app1"], seconds=SECONDS)
        assert isinstance(outcome, Ok)
        return {finding.what for finding in outcome.value if finding.level is FindingLevel.BAD}

    assert "addresses" in wrong()
    lab.carry_out(client.plan_configure(cluster, "app1"))
    lab.carry_out(client.plan_install_ca(cluster, "app1"))
    assert wrong() == set()


def test_cloudhsm_cli_lists_the_same_keys_as_the_hsms(lab: RealLab) -> None:
    assert lab.checked("login") == "no difference seen"  # or the new key would count as being copied
    for name, expected in KEY_FAULTS.items():
        injected = lab.live.program.inject(LabFault(name=name, hsm=lab.live.hsms()[1].hsm_id, key="kek"), None)
        assert [lab.checked(via) for via in ("login", "lab-node")] == [expected] * 2, name
        lab.live.program.clear(injected.fault_id)
    assert lab.checked("login") == "no difference seen"


def test_an_attribute_is_set_and_a_key_shared_on_every_node(lab: RealLab) -> None:
    hsmctl, cluster_id = lab.hsmctl, lab.live.cluster().cluster_id
    with (
        hsmctl.console.open(cluster_id, "app1") as console,
        console.login(lab.live.login(), Role.CRYPTO_USER) as session,
    ):
        ((key,), _) = session.keys({"label": "kek", "class": "secret-key"})
        session.set_attribute(key.reference, "wrap", "true")
        session.set_attribute(key.reference, "label", "kek-2")
        ((changed,), _) = session.keys({"key-reference": key.reference})
    assert (changed.label, changed.attributes["wrap"], changed.coverage) == ("kek-2", True, "full")
    assert lab.checked("lab-node") == "no difference seen"


def test_a_user_is_made_on_every_node(lab: RealLab) -> None:
    cluster = lab.live.cluster()
    lab.carry_out(lab.hsmctl.use(UserAccounts).plan_create(cluster, lab.way, "alice", Role.CRYPTO_USER))
    assert lab.on_nodes("alice") == [("crypto-user", 0, False)] * 2
    assert lab.verdict() is SyncVerdict.NO_DIFFERENCE_SEEN


def test_a_registration_that_differs_is_mended_by_registering_again(lab: RealLab, tmp_path: Path) -> None:
    cluster, hsm = lab.live.cluster(), lab.live.hsms()[0].hsm_id
    injected = lab.live.program.inject(LabFault(name="user-quorum", hsm=hsm, user="admin"), None)
    assert lab.verdict() is SyncVerdict.NOT_IN_SYNC
    lab.carry_out(lab.hsmctl.use(Quorums).plan_register(cluster, lab.way, str(write_key(tmp_path / "admin.pem"))))
    assert lab.verdict() is SyncVerdict.NO_DIFFERENCE_SEEN
    lab.live.program.clear(injected.fault_id)


def test_policies_that_differ_are_reported_and_repaired(lab: RealLab, tmp_path: Path) -> None:
    hsm, cluster, connection = lab.live.hsms()[0].hsm_id, lab.live.cluster(), lab.hsmctl
    anchor = tmp_path / "clients.pem"
    anchor.write_text(certificates.root("clients", datetime.now(UTC)).pem)
    lab.carry_out(connection.use(MutualTls).plan_register(cluster, lab.way, str(anchor)))
    repairs: dict[str, Callable[[], Plan]] = {
        "quorum-value": lambda: connection.use(Quorums).plan_set(cluster, lab.way, QuorumTopic.USER, 0),
        "anchor-missing": lambda: connection.use(MutualTls).plan_register(cluster, lab.way, str(anchor)),
    }
    for fault, repair in repairs.items():
        injected = lab.live.program.inject(LabFault(name=fault, hsm=hsm), None)
        assert lab.verdict() is SyncVerdict.NOT_IN_SYNC, fault
        lab.carry_out(repair())
        assert lab.verdict() is SyncVerdict.NO_DIFFERENCE_SEEN, fault
        lab.live.program.clear(injected.fault_id)


def test_no_user_is_made_while_the_hsms_disagree_on_the_quorum(lab: RealLab) -> None:
    injected = lab.live.program.inject(LabFault(name="quorum-value", hsm=lab.live.hsms()[0].hsm_id), None)
    plan = lab.hsmctl.use(UserAccounts).plan_create(lab.live.cluster(), lab.way, "bob", Role.CRYPTO_USER)
    lab.live.program.clear(injected.fault_id)
    assert [each.problem for each in plan.unmet] == ["the user quorum differs between HSMs"]


def test_an_outdated_client_configuration_is_found_before_any_change(lab: RealLab) -> None:
    cluster, client = lab.live.cluster(), lab.hsmctl.use(ClientSetups)
    injected = lab.live.program.inject(LabFault(name="client-stale", hsm=lab.live.hsms()[0].hsm_id), None)
    plan = lab.hsmctl.use(UserAccounts).plan_create(cluster, lab.way, "bob", Role.CRYPTO_USER)
    assert {each.key for each in guarded(lab.hsmctl, plan).unmet} == {"every-hsm-connected", "addresses-configured"}
    assert lab.verdict() is SyncVerdict.INCOMPLETE
    lab.carry_out(client.plan_configure(cluster, "app1"))
    assert lab.verdict() is SyncVerdict.NO_DIFFERENCE_SEEN
    lab.live.program.clear(injected.fault_id)


def test_a_wrong_password_costs_one_attempt(lab: RealLab) -> None:
    wrong = {"password of alice": "no such password"}
    for _ in range(2):
        connection = Connection(lab.hsmctl.settings, lambda prompt: Secret(wrong.get(prompt, "no such password")))
        plan = connection.use(UserAccounts).plan_password(lab.live.cluster(), lab.way, "alice")
        with pytest.raises(Denied):
            list(connection.operations.apply(plan, playbook_of(connection, "user")))
    assert sum(failures for _, failures, _ in filter(None, lab.on_nodes("admin"))) == 1


def test_passwords_are_only_in_the_labs_secrets_folder(lab: RealLab) -> None:
    planted = [lab.answers["password of admin"].encode(), FRESH.encode(), b"no such password"]
    files = [path for path in lab.live.folder.parent.rglob("*") if path.is_file() and path.parent.name != "secrets"]
    found = [path for path in files if any(secret in path.read_bytes() for secret in planted)]
    assert found == []
    assert len(files) > 20
