"""Guards of services that the commands refuse earlier, or that only a real HSM reaches."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.changes import scenes
from support.changes.meanwhile import Pause, connect, happen, interrupt
from support.changes.ordinary_world import WITH_TOKEN, usable, with_kms
from support.changes.scenes import END, Scene, run
from support.host.memory_clients import MemoryConsole, MemorySession
from support.key.clones import CLONE
from support.world import CLUSTER, HSMS, ZONES, made_keys

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Conflict, Denied, ExitCode, HsmctlError, NotFound, Partial, Unreachable, UsageError
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.precondition import Precondition
from hsmctl.cluster.guards import Guards
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.rules.hsm_steps import AwaitedCounts, HsmCreation
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.key.admin_login.signing_keys import SigningKeyOpener
from hsmctl.key.changing.renew import CertificateRenewal
from hsmctl.key.copying.copy import KeyCopy
from hsmctl.key.creating.derive import KeyDerive
from hsmctl.key.creating.generate import NewKeys
from hsmctl.key.creating.if_missing import ExistingKeys
from hsmctl.key.creating.importing import KeyImportExport
from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess
from hsmctl.key.creating.transport_keys import TransportKeys, aes_key_wrap
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.key_access import KeyAccess
from hsmctl.key.using.certificates import KeyCertificates
from hsmctl.key.using.exporting import _web_key
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.password.io.storage import _refuse_prompt
from hsmctl.sync.removing.removal_check import RemovalCheck
from hsmctl.token.rules.key import KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.key_data import Imported

pytestmark = pytest.mark.extended
SPEC = KeySpec(kind=KeyKind.AES, size="256", label=b"new", key_id=b"1")
CERTIFICATE = Imported(object_class=ObjectClass.CERTIFICATE, says="CN=new", template={"class": 1, "value": b"der"})
CHAIN = replace(CERTIFICATE, certificates=(CERTIFICATE,))


def failing(error):
    def fail(*_, **__):
        raise error

    return fail


class DeniedMetrics:
    def __getattr__(self, name):
        return failing(Denied("cloudwatch", "not authorized"))


@pytest.fixture
def replica(world):
    return connect(world).replicas.for_keys(world.plane.held[CLUSTER])[0]


def test_no_key_is_generated_in_a_wrong_size_or_without_an_hsm(world, replica):
    new_keys = connect(world).use(NewKeys)
    with pytest.raises(UsageError, match="invalid size"):
        new_keys.generate([replica], replace(SPEC, size="100"), seconds=60)
    with pytest.raises(HsmctlError, match="HSM"):
        new_keys.generate([], SPEC, seconds=60)
    with pytest.raises(Unreachable, match="being created"):
        new_keys.generate([replace(replica, absent="being created")], SPEC, seconds=60)


def test_a_new_key_without_the_wanted_quorum_is_not_reported_as_done(world, replica):
    access = KeyAccess(users=("ann",), use_quorum=2, manage_quorum=2)
    with pytest.raises(Partial, match="quorum is not confirmed"):
        connect(world).use(NewKeyAccess).share(replica, world.tokens.held[CLUSTER][0], access)


def test_a_key_of_the_cli_that_the_library_never_lists_is_an_error(world):
    token = SimpleNamespace(objects=SimpleNamespace(find=lambda _: []))
    with pytest.raises(Unreachable, match="does not list the new key"):
        connect(world).use(NewKeyAccess)._wait_until_listed(token, usable("new").identity)


def test_a_read_only_context_extracts_no_derived_secret(world, replica):
    world.context = replace(world.context, read_only=True)
    with pytest.raises(HsmctlError, match="read-only"):
        connect(world).use(KeyDerive)._extract_secret_by_wrapping(replica, None, usable("data"), None, 32)


def test_a_token_without_padded_key_wrap_wraps_nothing():
    with pytest.raises(Conflict, match="RFC 5649"):
        aes_key_wrap(SimpleNamespace(label="old", offers=lambda _: False))


def test_an_ml_dsa_key_is_not_written_as_jwk():
    with pytest.raises(UsageError, match="ML-DSA"):
        _web_key(None, replace(usable("signer"), key_type="ML-DSA"), "thumbprint", "")


def test_no_plan_adds_more_hsms_than_a_cluster_can_have(world):
    with pytest.raises(Conflict, match="cannot have 43 HSMs"):
        connect(world).use(Hsms).plan_add(world.plane.held[CLUSTER], ZONES[:1] * 40, {})


def test_a_check_does_not_pass_for_a_cluster_that_is_gone(world):
    with pytest.raises(NotFound, match="it existed when this was planned"):
        connect(world).use(SafetyChecks)._recheck(Precondition(what="", holds=True), {"cluster_id": CLONE})


def test_an_hsm_is_not_taken_for_working_if_its_health_cannot_be_read(world):
    connection = connect(world)
    connection.outside |= {AwsMetrics: DeniedMetrics()}
    cluster = world.plane.held[CLUSTER]
    with pytest.raises(Denied):
        connection.use(RemovalCheck).failed_ids(cluster, cluster.hsms[0])


def test_a_host_that_cannot_list_its_hsms_does_not_count_as_connected(world, monkeypatch):
    monkeypatch.setattr(MemoryConsole, "hsms", failing(Unreachable("cluster hsm-info", "no answer")))
    assert not connect(world).use(Guards).check_connected(CLUSTER, "app1").holds


def test_mutual_tls_is_not_enforced_while_a_host_connects_to_no_hsm(world, monkeypatch):
    scenes.certificates_on_hosts(world)
    hsms = MemoryConsole.hsms
    monkeypatch.setattr(MemoryConsole, "hsms", lambda console: () if console.host == "app2" else hsms(console))
    assert "not connected to any HSM" in run(world, f"mtls enforce --allow-sources test {END}").err
    assert world.consoles.cluster.enforced == "none"


def test_a_quorum_that_every_hsm_refuses_is_denied_and_not_partial(world, monkeypatch):
    scenes.quorum_of_two(world)
    monkeypatch.setattr(MemorySession, "set_quorum_value", failing(Denied("cloudhsm-cli", "refused")))
    assert run(world, f"quorum set cluster 2 {END}").code == ExitCode.DENIED


def test_a_replication_needs_a_whole_listing(tmp_path, monkeypatch):
    keys = MemorySession.keys
    with Scene("", world=scenes.clones).set_up(tmp_path / "world") as world:
        monkeypatch.setattr(MemorySession, "keys", lambda *values, **how: (keys(*values, **how)[0], 9))
        assert "its keys have changed" in world.consoles.copy("--filter", "data").err


def test_the_old_key_stays_enabled_while_an_hsm_lacks_its_successor(world, monkeypatch):
    cluster = world.consoles.cluster
    report = cluster.report

    def report_new_key_as_uneven(key):
        return replace(report(key), coverage="inconsistent") if key.identity.label == b"new" else report(key)

    monkeypatch.setattr(cluster, "report", report_new_key_as_uneven)
    assert run(world, "key rotate data --label new --disable-old").code == ExitCode.PARTIAL
    assert "encrypt" in world.tokens.held[CLUSTER][0].attributes


def test_a_resumed_rotation_does_not_adopt_its_key_beside_a_namesake(world):
    resume = interrupt(world, "key rotate data --label new --disable-old", "step-done")
    world.tokens.held[CLUSTER].append(usable("new"))
    assert "another key has got the label new" in run(world, resume).err
    assert [record["kind"] for record in world.journal.written].count("key-generated") == 1


@pytest.mark.parametrize("line", ["user unlock ann", "user mfa remove ann"])
def test_a_password_is_not_set_if_its_place_was_emptied_after_the_plan(world, line):
    happen(world, scenes._user("ann", role="admin", **({"failures": 5} if "unlock" in line else {"mfa": True})))
    before = world.consoles.cluster.users[HSMS[0]]["ann"]
    ran = run(world, f"{line} {END}", Pause(world.stored.parameters.clear))
    assert "no longer certain that it is the current one" in ran.err, ran.err
    assert world.consoles.cluster.users[HSMS[0]]["ann"] == before


def test_the_wait_for_a_new_hsm_ends_with_the_reason_of_its_failure(world):
    first, *others = world.plane.held[CLUSTER].hsms
    scenes._change_cluster(world, hsms=(replace(first, state=HsmState.DEGRADED, message="creation failed"), *others))
    step = Step(action="wait-hsm", says="", inputs=HsmCreation(zone=first.zone, wanted=2, name="hsm").stored())
    with pytest.raises(Conflict, match="creation failed"):
        list(connect(world).use(Hsms)._wait_active(step, {"cluster_id": CLUSTER, "hsm": first.hsm_id}))


def test_the_wait_for_counts_ends_if_the_new_hsm_is_gone(world):
    step = Step(action="wait-counts", says="", inputs=AwaitedCounts(replaced=HSMS[0], remaining=HSMS[1:]).stored())
    with pytest.raises(Conflict, match="the new HSM no longer exists"):
        list(connect(world).use(Hsms)._wait_counts(step, {"cluster_id": CLUSTER}))


def test_a_transport_key_that_has_vanished_is_not_used(world):
    token = SimpleNamespace(generate=made_keys, objects=SimpleNamespace(values=lambda _: {}))
    with pytest.raises(HsmctlError, match="the transport key"):
        connect(world).use(TransportKeys).create_key_pair(token, SimpleNamespace(label=b"transport", key_id=b"1"))


def test_a_kms_key_is_not_created_again_while_the_first_cannot_be_read(tmp_path, monkeypatch):
    with Scene("", scenes.CONNECTED, with_kms).set_up(tmp_path / "world") as world:
        resume = interrupt(world, "kms key create --alias data", "step-done")
        monkeypatch.setattr(KmsKeyReader, "all", lambda _: ((), {"key": Unreachable("kms:DescribeKey", "no answer")}))
        assert "kms:DescribeKey" in run(world, resume).err
    assert len(world.client.list_keys()["Keys"]) == 1


def test_a_saved_password_is_never_asked_for():
    with pytest.raises(UsageError, match="at a prompt"):
        _refuse_prompt()


def test_an_empty_label_finds_no_existing_key(world, replica):
    with pytest.raises(UsageError, match="the label is empty"):
        connect(world).use(ExistingKeys).find_generated([replica], replace(SPEC, label=b""), KeyAccess(), with_id=False)


def test_a_dry_run_refuses_a_namesake_with_more_rights_although_it_cannot_compare_values(world):
    target = SimpleNamespace(keys=[usable("data", "derive")], facts=SimpleNamespace(is_cloudhsm=False))
    with pytest.raises(Conflict, match="derive"):
        connect(world).use(KeyCopy)._has_copy(None, replace(usable("data"), material=None), target, dry_run=True)


def test_a_read_only_context_opens_no_token_to_store_a_chain(world, replica):
    world.tokens.open = lambda *_: pytest.fail("the token was opened")
    world.context = replace(world.context, read_only=True)
    with pytest.raises(HsmctlError, match="read-only"):
        connect(world).use(KeyImportExport).import_chain(
            [replica], CHAIN, ImportOptions(label=b"new", key_id=b"1"), seconds=60
        )


def test_a_renewal_stores_no_certificate_in_a_cluster_of_the_old_type(world, replica):
    renewal = SimpleNamespace(
        replacement=usable("new"), certificate=CHAIN, replica=replace(replica, hsm_type="hsm1.medium")
    )
    with pytest.raises(UsageError, match="certificate storage requires"):
        connect(world).use(CertificateRenewal).run(renewal, chain=False, seconds=60)


def test_a_key_of_another_type_signs_no_approval(world, monkeypatch):
    key = replace(usable("signer"), key_type="ML-DSA")
    monkeypatch.setattr(KeyCertificates, "find_key_pair", lambda *_, **__: (key, ""))
    world.context = WITH_TOKEN
    with pytest.raises(UsageError, match="not an RSA or EC key"):
        connect(world).use(SigningKeyOpener).open("pkcs11:token=dev;object=signer", pytest.fail)
