"""The plans that delete, rename and change keys: what they refuse, whom they ask, and what they warn of."""

from dataclasses import replace

import pytest
from support.cluster.plan_world import run
from support.state.remembered import keep
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, World, aes, lab_context, made_keys

from hsmctl.base.errors import Interrupted, Unreachable, UsageError
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.changing.delete import KeyDeletion
from hsmctl.key.changing.planning import ChangeScope
from hsmctl.key.changing.set_rename import KeyAttributes
from hsmctl.key.playbook import KeyPlaybook
from hsmctl.state.rules.observation import Observation, Scope, SeenKey, StoredFinding, Subject, Topic, keys_of
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.token.replicas import lab_replicas
from hsmctl.token.rules.key import Identity, Key, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.replica import Replica

DATA = aes("data")
PRIVATE, PUBLIC = made_keys(KeySpec(kind=KeyKind.RSA, size="2048", label=b"tls", key_id=b"1"))
CERTIFICATE = Key(identity=Identity(ObjectClass.CERTIFICATE, b"1", b"tls"), key_type="")
ALPHA = TokenEntry(name="alpha", module="/token.so", label="alpha", user="ops", password=Source(SourceKind.PROMPT))
DATA_REPORT = ReportedKey(
    reference="0x1",
    label="data",
    coverage="full",
    owners={"crypto_user": "full"},
    attributes={"class": "secret-key", "id": f"0x{b'data'.hex()}"},
)


class KeyWorld(World):
    """Keys on the three HSMs of a cluster, or on one token outside AWS."""

    def __init__(self, folder, *keys, is_cluster=True):
        super().__init__(keys=keys)
        self.consoles.cluster.keys = (DATA_REPORT,)
        self.connection = self.hsmctl(replace(lab_context(), tokens=(ALPHA,)), folder=folder)
        replicas = lab_replicas(self.connection.account.cluster_or_only(None))
        self.scope = ChangeScope(replicas=replicas, cluster_id=CLUSTER, account=ACCOUNT, region=REGION)
        if not is_cluster:
            self.scope = replace(self.scope, replicas=(Replica(name="alpha"),), cluster_id=None)

    def plan_delete(self, *keys):
        changes = self.connection.use(KeyDeletion)
        return changes.plan_delete(self.scope, lambda _: keys, waiver_reason="a test", seconds=5)

    def plan_set(self, key, **wanted):
        return self.connection.use(KeyAttributes).plan_set(self.scope, lambda _: [key], wanted, seconds=5)

    def remember(self, *findings):
        keep(self, Observation(at=NOW, scope=Scope(), findings=findings))


def missing(label, object_class):
    key = SeenKey(label=label, object_class=object_class)
    return StoredFinding(subject=keys_of("crypto_user"), problem_id=object_class, says="", key=key, is_partial=True)


def test_a_certificate_may_get_a_label_that_cloudhsm_cli_cannot_take(tmp_path):
    assert KeyWorld(tmp_path, CERTIFICATE).plan_set(CERTIFICATE, label=b'"quoted"').unmet == ()


def test_a_key_may_not_get_a_label_that_cloudhsm_cli_cannot_take(tmp_path):
    with pytest.raises(UsageError, match="invalid label"):
        KeyWorld(tmp_path, DATA).plan_set(DATA, label=b'"quoted"')


def test_a_key_that_keeps_its_label_is_changed_although_a_missing_key_has_that_label(tmp_path):
    world = KeyWorld(tmp_path, DATA)
    world.remember(missing("data", "private-key"))
    assert world.plan_set(DATA, encrypt=False).unmet == ()


def test_a_renaming_that_is_refused_anyway_does_not_ask_whether_the_label_is_free(tmp_path):
    world = KeyWorld(tmp_path, DATA)
    world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    assert len(world.plan_set(DATA, label=b"next").preconditions) == 1


def test_no_login_is_spent_on_the_owner_of_a_certificate(tmp_path):
    world = KeyWorld(tmp_path, CERTIFICATE)
    world.plan_delete(CERTIFICATE)
    assert world.consoles.cluster.attempts == []


def test_no_client_host_is_asked_about_a_key_outside_the_cluster(tmp_path, caplog):
    world = KeyWorld(tmp_path, DATA, is_cluster=False)
    world.plan_delete(DATA)
    assert world.consoles.cluster.attempts == []
    assert "could not check who owns" not in caplog.text


def test_a_cluster_without_client_hosts_gets_no_warning_about_owners(tmp_path, caplog):
    world = KeyWorld(tmp_path, DATA)
    world.consoles.names = tuple
    world.plan_delete(DATA)
    assert "could not check who owns" not in caplog.text


@pytest.mark.parametrize(
    ("reports", "warns"),
    [
        pytest.param((replace(DATA_REPORT, shared={"bob": "full"}),), True, id="shared"),
        pytest.param((DATA_REPORT,), False, id="not shared"),
        pytest.param((), False, id="not listed by cloudhsm-cli"),
    ],
)
def test_a_deletion_warns_of_other_users_only_for_a_shared_key(tmp_path, reports, warns):
    world = KeyWorld(tmp_path, DATA)
    world.consoles.cluster.keys = reports
    assert ("shared key" in " ".join(world.plan_delete(DATA).warnings)) is warns


def test_a_deletion_names_the_token_that_has_the_key(tmp_path):
    (step,) = KeyWorld(tmp_path, DATA, is_cluster=False).plan_delete(DATA).steps
    assert step.says.endswith("on alpha")


def test_a_deletion_names_the_only_hsm_that_has_the_key(tmp_path):
    world = KeyWorld(tmp_path)
    world.tokens.held[HSMS[0]] = [DATA]
    (step,) = world.plan_delete(DATA).steps
    assert step.says.endswith(f"on {HSMS[0]}")


def test_a_deletion_names_no_hsm_of_a_cluster_that_is_one_token(tmp_path):
    world = KeyWorld(tmp_path, DATA)
    world.scope = replace(world.scope, replicas=world.scope.replicas[:1])
    (step,) = world.plan_delete(DATA).steps
    assert step.says == "delete secret-key data"


def test_a_certificate_that_is_deleted_with_its_key_is_not_said_to_stay(tmp_path):
    plan = KeyWorld(tmp_path, PRIVATE, CERTIFICATE).plan_delete(PRIVATE, CERTIFICATE)
    assert "is not deleted" not in " ".join(plan.warnings)


def test_a_deletion_explains_only_the_problem_of_its_own_key(tmp_path):
    world = KeyWorld(tmp_path, DATA)
    missing_user = StoredFinding(subject=Subject(Topic.USERS), problem_id="user", says="", name="data")
    world.remember(missing_user, missing("data", "private-key"), missing("data", "secret-key"))
    run(world.connection, world.plan_delete(DATA))
    problems = unclosed_problems(world.history.memory(CLUSTER).observations)
    assert [problem.finding.problem_id for problem in problems if problem.deleted_in] == ["secret-key"]


def test_the_other_half_of_a_pair_without_fingerprints_is_not_taken_for_the_deleted_key(tmp_path):
    private = replace(PRIVATE, material=None)
    public = replace(PUBLIC, material=None)
    world = KeyWorld(tmp_path, private, public)
    run(world.connection, world.plan_delete(public))
    assert world.tokens.held[HSMS[0]] == [private]


def test_a_cluster_of_hsm1_medium_cannot_change_an_id(tmp_path):
    world = KeyWorld(tmp_path, DATA)
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsm_type="hsm1.medium")
    with pytest.raises(UsageError, match=r"only hsm2m\.medium"):
        world.plan_set(DATA, id=b"2")


def test_a_cluster_of_hsm2m_medium_can_change_an_id(tmp_path):
    assert KeyWorld(tmp_path, DATA).plan_set(DATA, id=b"2").unmet == ()


def warnings_of_change(folder, key, *other_keys, **wanted):
    """Return the warnings of a change on a token outside AWS."""
    world = KeyWorld(folder, key, *other_keys, is_cluster=False)
    world.plane.held.clear()
    return " ".join(world.plan_set(key, **wanted).warnings)


@pytest.mark.parametrize(
    ("old_id", "wanted", "warns"),
    [
        pytest.param(b"1", {"id": b"2"}, True, id="another id"),
        pytest.param(b"", {"id": b"2"}, False, id="its first id"),
        pytest.param(b"1", {"encrypt": False}, False, id="the id stays"),
    ],
)
def test_only_a_key_that_loses_an_id_gets_a_warning_about_it(tmp_path, old_id, wanted, warns):
    key = replace(DATA, identity=DATA.identity._replace(key_id=old_id))
    assert ("find the key by the id" in warnings_of_change(tmp_path, key, **wanted)) is warns


def test_a_key_may_get_the_label_of_a_certificate(tmp_path):
    assert "already has" not in warnings_of_change(tmp_path, DATA, CERTIFICATE, label=b"tls")


def test_a_certificate_may_get_the_label_of_a_key(tmp_path):
    assert "already has" not in warnings_of_change(tmp_path, CERTIFICATE, DATA, label=b"data")


def test_a_change_that_keeps_the_label_says_nothing_about_labels(tmp_path):
    assert "already has" not in warnings_of_change(tmp_path, DATA, PRIVATE, encrypt=False)


@pytest.mark.parametrize(
    ("key", "warns"),
    [
        pytest.param(PRIVATE, True, id="it has the use"),
        pytest.param(replace(DATA, unknown=frozenset({"sign"})), True, id="it may have the use"),
        pytest.param(DATA, False, id="it lacks the use"),
    ],
)
def test_taking_a_use_away_gets_a_warning_unless_the_key_is_known_to_lack_it(tmp_path, key, warns):
    assert ("no longer sign" in warnings_of_change(tmp_path, key, sign=False)) is warns


def test_an_interruption_while_other_copies_are_looked_for_ends_the_plan(tmp_path):
    world = KeyWorld(tmp_path, DATA)
    world.tokens.errors[HSMS[1]] = Interrupted("interrupted")
    with pytest.raises(Interrupted):
        world.plan_delete(DATA)


def test_a_deletion_that_was_interrupted_after_the_key_was_gone_is_recorded_on_resume(tmp_path):
    world = KeyWorld(tmp_path, DATA)
    (step,) = world.plan_delete(DATA).steps
    for hsm_id in HSMS:
        world.tokens.held[hsm_id] = []
    world.connection.use(KeyPlaybook).playbook().action(step).look({"cluster_id": CLUSTER})
    assert "key-deleted" in [record["kind"] for record in world.journal.written]
