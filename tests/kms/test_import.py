"""Keys of a real token go to KMS wrapped, and are the same keys there."""

import re
import secrets
import shlex
from base64 import b64decode
from contextlib import nullcontext
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.key.key_token import HeldTokens
from support.kms.kms_world import KmsWorld
from support.state.memory_history import MemoryHistory
from support.state.remembered import damage
from support.world import NOW, MemoryJournal

from hsmctl.kms.rules.key import KmsKey
from hsmctl.kms.rules.key_list import expiries_after_listing
from hsmctl.lab.aws.protocol import AwsError
from hsmctl.state.rules.note_values import MaterialExpiry
from hsmctl.state.rules.notes import KMS_EXPIRIES
from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.mechanism import Mechanism

DAY = 86_400


@pytest.fixture(scope="module")
def token(tmp_path_factory):
    held = HeldTokens(tmp_path_factory.mktemp("token"), ("alpha",))
    with held.stack:
        yield held["alpha"]


@pytest.fixture
def world(token, tmp_path):
    world = KmsWorld(tmp_path)
    world.tokens = SimpleNamespace(open=lambda *_: nullcontext(token))
    yield world
    assert not [key for key in token.inventory().keys if b"transport" in key.identity.label]


def generate(token, label, kind=KeyKind.AES, size="256", extractable=True, **attributes):
    name = label.encode()
    return token.generate(
        KeySpec(kind=kind, size=size, label=name, key_id=name, extractable=extractable, attributes=attributes)
    )


def test_an_aes_key_arrives_unseen_expires_and_is_renewed_only_by_itself(world, token):
    value = secrets.token_bytes(32)
    flags = dict.fromkeys(("extractable", "sensitive", "private", "encrypt"), True) | {"unwrap": False}
    token.objects.create({"class": 4, "key_type": 0x1F, "label": b"kek", "id": b"k", "value": value, **flags})
    world.lost_answers.add("ImportKeyMaterial")
    world.run("kms key import --from kek --alias archive --expires 20d", 3)
    world.resume()
    assert value.hex() in (world.folder / "kms-keys.json").read_text()
    assert value not in b64decode(dict(world.requests)["ImportKeyMaterial"]["EncryptedKeyMaterial"])
    assert value.hex() not in str(list(world.journal.records()))
    encrypted = world.client.encrypt(KeyId="alias/archive", Plaintext=b"secret")["CiphertextBlob"]
    for says in ("expires on", "has no key material"):
        world.clock.sleep(11 * DAY)
        assert says in world.run("kms key list", 1).out
    assert "object=kek" in world.run("kms key list", 1).out
    generate(token, "other")
    assert "IncorrectKeyMaterial" in world.run("kms key import --from other --into archive --expires never", 5).err
    world.run("kms key import --from kek --into archive --expires never")
    assert world.client.decrypt(CiphertextBlob=encrypted)["Plaintext"] == b"secret"
    assert "kek was imported into KMS key" in world.run("key delete kek --now x --dry-run").out


@pytest.mark.parametrize(("old_answers", "days"), [(0, 90), (1, 90), (10_000, 20)])
def test_a_renewal_prints_the_expiry_that_kms_reports(world, token, old_answers, days):
    """KMS shows the old expiry for a moment, or for good if the key has other material that expires then."""
    label = f"renewed-{old_answers}"
    generate(token, label)
    world.run(f"kms key import --from {label} --alias archive --expires 20d")
    now = world.clock.now()
    old = world.client.describe_key(KeyId="alias/archive")["KeyMetadata"]["ValidTo"]
    left = iter(range(old_answers))

    def show_old_expiry(parsed, **_):
        if parsed["KeyMetadata"]["ValidTo"] != old and next(left, None) is not None:
            parsed["KeyMetadata"]["ValidTo"] = old

    world.client.meta.events.register("after-call.kms.DescribeKey", show_old_expiry)
    printed = world.run(f"kms key import --from {label} --into archive --expires 90d").out.partition("Done")[2]
    assert f"{now + timedelta(days):%Y-%m-%d}" in printed
    assert ("renew its other material" in printed) is (days == 20)


def test_kms_decrypts_what_the_token_encrypted_with_an_rsa_key(world, token):
    pair = generate(token, "rsa", KeyKind.RSA, "2048", private={"decrypt": True}, public={"encrypt": True})
    public = next(key for key in pair if "encrypt" in key.attributes)
    encrypted = token.uses.use("encrypt", public, Mechanism(name="RSA_PKCS_OAEP", hash="sha1"), b"secret").data
    arn = world.data("kms key import --from rsa --expires 365d")["found"]["arn"]
    answer = world.client.decrypt(KeyId=arn, CiphertextBlob=encrypted, EncryptionAlgorithm="RSAES_OAEP_SHA_1")
    assert answer["Plaintext"] == b"secret"


def test_an_ec_key_has_the_same_public_key_in_kms(world, token):
    generate(token, "ec", KeyKind.EC, "P-384")
    assert world.data("kms key import --from ec --for sign --expires never")["found"]["public_key"].startswith(
        "the same"
    )


def test_what_kms_cannot_import_is_refused_before_a_kms_key_exists(world, token):
    generate(token, "short", size="128")
    generate(token, "kept", extractable=False)
    for words, code, says in (
        ("short --expires never", 5, "its type is AES-128"),
        ("kept --expires never", 5, "it is not extractable"),
        ("kept --expires 366d", 2, "within the next 365 days"),
        ("kept --expires 2020-01-01", 2, "within the next 365 days"),
        ("kept --expires never --for sign", 2, "--for data"),
    ):
        assert says in world.run(f"kms key import --from {words}", code).err
    assert world.client.list_keys()["Keys"] == []


def test_an_import_waits_while_kms_does_not_show_the_new_key(world, token):
    generate(token, "late", KeyKind.EC, "P-256")
    late = {"CreateAlias", "GetParametersForImport", "ImportKeyMaterial", "GetPublicKey"}
    answer = world.kms.answer

    def lagging(call):
        if call.operation in late:
            late.remove(call.operation)
            raise AwsError("NotFoundException", "The key does not exist.")
        return answer(call)

    world.kms = SimpleNamespace(answer=lagging)
    world.run("kms key import --from late --alias late --for sign --expires never")
    assert not late


def test_a_key_policy_must_allow_its_own_change(world, token):
    generate(token, "own")
    policy = world.folder / "policy.json"
    policy.write_text('{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "kms:Decrypt"}]}')
    assert "kms:PutKeyPolicy" in world.run(f"kms key import --from own --expires never --policy {policy}", 5).err


@pytest.mark.parametrize(("kind", "size", "purpose"), [(KeyKind.AES, "256", ""), (KeyKind.EC, "P-256", "--for sign")])
def test_a_key_is_imported_once_and_another_is_refused(world, token, kind, size, purpose):
    generate(token, f"once-{kind}", kind, size)
    generate(token, f"second-{kind}", kind, size)
    line = f"kms key import --from once-{kind} --alias once --expires 20d {purpose} --if-missing"
    created = world.data(line)["found"]
    world.clock.sleep(DAY)
    repeated = world.run(f"{line} -o json").document
    assert repeated["changed"] is False
    assert repeated["data"]["found"]["arn"] == created["arn"]
    assert "nor the journal" in world.run(f"{line} --from second-{kind}", 5).err
    assert "its expiry" in world.run(f"{line} --expires never", 5).err
    assert "its expiry" in world.run(f"{line} --expires 2d", 5).err
    assert "mutually exclusive" in world.run(f"{line} --into once", 2).err


def expiry_problems(world):
    document = hsmctl(world, "status", "-o", "json", folder=world.folder).document
    findings = document["data"]["clusters"][0]["findings"]
    return [row["severity"] for row in findings if "key material of KMS key alias/soon" in row["says"]]


@pytest.fixture
def expiring(world, token, request):
    """A world whose KMS key `soon` has five days left."""
    label = re.sub(r"\W", "-", request.node.name)[-30:]
    generate(token, label)
    world.run(f"kms key import --from {label} --alias soon --expires 20d")
    assert expiry_problems(world) == []
    world.clock.sleep(15 * DAY)
    assert expiry_problems(world) == ["warning"]
    return world


def test_status_reports_material_until_its_step_has_renewed_it(expiring):
    expiring.clock.sleep(6 * DAY)
    expiring.run("kms key list", 1)
    assert expiry_problems(expiring) == ["critical"]
    step = re.search(r"hsmctl (?:--lab )?(kms key import .*WHEN.*)", expiring.run("status", 1).out)[1]
    assert hsmctl(expiring, *shlex.split(step.replace("WHEN", "90d")), folder=expiring.folder).code == 0
    assert expiry_problems(expiring) == []


def test_a_listing_tells_status_of_material_that_others_have_imported(expiring):
    expiring.history, expiring.journal = MemoryHistory(), MemoryJournal()
    assert expiry_problems(expiring) == []
    expiring.run("kms key list", 1)
    assert expiry_problems(expiring) == ["warning"]


def test_unreadable_expiries_are_unknown_until_a_listing(expiring, token):
    damage(expiring.history, KMS_EXPIRIES)
    generate(token, "beside-unreadable")
    expiring.run("kms key import --from beside-unreadable --alias later --expires 90d")
    status = expiring.run("status", 1).out
    assert "expiry dates of imported key material cannot be read" in status
    assert "kms key list" in status
    expiring.run("kms key list", 1)
    assert expiry_problems(expiring) == ["warning"]


def test_a_listing_without_expiries_replaces_unreadable_ones(expiring):
    key_id = expiring.client.describe_key(KeyId="alias/soon")["KeyMetadata"]["KeyId"]
    expiring.client.schedule_key_deletion(KeyId=key_id, PendingWindowInDays=7)
    damage(expiring.history, KMS_EXPIRIES)
    expiring.run("kms key list")
    assert "cannot be read" not in expiring.run("status", 1).out


def test_a_dismissed_expiry_stays_dismissed_after_a_listing(expiring):
    assert "instead run hsmctl sync dismiss alias/soon --reason unused" in expiring.run("status", 1).out
    expiring.run("sync dismiss alias/soon --reason unused")
    expiring.run("kms key list", 1)
    assert expiry_problems(expiring) == []


def test_a_listing_ends_the_problem_of_a_key_that_awaits_deletion_but_not_of_an_unreadable_one(expiring):
    key_id = expiring.client.describe_key(KeyId="alias/soon")["KeyMetadata"]["KeyId"]
    expiring.client.schedule_key_deletion(KeyId=key_id, PendingWindowInDays=7)
    expiring.denied.add("DescribeKey")
    expiring.run("kms key list", 6)
    assert expiry_problems(expiring) == ["warning"]
    expiring.denied.clear()
    expiring.run("kms key list")
    assert expiry_problems(expiring) == []


@pytest.mark.parametrize("states", [[], ["PendingImport"], ["Enabled"]], ids=["key deleted", "emptied", "for ever"])
def test_a_listing_ends_an_expiry_that_will_not_come(states):
    known = {"k": MaterialExpiry(key_id="k", name="k", expires=NOW + timedelta(days=1))}
    fields = {"key_id": "k", "arn": "", "origin": "EXTERNAL", "spec": "", "usage": "", "created": NOW}
    assert expiries_after_listing(known, [KmsKey(state=state, **fields) for state in states], (), (), NOW) == {}


def test_expiring_material_is_not_taken_for_a_key_store(expiring):
    assert expiring.data("posture check --rule CR-05", 6)["rules"][0]["outcome"] == "unknown"
