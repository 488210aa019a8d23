"""A KMS key store in the lab through every connection error and its repair, and keys imported into KMS.

Applications and careless administrators are played with boto3 and cloudhsm-cli.
"""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError
from support.forked_runs import CLIENT, Operator, hsmctl, own_lab, shell
from support.lab.live_lab import LiveLab, replica, until

from hsmctl.base.secret import Secret
from hsmctl.lab_client.values import LabOptions
from hsmctl.token.login import Login

pytestmark = pytest.mark.slow
PASSWORD = "SetByTheOperator1"
TEXT = b"the invoices of March"


@pytest.fixture
def kms() -> Iterator[Any]:
    """A lab; yields a client of its KMS."""
    with own_lab("--hsms 2 --seed-keys 2"):
        yield boto3.Session().client("kms")


@pytest.fixture
def store(kms: Any) -> Store:
    return Store(kms)


def live_lab() -> LiveLab:
    """The running lab, for what no command offers: its subnets, and a session that stays logged in."""
    return LiveLab(Path("lab").absolute(), LabOptions(hsms=2, seed_keys=2))


def typed(line: str, code: int = 0, says: str = "") -> str:
    """Run a command at a terminal."""
    passwords = {"admin": Path("lab/secrets/admin").read_text(), "kmsuser": PASSWORD, "again": PASSWORD}
    for cluster in boto3.Session().client("cloudhsmv2").describe_clusters()["Clusters"]:
        for user in ("admin", "kmsuser"):  # with several clusters, the question names one
            passwords[f"{user} on {cluster['ClusterId']}"] = passwords[user]
    return hsmctl(line, [code], says, operator=Operator(passwords)).text


def refusal(call: Callable[..., object], **asked: object) -> str:
    try:
        call(**asked)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return ""


class Store:
    """The key store `orders` with one key, and a text that this key encrypted."""

    def __init__(self, kms: Any) -> None:
        self.kms, self.cloudhsm = kms, boto3.Session().client("cloudhsmv2")
        for line in ("store preflight", "store create orders", "store connect", "key create --alias invoices"):
            typed(f"kms {line}")
        made = self.kms.encrypt(KeyId="alias/invoices", Plaintext=TEXT)
        self.arn, self.encrypted = made["KeyId"], made["CiphertextBlob"]
        typed("kms key usage invoices", says="user/lab")
        typed("kms key list --compare", says="present")

    @property
    def now(self) -> dict[str, Any]:
        return self.kms.describe_custom_key_stores()["CustomKeyStores"][0]

    @property
    def cluster_id(self) -> str:
        return self.now["CloudHsmClusterId"]

    def hsms(self, cluster_id: str = "") -> list[str]:
        (cluster,) = self.cloudhsm.describe_clusters(Filters={"clusterIds": [cluster_id or self.cluster_id]})[
            "Clusters"
        ]
        return [hsm["HsmId"] for hsm in cluster["Hsms"]]

    @contextmanager
    def failure(self, code: str) -> Iterator[Callable[[], str]]:
        """Disconnect; yields the attempt to connect that must fail. Afterwards the old ciphertext must decrypt."""
        typed("kms store disconnect --allow-outage drill")
        yield lambda: typed("kms store connect --allow-failure drill", 5, f"KMS cannot connect orders: {code}")
        assert self.kms.decrypt(CiphertextBlob=self.encrypted)["Plaintext"] == TEXT, code

    def delete_hsms(self, cluster_id: str) -> None:
        for hsm in self.hsms(cluster_id):
            self.cloudhsm.delete_hsm(ClusterId=cluster_id, HsmId=hsm)
        until(lambda: not self.hsms(cluster_id))

    def move(self) -> None:
        """Restore the backup that `repair` names to the first two zones, and move the key store there."""
        backup = typed("kms store repair", 5, "--from-backup backup-").split("--from-backup ")[1].split()[0]
        first, second, _ = (subnet for _, subnet in sorted(live_lab().program.status().subnets.items()))
        new = typed(f"cluster create --from-backup {backup} --subnet {first} --subnet {second} -o name").split()[-1]
        typed(f"hsm add {new} --count 2")
        shell(f"{CLIENT}/bin/configure-cli --cluster-id {new}")
        typed(f"kms store repair --to-cluster {new} --new-password")


def as_kmsuser(line: str) -> None:
    shell(f"{CLIENT}/bin/cloudhsm-cli {line}", CLOUDHSM_ROLE="crypto-user", CLOUDHSM_PIN=f"kmsuser:{PASSWORD}")


def test_what_would_break_a_key_store_is_refused(store: Store) -> None:
    allowed = "--allow-outage x --allow-single-az x --allow-unequal x --allow-old-backup x"
    for line, says in (
        (f"hsm remove {store.hsms()[0]} {allowed}", "a KMS key store depends on these HSMs"),
        ("user delete kmsuser", "KMS uses it"),
        ("kms store disconnect", "enabled KMS keys would stop working"),
        ("kms store delete orders", "alias/invoices"),
        ("kms key delete invoices --now x", "was used in the last 30 days"),
    ):
        typed(line, 5, says)


def test_errors_of_kmsuser_are_repaired(store: Store) -> None:
    faults = {"USER_NOT_FOUND": "user-missing", "USER_LOCKED_OUT": "user-locked"}
    for hsm, (code, fault) in zip(store.hsms(), faults.items(), strict=True):
        with store.failure(code) as fails:
            typed(f"lab fault inject {fault} --user kmsuser --hsm {hsm}")
            fails()
            typed("kms store repair")
    with store.failure("INVALID_CREDENTIALS") as fails:
        typed("user change-password kmsuser")
        backing_key_guard(store)
        fails()
        typed("kms store repair --ask-password")
    with store.failure("USER_LOGGED_IN") as fails:
        typed("user change-password kmsuser")
        lab = live_lab()
        lab.start()
        with lab.tokens().open(replica(lab.hsms()[0]), Login("kmsuser", Secret(PASSWORD)), time.monotonic() + 600):
            fails()
        typed("kms store repair --new-password")


def backing_key_guard(store: Store) -> None:
    """Make kmsuser the crypto user of the context for one command."""
    context, password = Path("lab/context.toml"), Path("lab/secrets/kmsuser")
    before = context.read_text()
    password.touch(0o600)
    password.write_text(PASSWORD)
    context.write_text(before.replace("ops_cu", "kmsuser"))
    typed(f"key delete {store.arn} --now x", 5, "belongs to KMS")
    context.write_text(before)


def test_temporary_errors_are_repaired(store: Store) -> None:
    faults = {
        "INTERNAL_ERROR": "kms-failing",
        "NETWORK_ERRORS": "net-acl",
        "INSUFFICIENT_FREE_ADDRESSES_IN_SUBNET": "subnet-full",
    }
    for code, fault in faults.items():
        with store.failure(code) as fails:
            typed(f"lab fault inject {fault}")
            fails()
            typed("lab fault clear --all")
            typed("kms store repair")


def test_errors_that_need_a_new_hsm_or_cluster_are_repaired(store: Store) -> None:
    first = store.cluster_id
    with store.failure("INSUFFICIENT_CLOUDHSM_HSMS") as fails:
        store.delete_hsms(first)
        fails()
        typed("kms store repair", 5, f"hsmctl hsm add {first}")
        typed(f"hsm add {first}")
        typed("kms store repair")
    with store.failure("SUBNET_NOT_FOUND") as fails:
        typed("lab fault inject subnet-deleted")
        fails()
        store.move()
    with store.failure("CLUSTER_NOT_FOUND") as fails:
        store.delete_hsms(store.cluster_id)
        store.cloudhsm.delete_cluster(ClusterId=store.cluster_id)
        fails()
        store.move()
    delete_with_an_orphan(store)


def delete_with_an_orphan(store: Store) -> None:
    """A key that is deleted while the store is disconnected leaves an orphan; the manual's steps remove it."""
    typed("kms key disable invoices")
    typed(f"kms key delete invoices --allow-recent-use drill --confirm {store.arn[-6:]}")
    typed("kms store disconnect")
    typed("lab fault inject kms-time-up")
    (orphan,) = json.loads("{" + typed("kms key list --compare -o json", 1).partition("{")[2])["data"]["entries"]
    assert orphan["backing"] == "orphan", "a key deleted while disconnected leaves an orphan"
    typed(f"user change-password kmsuser --cluster {store.cluster_id}")
    as_kmsuser(f"key delete --filter key-reference={orphan['reference']} --cluster-id {store.cluster_id}")
    typed("kms store repair --new-password")
    typed("kms key list --compare")
    typed("kms store disconnect")
    typed(f"kms store delete orders --confirm {store.now['CustomKeyStoreId'][-6:]}")
    assert not store.kms.describe_custom_key_stores()["CustomKeyStores"], "disconnected and deleted"


def imported(label: str, kind: str) -> str:
    typed(f"key generate {kind} --label {label} --extractable")
    typed(f"kms key import --from {label} --alias {label} --expires 30d")
    return f"alias/{label}"


def by_hsm(words: str) -> bytes:
    Path("result").unlink(missing_ok=True)
    typed(f"key {words} text --out result")
    return Path("result").read_bytes()


def test_kms_and_the_hsm_agree_about_imported_keys(kms: Any) -> None:
    Path("text").write_bytes(TEXT)
    rsa = {"KeyId": imported("rsa", "RSA --for data"), "EncryptionAlgorithm": "RSAES_OAEP_SHA_1"}
    plain = kms.decrypt(CiphertextBlob=by_hsm("encrypt rsa --algorithm rsa-oaep --hash sha1"), **rsa)["Plaintext"]
    assert plain == TEXT, "RSA: KMS decrypts what the HSM encrypted"
    mac = kms.generate_mac(KeyId=imported("mac", "GENERIC"), Message=TEXT, MacAlgorithm="HMAC_SHA_256")["Mac"]
    assert mac == by_hsm("mac mac"), "HMAC: KMS and the HSM compute the same"
    signed = kms.sign(KeyId=imported("ec", "EC"), Message=TEXT, SigningAlgorithm="ECDSA_SHA_256")
    Path("signature").write_bytes(signed["Signature"])
    typed("key verify ec text --signature signature --der")
    aes(kms)
    assert "transport" not in typed("key list -o name"), "no temporary key is left on the HSM"


def aes(kms: Any) -> None:
    alias = imported("aes", "AES")
    foreign = refusal(kms.decrypt, KeyId=alias, CiphertextBlob=by_hsm("encrypt aes --algorithm aes-gcm"))
    assert foreign == "InvalidCiphertextException", "AES: KMS refuses the HSM's ciphertext, which is not in its format"
    encrypted = kms.encrypt(KeyId=alias, Plaintext=TEXT)["CiphertextBlob"]
    typed("lab fault inject kms-time-up")
    assert refusal(kms.decrypt, CiphertextBlob=encrypted), "AES: after the expiry KMS cannot decrypt its own"
    typed("key generate AES --label other --extractable")
    again = "kms key import --into aes --expires never --from"
    typed(f"{again} other", 5, "IncorrectKeyMaterial")
    typed(f"{again} aes")
    assert kms.decrypt(CiphertextBlob=encrypted)["Plaintext"] == TEXT, "AES: the HSM's key makes it readable again"
