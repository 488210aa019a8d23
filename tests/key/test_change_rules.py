"""Records of disabled keys, and the keys that belong to KMS."""

from dataclasses import replace

import pytest
from support.state.remembered import keep
from support.world import ACCOUNT, CLUSTER, NOW, REGION, World, aes, lab_context

from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.changing.delete import KeyDeletion
from hsmctl.key.changing.planning import ChangeScope
from hsmctl.key.changing.set_rename import KeyAttributes
from hsmctl.key.rules.change_steps import disabled_keys
from hsmctl.key.rules.kms_keys import check_no_backing_key
from hsmctl.state.rules.observation import Observation, Scope
from hsmctl.token.replicas import lab_replicas
from hsmctl.token.rules.key import Identity, Key, ObjectClass
from hsmctl.token.rules.key_record import key_inputs
from hsmctl.token.rules.replica import Replica

KEY = Key(identity=Identity(ObjectClass.SECRET, b"\x01", b"data"), key_type="AES", attributes=frozenset({"encrypt"}))
AT = "2026-11-28T05:00:00+00:00"
DATA = aes("data")
ALPHA = TokenEntry(name="alpha", module="/token.so", label="alpha", user="ops", password=Source(SourceKind.PROMPT))
DATA_REPORT = ReportedKey(
    reference="0x1",
    label="data",
    coverage="full",
    owners={"crypto_user": "full"},
    attributes={"class": "secret-key", "id": f"0x{b'data'.hex()}"},
)
BACKING_KEY = aes("arn:aws:kms:eu-central-1:111122223333:key/1234")


def record(kind: str, uses: str = "", **more: str) -> dict[str, str]:
    return {"kind": kind, **key_inputs(KEY), "at": AT, "uses": uses, **more}


def test_a_disabled_key_is_recorded_for_each_token() -> None:
    here, there = record("key-disabled", "sign", place="1111"), record("key-disabled", "encrypt", place="2222")
    records = [here, there, record("key-enabled", place="1111")]
    assert disabled_keys(records, "1111")(KEY) is None
    known = disabled_keys(records, "2222")(KEY)
    assert known is not None
    assert known.uses == ("encrypt",)


def test_a_record_without_a_token_applies_to_every_token() -> None:
    records = [record("key-disabled", "sign"), record("key-enabled", place="1111")]
    assert disabled_keys(records, "1111")(KEY) is None
    assert disabled_keys(records, "2222")(KEY) is not None
    assert disabled_keys([*records, record("key-enabled")], "2222")(KEY) is None


def test_a_token_is_identified_by_cluster_serial_or_name() -> None:
    alone, member = Replica(name="vault"), Replica(name="hsm-a", cluster_id="cluster-a")
    assert alone.permanent_id("dead01") == "dead01"
    assert alone.permanent_id("0000000000000000") == "vault"
    assert member.permanent_id("dead01") == "cluster-a"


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


def test_the_key_material_of_a_kms_key_is_refused():
    with pytest.raises(Conflict, match="belongs to KMS"):
        check_no_backing_key([BACKING_KEY])


@pytest.mark.parametrize(
    "key",
    [
        pytest.param(replace(BACKING_KEY, key_type="RSA"), id="no AES key"),
        pytest.param(replace(BACKING_KEY, attributes=BACKING_KEY.attributes | {"extractable"}), id="extractable"),
        pytest.param(DATA, id="another label"),
    ],
)
def test_a_key_that_kms_cannot_have_made_is_not_refused_for_kms(tmp_path, key):
    assert KeyWorld(tmp_path, key, is_cluster=False).plan_delete(key).unmet == ()
