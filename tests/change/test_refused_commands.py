"""Commands that one guard alone refuses. Each says why, and changes nothing."""

from dataclasses import replace

import pytest
from support.changes import scenes
from support.changes.ordinary_world import usable, with_kms
from support.changes.scenes import (
    END,
    ENFORCE,
    KMS_KEY,
    LAST_COPY,
    ON_ALPHA,
    REPLACE,
    STORE,
    Scene,
    clones,
    real,
    run,
    two_tokens,
)
from support.changes.world_state import state_of
from support.key.clones import CLONE
from support.world import CLUSTER, HSMS, lab_context

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import ExitCode

pytest_plugins = ["support.changes.fixtures"]
pytestmark = pytest.mark.extended
UNWRAP = "key unwrap wrapped.bin --by kek --kind aes --label new"
REPLICATE = f"key copy --replicate --from {CLUSTER} --to {CLONE}"
CREATE_ANN = "user create ann --role crypto-user --if-missing"
IMPORT = "key import aes.bin --kind aes --label new --on alpha"
WRAP = (ON_ALPHA, "key generate aes --label kek --for kek --on alpha", "key wrap data --by kek --out w --on alpha")
REAL_UNWRAP = "key unwrap w --by kek --kind aes --label new --on alpha"
PAIR = "key generate ec --label pair"
OTHER_MASK = "--algorithm rsa-oaep --hash sha256 --mgf-hash sha1"
BOB_ON_ONE_HSM = scenes._user("bob", HSMS[:1])


def being_modified(world):
    scenes._change_cluster(world, state=ClusterState.MODIFY_IN_PROGRESS)


def not_initialized(world):
    scenes._change_cluster(world, state=ClusterState.UNINITIALIZED, hsms=world.plane.held[CLUSTER].hsms[:1])


def disputed_quorum(world):
    world.consoles.cluster.disputed.add("user")


def second_key_labelled_new(world):
    world.tokens.held[CLUSTER].append(usable("new"))


def key_without_label(world):
    world.tokens.held[CLUSTER].append(usable(""))


def no_crypto_user(world):
    world.context = replace(world.context, user="", password=None)


def second_key_store(world):
    scenes.key_store(world)
    world.estate.stores += (replace(world.estate.stores[0], store_id="cks-2", name="billing", cluster_id=CLONE),)


def key_with_certificate(world):
    file = world.folder / "both.pem"
    file.touch(0o600)
    file.write_bytes(scenes._files()["ca-key.pem"] + scenes._files()["ca-cert.pem"])


def pair_unknown_to_the_cli(world):
    cluster = world.consoles.cluster
    cluster.changes = {key.reference: {"attributes": {}} for key in cluster.keys}


def public_half_of_ann(world):
    cluster = world.consoles.cluster
    cluster.token[:] = [key for key in cluster.token if key.identity.object_class == "public-key"]
    scenes._report(owners={"ann": "full"})(world)


def public_key_without_label(world):
    objects = world.tokens.real["alpha"].objects
    (public,) = objects.find({"class": 2})
    objects.create({"class": 2, "key_type": 3, "token": True, "id": b"\x01", **objects.values(public)})


def padded_file(world):
    (world.folder / "wrapped.bin").write_bytes(bytes(range(48)))


def library_without_cluster(world):
    (token,) = world.context.tokens
    token = replace(token, module="/opt/cloudhsm/lib/libcloudhsm_pkcs11.so", user="crypto_user")
    world.context = replace(world.context, tokens=(token,))


def disputed_other_quorum(world):
    world.consoles.cluster.disputed.add("cluster")


def unreadable_source(world):
    clients = tuple(replace(client, source="no source") for client in world.context.clients)
    world.context = replace(world.context, clients=clients)


def cluster_deleted(world):
    world.plane.held.clear()


def no_crypto_user_in_lab(world):
    world.context = lab_context()
    no_crypto_user(world)


SCENES = (
    Scene("backup delete backup-unknown0000", refusal="no such backup"),
    Scene("cluster scale --to 4 --per-az 2", refusal="either --to or --per-az"),
    Scene("cluster scale --to 2", (not_initialized,), refusal="can only be added"),
    Scene(f"{REPLACE} --keep-ip --dry-run", (being_modified,), refusal="can only be added"),
    Scene(f"{REPLACE} --repair", (not_initialized,), refusal="it holds no keys"),
    Scene(f"sync hold set {CLUSTER} --reason ' '", refusal="the reason is empty"),
    Scene("sync repair new --share ann", (UNWRAP, second_key_labelled_new), refusal="by its reference"),
    Scene("sync repair data --share ann", (no_crypto_user,), refusal="no crypto user"),
    Scene(f"{CREATE_ANN} --sink secretsmanager:hsm/admin", refusal="cannot hold the password of ann"),
    Scene(f"user delete ann {END}", (disputed_quorum,), refusal="quorum differs between HSMs"),
    Scene(f"user delete app_user {END}", refusal="app_user"),
    Scene(f"user repair ann {END}", refusal="does not need a repair"),
    Scene(
        f"user replicate bob {END}",
        (BOB_ON_ONE_HSM, scenes._user("admin", HSMS[:1], mfa=True)),
        refusal="cannot repair a user",
    ),
    Scene("key disable --filter nothing", refusal="no matching key"),
    Scene(
        f"key rotate id:{usable('').identity.key_id.hex()} --rename-old old", (key_without_label,), refusal="no label"
    ),
    Scene(f"key set data extractable=false {END}", (scenes.old_type,), refusal="can change extractable"),
    Scene(f"key set data trusted=true {END}", ("key set data wrap=true", LAST_COPY), refusal="its coverage is"),
    Scene(f"key set data trusted=true {END}", (scenes._report(attributes={}),), refusal="lists no key with its class"),
    Scene("key share own --with ann --on dev", world=two_tokens, refusal="only CloudHSM shares keys"),
    Scene("key generate aes --label new --share-with ann --on dev", world=two_tokens, refusal="only CloudHSM shares"),
    Scene(f"key copy --filter nothing --from dev --to {CLUSTER}", world=two_tokens, refusal="no key to copy"),
    Scene(f"{REPLICATE} --filter nothing", world=clones, refusal="no key to copy"),
    Scene("key derive kek --hkdf sha256 --out secret", refusal="cannot derive the secret"),
    Scene(f"key wrap data --by kek {OTHER_MASK} --out new.bin", refusal="cannot wrap the key"),
    Scene(f"key wrap data --to partner.pem {OTHER_MASK} --out new.bin", refusal="cannot wrap the key"),
    Scene("key wrap data --by kek --algorithm rsa-oaep --out new.bin", refusal="RSA"),
    Scene(f"{UNWRAP} {OTHER_MASK}", refusal="cannot unwrap the key"),
    Scene(f"{UNWRAP} --algorithm rsa-oaep", refusal="RSA"),
    Scene(f"{UNWRAP} --id {usable('data').identity.key_id.hex()}", refusal="in use"),
    Scene(f"{UNWRAP} --if-missing --allow-duplicate", refusal="mutually exclusive"),
    Scene(f"{UNWRAP} --if-missing", (UNWRAP, second_key_labelled_new), refusal="2 objects have that label"),
    Scene(f"{UNWRAP} --if-missing --extractable", (UNWRAP,), refusal="extractable"),
    Scene(UNWRAP.replace("aes", "generic") + " --if-missing", (UNWRAP,), refusal="not GENERIC"),
    Scene(UNWRAP.replace("new", "''") + " --if-missing", (key_without_label,), refusal="empty"),
    Scene(f"{UNWRAP} --algorithm aes-kw", (padded_file,), refusal="that gives 40 bytes"),
    Scene(f"key cert import anchor.pem --label {'x' * 200} --chain", refusal="cannot import the certificates"),
    Scene("key rename own new --on dev", (library_without_cluster,), two_tokens, refusal="no cluster setting"),
    Scene(f"user delete b {END}", (scenes.quorum_of_two, disputed_other_quorum), refusal="value for cluster differs"),
    Scene(ENFORCE, (scenes.certificates_on_hosts, unreadable_source), refusal="cannot check that only registered"),
    Scene(f"key import aes.bin --kind aes --label {'x' * 200}", refusal="cannot import"),
    Scene(
        "kms key disable data", (*KMS_KEY, f"{scenes.DELETE_KMS_KEY} --now test"), with_kms, refusal="cannot disable"
    ),
    Scene(f"kms store create ' ' --cluster {CLUSTER}", world=with_kms, refusal="invalid key store name"),
    Scene("kms store disconnect", (second_key_store,), refusal="2 key stores"),
    Scene("kms store connect", (*STORE, cluster_deleted), with_kms, refusal="KMS cannot use"),
    Scene(f"{REPLACE} --repair", (lambda world: world.estate.sick.add(HSMS[0]), being_modified), refusal="be added"),
    Scene(f"{REPLICATE} data", (no_crypto_user_in_lab,), clones, refusal="the context has no crypto user"),
    Scene(f"{IMPORT} --if-missing --share-with ann", (IMPORT,), real, refusal="with whom it is shared"),
    Scene(f"{REAL_UNWRAP} --if-missing --share-with ann", (*WRAP, REAL_UNWRAP), real, refusal="with whom it is shared"),
    Scene(
        f"key import both.pem --label new --id {'ab' * 300}", (key_with_certificate,), refusal="import the certificates"
    ),
    Scene("key export pair --format reference-pem", (PAIR, pair_unknown_to_the_cli), refusal="lists 0 keys"),
    Scene("key share pair --with ann", (PAIR, public_half_of_ann), refusal="belongs to ann"),
    Scene(
        "key export id:01 --format jwk --kid label --on alpha",
        (f"{PAIR} --on alpha", public_key_without_label),
        real,
        refusal="has no label",
    ),
    Scene(f"kms store repair --to-cluster {CLUSTER}", STORE, with_kms, refusal="already uses it"),
)


@pytest.mark.usefixtures("_real_tokens")
@pytest.mark.parametrize("scene", SCENES, ids=lambda scene: str(scene)[:120])
def test_a_command_is_refused(scene, tmp_path):
    with scene.set_up(tmp_path / "world") as world:
        before = state_of(world)
        ran = run(world, scene.line)
        assert ran.code in (ExitCode.USAGE, ExitCode.CONFLICT, ExitCode.DENIED), ran.out + ran.err
        assert scene.refusal in ran.err, ran.err
        assert state_of(world) == before
