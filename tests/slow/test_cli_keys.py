"""Keys as cloudhsm-cli makes them, in a lab: pairs with two labels, key-references, sharing and quorums."""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.forked_runs import CLIENT, Operator, data, hsmctl, own_lab, shell
from support.judges import verify_request, verify_signature

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cli_keys")]
PASSWORD = "a-new-password"


@pytest.fixture(scope="module", autouse=True)
def lab() -> Iterator[None]:
    with own_lab("--hsms 2 --azs 2 --seed-keys 4"):
        for user in ("bob", "carol"):
            cli(f"user create --username {user} --role crypto-user --password {PASSWORD}", "admin", "admin")
        Path("message").write_text("hello")
        yield


def password(user: str) -> str:
    stored = Path(os.environ["HSMCTL_LAB_HOME"], "secrets", user)
    return stored.read_text().strip().removeprefix(f"{user}:") if stored.exists() else PASSWORD


def cli(words: str, user: str = "ops_cu", role: str = "crypto-user"):
    login = {"CLOUDHSM_ROLE": role, "CLOUDHSM_PIN": f"{user}:{password(user)}"}
    return json.loads(shell(f"{CLIENT}/bin/cloudhsm-cli {words}", **login).stdout)["data"]


def pair(kind: str, private: str, public: str, more: str = "") -> str:
    """Create a pair that signs, and return the key-reference of its private key."""
    size = "--curve secp256r1" if kind == "ec" else "--modulus-size-bits 2048 --public-exponent 65537"
    names = f"--private-label {private} --public-label {public}"
    uses = "--private-attributes sign=true --public-attributes verify=true"
    return cli(f"key generate-asymmetric-pair {kind} {size} {names} {uses} {more}")["private_key"]["key-reference"]


@pytest.mark.parametrize(
    ("kind", "private", "public", "next_public"),
    [
        ("ec", "jce:Private", "jce:Public", "jce:Public-next"),
        ("ec", "one", "two", "one-next-pub"),
        ("rsa", "left", "right", "left-next-pub"),
    ],
)
def test_a_pair_with_two_labels_is_one_key(kind: str, private: str, public: str, next_public: str) -> None:
    pair("ec", f"{private}-decoy", f"decoy-of-{public}")
    reference = pair(kind, private, public)
    for name in (private, reference, public):
        hsmctl(f"key csr {name} --subject CN=www --out {name}.csr")
        verify_request(f"{name}.csr")
        assert shell(f"openssl req -in {name}.csr -noout -pubkey").stdout == hsmctl(f"key export {public}").out
        hsmctl(f"key sign {name} message --out {name}.sig")
        hsmctl(f"key verify {private} message --signature {name}.sig")
    assert data(f"key show {reference}", "[key.label, sharing.owner]") == [private, "ops_cu"]
    hsmctl(f"key rotate {private} --label {private}-next")
    assert "verify" in data(f"key show 'pkcs11:object={next_public};type=public'", "key.attributes")
    assert "In sync" in hsmctl("sync check --via lab-node --deep").out
    cluster = data("cluster list", "[0].cluster_id")[-6:]
    hsmctl(f"kms key import --from {public} --expires never --confirm {cluster}", says="the same in KMS")
    hsmctl(f"key disable {public} --pair", says=f"both halves of {private}")
    hsmctl(f"key delete {reference} --pair --now test --confirm {cluster}", says=f"both halves of {private}")
    assert not {private, public} & set(hsmctl("key list -o name").out.split())


def test_pairs_with_the_same_labels_show_their_own_values() -> None:
    for _ in range(2):
        pair("ec", "same", "alike")
    reported = cli("key list --verbose --filter attr.label=alike")["matched_keys"]
    shown = data("key list --filter same", "keys[].fingerprint")
    assert {f"0x{each}" for each in shown} == {each["attributes"]["check-value"] for each in reported}


def test_only_the_private_half_of_a_pair_is_shared() -> None:
    pair("ec", "shop-private", "shop-public")
    hsmctl("key share shop-public --with bob")
    assert sorted(data("key list --filter shop- --sharing", "values(sharing)[].shared_with")) == [[], ["bob"]]
    assert cli("crypto sign ecdsa --key-filter attr.label=shop-private --hash-function sha256 --data aGk=", "bob")
    hsmctl("key unshare shop-private --with bob")
    assert data("key list --filter shop- --sharing", "values(sharing)[].shared_with") == [[], []]


def test_a_key_with_a_quorum_is_shared_after_two_approvals() -> None:
    quorum = "--share-crypto-users bob --manage-private-key-quorum-value 2 --use-private-key-quorum-value 2"
    pair("ec", "root-private", "root-public", quorum)
    hsmctl("key show root-private", says="use 2, manage 2")
    hsmctl("key sign root-private message", range(1, 10), "needs a quorum")
    hsmctl("key rename root-private other", range(1, 10), "needs approvals")
    hsmctl("key share root-private --with carol --bundle b.json", range(1, 10), "hsmctl quorum register")
    for user in ("ops_cu", "bob"):
        shell(f"umask 077; openssl genrsa -out {user}.pem 2048")
        hsmctl(f"quorum register {user} --key {user}.pem", operator=Operator({user: password(user)}))
    hsmctl("key share root-private --with carol", range(1, 10), "--bundle FILE")
    for verb, expected in (("share", ["bob", "carol"]), ("unshare", ["bob"])):
        sign = "; ".join(f"hsmctl quorum sign {verb}.json --user {user} --key {user}.pem" for user in ("ops_cu", "bob"))
        approvers = f"for _ in $(seq 300); do [ -e {verb}.json ] && break; sleep 0.2; done; {sign}"
        shell(f"({approvers}) & hsmctl key {verb} root-private --with carol --bundle {verb}.json && wait")
        assert data("key show root-private", "sharing.shared_with") == expected
    pair("rsa", "code-private", "code-public", quorum)
    for name, algorithm in (("code", "rsa-pkcs"), ("code", "rsa-pss"), ("root", "ecdsa")):
        bundle = f"{algorithm}.json"
        sign = "; ".join(f"hsmctl quorum sign {bundle} --user {user} --key {user}.pem" for user in ("ops_cu", "bob"))
        approvers = f"for _ in $(seq 300); do [ -e {bundle} ] && break; sleep 0.2; done; {sign}"
        options = f"--algorithm {algorithm} --bundle {bundle} --out {algorithm}.sig"
        shell(f"({approvers}) & hsmctl key sign {name}-private message {options} && wait")
        assert Path(f"{algorithm}.sig").exists()
    hsmctl("key export code-public --out code.pem")
    verify_signature("message", "rsa-pkcs.sig", "code.pem")
    hsmctl("key unshare root-private --with bob --bundle b.json", range(1, 10), "would remain")
