"""Every verb that changes something, in a world where it succeeds, and in worlds where a check must stop it."""

import shlex
import time
from collections.abc import Callable
from contextlib import chdir, contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import cache
from pathlib import Path
from types import SimpleNamespace

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from support.access.approval_files import private_key
from support.changes.ordinary_world import HOSTS, WITH_TOKEN, ordinary, usable, with_kms
from support.command_run import Ran, hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.initialization import certificates, empty_region
from support.integration.service_world import MemoryServiceHost
from support.key.clones import CLONE, Clones, key
from support.key.key_token import HeldTokens
from support.recovery.drill_world import BACKUP, TEMPORARY, Crash, DrillWorld
from support.state.remembered import keep, said
from support.state.team_world import TeamWorld
from support.world import CLUSTER, HSMS, NOW, FakeGrounds, World, customer_ca
from support.world_faults import healthy

from hsmctl.aws.cluster import BackupState
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import Unreachable
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.integration.io.shell_host import ServiceHosts
from hsmctl.state.rules.chain import entry_key

END = f"--confirm {CLUSTER[-6:]}"


@dataclass(frozen=True)
class Scene:
    """A command line, and the world in which it runs."""

    line: str
    """`{store}`, `{kms_key}` and `{operation}` stand for ids, of which `--confirm` takes the end."""
    before: tuple[str | Callable, ...] = ()
    """Command lines, and changes of the world."""
    world: Callable[[Path], World] = ordinary
    refusal: str = ""
    """A part of the error, if the command must be refused."""

    def __str__(self) -> str:
        words = self.line.partition(" --confirm")[0]
        world = "" if self.world is ordinary else f" [{self.world.__name__}]"
        return f"{words}{world}" + (f": {self.refusal}" if self.refusal else "")

    @contextmanager
    def set_up(self, folder: Path):
        """The world, with the files of `_files` in the current folder."""
        folder.mkdir()
        for name, content in _files().items():
            if name in f"{self.line} {self.before}":
                (folder / name).touch(0o600)
                (folder / name).write_bytes(content)
        with chdir(folder):
            world = self.world(folder)
            world.folder = folder
            for step in self.before:
                if callable(step):
                    step(world)
                else:
                    ran = run(world, step)
                    assert ran.code == 0, f"{step}: {ran.err}"
            yield world


def run(world: World, line: str, requests=None) -> Ran:
    """Run a command line in the context of the world; `requests` watches it."""

    def connect(*values, **named):
        connection = world.hsmctl(*values, **named)
        connection.outside |= getattr(world, "more_outside", {})
        if requests:
            requests.watch(connection)
        return connection

    words = shlex.split(line.format_map(_Ids(world)))
    context = getattr(world, "context", None)
    return hsmctl(SimpleNamespace(hsmctl=connect), *words, context=context, folder=world.folder)


@dataclass
class _Ids:
    world: World

    def __getitem__(self, name: str) -> str:
        if name == "store":
            return self.world.store["CustomKeyStoreId"][-6:]
        if name == "kms_key":
            return self.world.client.list_keys()["Keys"][0]["KeyId"][-6:]
        return [record["operation"] for record in self.world.journal.written if "operation" in record][-1]


@cache
def _files() -> dict[str, bytes]:
    ca_key = ec.generate_private_key(ec.SECP256R1())
    return {
        "aes.bin": bytes(range(32)),
        "wrapped.bin": bytes(range(40)),
        "rsa.pem": private_key(),
        "ca-key.pem": ca_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
        "ca-cert.pem": certificates.root("Example", NOW, ca_key).pem.encode(),
        "renewed.pem": certificates.root("Example", NOW + timedelta(hours=1), ca_key).pem.encode(),
        "anchor.pem": _clients_ca().pem.encode(),
        "partner.pem": _partner().encode(),
    }


@cache
def _clients_ca():
    return certificates.root("clients", NOW)


@cache
def _client_certificate() -> str:
    return _clients_ca().below("app", NOW, ca=False).pem


def _partner() -> str:
    return certificates.root(
        "partner", NOW, load_pem_private_key(private_key(), None, unsafe_skip_rsa_key_validation=True)
    ).pem


# Worlds


def lab(folder: Path) -> World:
    """Each HSM is a token."""
    return World(keys=(usable("data", "extractable"),))


def networked(folder: Path) -> World:
    """IAM allows to read the network between its client host and the HSMs."""
    world = healthy()
    _change_cluster(world, subnets={hsm.zone: hsm.subnet_id for hsm in world.plane.held[CLUSTER].hsms})
    return world


def two_tokens(folder: Path) -> World:
    world = ordinary(folder)
    world.context = WITH_TOKEN
    world.tokens.held["dev"] = [usable("own", "extractable", "derive")]
    return world


def empty(folder: Path) -> World:
    world = empty_region.EmptyRegion(folder)
    world.context = replace(empty_region.CONTEXT, clients=ordinary(folder).context.clients[:1])
    world.clients.hosts.pop("app2")
    return world


def restoring(folder: Path) -> World:
    world = DrillWorld(folder)
    assert world.sign().code == 0
    return world


def never_tested(folder: Path) -> World:
    """It has no manifest."""
    return DrillWorld(folder)


def clones(folder: Path) -> World:
    world = World()
    cluster = Clones(world, folder).cluster
    cluster.keys = (key(1, "data", shared="alice"),)
    return world


def team(folder: Path) -> World:
    world = TeamWorld()
    world.context = None
    return world


class RealTokens:
    """Two SoftHSM tokens, for what needs real cryptography; a test opens them, and each scene empties them."""

    held: HeldTokens

    @classmethod
    @contextmanager
    def opened(cls, folder: Path):
        cls.held = HeldTokens(folder, ("alpha", "beta"))
        with cls.held.stack:
            yield

    @classmethod
    def give_to(cls, world: World) -> World:
        for name in ("alpha", "beta"):
            cls.held[name].set_deadline(time.monotonic() + 600)
            for listed in cls.held[name].inventory().keys:
                cls.held[name].objects.destroy(listed)
        entries = tuple(
            TokenEntry(
                name=name, module="/lib/libsofthsm2.so", user="ops", serial=cls.held[name].objects.describe().serial
            )
            for name in ("alpha", "beta")
        )
        world.context = replace(world.context, tokens=entries)
        world.tokens = SimpleNamespace(open=lambda replica, *_: nullcontext(cls.held[replica.name]), real=cls.held)
        return world


def real(folder: Path) -> World:
    world = RealTokens.give_to(ordinary(folder))
    world.host = MemoryServiceHost()
    world.more_outside = {ServiceHosts: world.host}
    return world


def real_with_kms(folder: Path) -> World:
    return RealTokens.give_to(with_kms(folder))


# Changes of a world


def _change_cluster(world: World, **changes) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], **changes)


def _report(**changes) -> Callable:
    """What cloudhsm-cli says of the key `data`."""

    def change(world: World) -> None:
        cluster = world.consoles.cluster
        cluster.changes[cluster.report(cluster.token[0]).reference] = dict(changes)

    return change


def _user(name: str, hsms=HSMS, **changes) -> Callable:
    def change(world: World) -> None:
        for hsm in hsms:
            users = world.consoles.cluster.users[hsm]
            users[name] = replace(users.get(name, Stored("crypto-user", ADMIN_PASSWORD)), **changes)

    return change


def without_hsms(world: World) -> None:
    _change_cluster(world, hsms=())


def old_type(world: World) -> None:
    hsms = tuple(replace(hsm, hsm_type="hsm1.medium") for hsm in world.plane.held[CLUSTER].hsms)
    _change_cluster(world, hsm_type="hsm1.medium", hsms=hsms)
    world.clients.versions = dict.fromkeys(HOSTS, "5.18.0")


def key_store(world: World) -> None:
    world.estate.stores = (KeyStore(store_id="cks-1", name="orders", cluster_id=CLUSTER, state="connected"),)


def no_backup(world: World) -> None:
    world.plane.backup_list = ()


def second_backup(world: World) -> None:
    (backup,) = world.plane.backup_list
    world.plane.backup_list += (replace(backup, backup_id="backup-newer000000", created=NOW - timedelta(hours=1)),)


def backup_of_deletion(world: World) -> None:
    """AWS takes a backup when an HSM is deleted."""
    delete_hsm = world.plane.delete_hsm

    def delete(cluster_id: str, hsm_id: str) -> None:
        delete_hsm(cluster_id, hsm_id)
        newest = world.plane.backup_list[-1]
        world.plane.backup_list += (replace(newest, backup_id=f"backup-{hsm_id[4:]}", created=world.clock.now()),)

    world.plane.delete_hsm = delete


def deleted_backup(world: World) -> None:
    world.plane.backup_list = (replace(world.plane.backup_list[0], state=BackupState.PENDING_DELETION),)


def more_keys_on_one(world: World) -> None:
    world.estate.keys[HSMS[0]] = (3.0,) * 60


def unhealthy(world: World) -> None:
    world.estate.sick.add(HSMS[1])


def full_region(world: World) -> None:
    world.more_outside = {AwsClusterPlacement: FakeGrounds(documented=False)}
    cluster = world.plane.held[CLUSTER]
    world.plane.held |= {f"cluster-more000000{n}": replace(cluster, cluster_id=f"cluster-more000000{n}") for n in "123"}


def hosts_follow(world: World) -> None:
    """A client host reaches the HSMs that AWS lists."""
    cluster = world.consoles.cluster
    clusters = world.plane.clusters

    def listed(ids=()):
        hsms = world.plane.held[CLUSTER].hsms
        users = next(iter(cluster.users.values()), {})
        cluster.users = {hsm.hsm_id: cluster.users.get(hsm.hsm_id, dict(users)) for hsm in hsms} or cluster.users
        cluster.hsms = tuple(hsm.hsm_id for hsm in hsms)
        cluster.connected = set(cluster.hsms)
        cluster.addresses = tuple(hsm.address for hsm in hsms)
        world.estate.keys = dict.fromkeys(cluster.hsms, (2.0,)) | world.estate.keys
        return clusters(ids)

    world.plane.clusters = listed


def stale_host(world: World) -> None:
    world.clients.hosts["app1"] = ("127.16.1.10", "10.9.9.9")


def host_of_another_cluster(world: World) -> None:
    other = replace(world.plane.held.get(CLUSTER) or World().plane.held[CLUSTER], cluster_id="cluster-other000000")
    hsms = tuple(replace(hsm, address=hsm.address.replace(".16.", ".18.")) for hsm in other.hsms)
    world.plane.held[other.cluster_id] = replace(other, hsms=hsms, tags={"Name": "payments"})
    world.clients.hosts["app1"] = tuple(hsm.address for hsm in hsms)


def no_ca(world: World) -> None:
    world.clients.ca = ""


def context_file(world: World) -> None:
    (world.folder / "config.toml").write_text(f"[context.{world.context.name}]\n")


def no_rules(world: World) -> None:
    world.recovery.rules.clear()


def shared_rule(world: World) -> None:
    no_rules(world)
    world.recovery.admit(None, ["10.0.0.0/24"], "app1")


def no_keys(world: World) -> None:
    world.tokens.held[CLUSTER].clear()


def certificates_on_hosts(world: World) -> None:
    world.consoles.cluster.anchors["0x01"] = (_clients_ca().pem, set(HSMS))
    world.consoles.cluster.client_certificate = "/client.pem"
    world.clients.certificates = dict.fromkeys(HOSTS, _client_certificate())
    world.clients.shown = dict.fromkeys(HOSTS, "/client.pem")


def second_anchor(world: World) -> None:
    world.consoles.cluster.anchors["0x02"] = (customer_ca(), set(HSMS))


def enforced(world: World) -> None:
    world.consoles.cluster.enforced = "cluster"


def open_token(world: World) -> None:
    world.consoles.cluster.tokens["dG9rZW4="] = ("ann", "user")


def label_on_one_hsm(world: World) -> None:
    world.tokens.held[HSMS[1]].append(usable("new"))


def label_in_clone(world: World) -> None:
    world.consoles.clone.keys = (key(9, "data"),)


def new_hsm_without_metrics(world: World) -> None:
    world.estate.keys[HSMS[0]] = ()


def pending_password(world: World) -> None:
    world.stored.parameters["/hsm/ann.pending"] = world.stored.parameters["/hsm/ann"]


def quorum_of_two(world: World) -> None:
    for name in ("admin", "b", "c"):
        _user(name, role="admin", quorum=True)(world)
    world.consoles.cluster.values["user"] = 2


def writable_files(world: World) -> None:
    world.clients.mode = 0o666


def known_problem(world: World) -> None:
    keep(world, said("client", "app9", "no CA"))


def eight_days(world: World) -> None:
    world.clock.sleep(timedelta(days=8).total_seconds())


def kms_key_used(world: World) -> None:
    world.client.encrypt(KeyId="alias/data", Plaintext=b"x")


def kms_locked_out(world: World) -> None:
    world.change_user(password="Changed2ByHand")


def interrupted_addition(world: World) -> None:
    create_hsm = world.plane.create_hsm

    def lose_answer(*values):
        world.plane.create_hsm = create_hsm
        create_hsm(*values)
        raise Unreachable("cloudhsm:CreateHsm", "no answer")

    world.plane.create_hsm = lose_answer
    assert run(world, "hsm add").code == 3


def lost_restore_test(world: World) -> None:
    world.journal.moments_left = 22
    with suppress(Crash):
        world.drill()
    world.journal.written.clear()


def locked_by_colleague(world: World) -> None:
    world.lock = world.hsmctl(folder=world.folder / "colleague").locks.hold(CLUSTER)
    world.lock.__enter__()


def damaged_journal(world: World) -> None:
    for _ in range(2):
        world.hsmctl(folder=world.folder).journal.append("note", {})
    del world.bucket.objects[entry_key(1)]


HOLD = f"sync hold set {CLUSTER} --reason audit"
LAST_COPY = _report(coverage="inconsistent")
QUORUM = _report(manage_quorum=2, use_quorum=2)
REMOVE = f"hsm remove {HSMS[0]} {END}"
REPLACE = f"hsm replace {HSMS[0]} {END}"
SHRINK = f"cluster scale --to 2 {END}"
MIGRATE = f"cluster modify --type hsm2m.medium {END}"
UP = "cluster up orders --hsms 2 --confirm orders"
NEW = "cluster create --tag Name=orders"
NEW_END = "--confirm 000000"
CA = "--ca-key ca-key.pem --ca-cert ca-cert.pem"
INIT = f"cluster init run {NEW_END}"
CSR = (NEW, "hsm add", "cluster init csr --out cluster.csr")
DELETE_KEY = f"key delete data {END}"
STORE = (f"kms store create orders --cluster {CLUSTER}",)
CONNECTED = (*STORE, "kms store connect")
KMS_KEY = (*CONNECTED, "kms key create --alias data")
DELETE_KMS_KEY = "kms key delete data --confirm {kms_key}"
ON_ALPHA = "key generate aes --label data --extractable --on alpha"
ON_BETA = "key generate aes --label data --on beta"
IMPORT_INTO_KMS = "kms key import --from data --expires never --alias data --on alpha"
APPLY = "integration apply web --host app1 --server-name a.test --generate ec --self-signed --product nginx --on alpha"
WITH_CERTIFICATE = ("key import ca-key.pem --label ca --on alpha", "key cert import ca-cert.pem --key ca --on alpha")
COPY = "key copy data --from alpha --to beta"
ENFORCE = f"mtls enforce {END}"
MOVE_PASSWORD = f"user change-password ann --sink secretsmanager:hsm/ann {END}"
IN_USE = "already in use"

SCENES = (
    Scene(f"backup copy {BACKUP} --to us-west-2"),
    Scene(f"backup delete {BACKUP} --confirm {BACKUP[-6:]}", (second_backup,)),
    Scene(f"backup delete {BACKUP} --confirm {BACKUP[-6:]}", (without_hsms,), refusal="only in backups"),
    Scene(f"backup restore {BACKUP}", (deleted_backup,)),
    Scene(f"backup retain {BACKUP}"),
    Scene(f"backup release {BACKUP}", (f"backup retain {BACKUP}",)),
    Scene(f"backup share {BACKUP} --with 444455556666"),
    Scene(f"backup unshare {BACKUP}", (f"backup share {BACKUP} --with 444455556666",)),
    Scene(f"backup drill {END}", world=restoring),
    Scene(f"backup drill {END}", world=never_tested),
    Scene(f"recovery clean --confirm {TEMPORARY[-6:]}", (lost_restore_test,), restoring),
    Scene("client add app1", (no_rules, stale_host)),
    Scene("client remove app1"),
    Scene("client remove app1", (shared_rule,), refusal="app2 may need"),
    Scene("client configure app1", (stale_host,)),
    Scene("client install-ca app1", (no_ca,), with_kms),
    Scene("client fix --all", (stale_host, writable_files)),
    Scene(UP, world=empty),
    Scene(UP, (host_of_another_cluster,), empty, refusal="another cluster"),
    Scene(NEW, world=empty),
    Scene("cluster create --subnet subnet-a --subnet subnet-b", (full_region,), refusal="quota"),
    Scene(INIT, (NEW,), empty),
    Scene("cluster init csr --out cluster.csr", CSR[:2], empty),
    Scene("cluster init verify", CSR, empty),
    Scene("cluster init sign", (*CSR, "cluster init verify"), empty),
    Scene(f"cluster init submit {NEW_END}", (*CSR, "cluster init verify", "cluster init sign"), empty),
    Scene(f"cluster activate {NEW_END}", (NEW, INIT), empty),
    Scene(f"cluster delete {END}", (without_hsms,)),
    Scene(f"cluster delete {END}", (without_hsms, key_store), refusal="key store"),
    Scene(f"cluster delete {END}", (without_hsms, no_backup), refusal="backup"),
    Scene(f"cluster tag {CLUSTER} owner=payments"),
    Scene(f"cluster untag {CLUSTER} Name"),
    Scene(f"cluster modify --retention 30 {END}"),
    Scene(MIGRATE, (old_type,)),
    Scene(MIGRATE, (old_type, unhealthy), refusal="unhealthy"),
    Scene("cluster scale --to 4", (hosts_follow,)),
    Scene("cluster scale --to 2", (without_hsms, hosts_follow)),
    Scene(SHRINK, (hosts_follow,)),
    Scene(f"cluster scale --to 0 --allow-outage parking {END}", (hosts_follow, backup_of_deletion)),
    Scene(f"cluster scale --to 0 --allow-outage parking {END}", (key_store,), refusal="key store"),
    Scene("hsm add --update-clients", (hosts_follow,)),
    Scene("hsm add", (unhealthy,), refusal="unhealthy"),
    Scene(f"{REMOVE} --update-clients", (hosts_follow,)),
    Scene(REMOVE, (hosts_follow,), networked),
    Scene(REMOVE, (LAST_COPY,), refusal="last copy"),
    Scene(REMOVE, (more_keys_on_one,), refusal="keys"),
    Scene(f"cluster scale --to 0 --allow-outage parking {END}", (no_backup,), refusal="backup"),
    Scene(REPLACE, (hosts_follow,)),
    Scene(f"hsm replace {HSMS[0]} --repair {END}", (hosts_follow, lambda world: world.estate.sick.add(HSMS[0]))),
    Scene(REPLACE, (LAST_COPY,), refusal="last copy"),
    Scene(APPLY, world=real),
    Scene("integration remove web --confirm p1-web", (APPLY,), real),
    Scene("journal accept --reason lost", (damaged_journal,), team),
    Scene(f"team unlock {CLUSTER} --reason stuck", (locked_by_colleague,), team),
    Scene("team offline --reason outage", world=team),
    Scene(f"cluster tag {CLUSTER} owner=payments", world=team),
    Scene(f"cluster tag {CLUSTER} owner=payments", (locked_by_colleague,), team, refusal="lock"),
    Scene(REMOVE, (HOLD,), team, refusal="on hold"),
    Scene("key generate ec --label new"),
    Scene("key generate aes --label new --share-with ann"),
    Scene("key generate aes --label new", world=lab),
    Scene("key generate aes --label data", refusal=IN_USE),
    Scene("key generate aes --label new", (label_on_one_hsm,), lab, refusal=IN_USE),
    Scene("key import aes.bin --kind aes --label new --on alpha", world=real),
    Scene("key import rsa.pem --label new --on alpha", world=real),
    Scene("key import aes.bin --kind aes --label data", refusal=IN_USE),
    Scene("key wrap data --by kek --out new.bin"),
    Scene("key wrap data --to partner.pem --hash sha1 --out new.bin --on alpha", (ON_ALPHA,), real),
    Scene("key unwrap wrapped.bin --by kek --kind aes --label new"),
    Scene("key unwrap wrapped.bin --by kek --kind aes --label data", refusal=IN_USE),
    Scene(f"{COPY} --confirm beta", (ON_ALPHA,), real),
    Scene(f"{COPY} --confirm beta", (f"{ON_ALPHA} --id 01", f"{ON_BETA} --id 01"), real, refusal="data"),
    Scene(f"key copy data --replicate --from {CLUSTER} --to {CLONE}", world=clones),
    Scene(f"key copy data --replicate --from {CLUSTER} --to {CLONE}", (label_in_clone,), clones, refusal="another key"),
    Scene("key disable data"),
    Scene("key disable own --on dev", world=two_tokens),
    Scene("key disable data", (QUORUM,), refusal="approval"),
    Scene("key enable data", ("key disable data",)),
    Scene(f"key set data extractable=false {END}"),
    Scene(f"key set kek trusted=true {END}"),
    Scene("key rename data new"),
    Scene(DELETE_KEY, ("key disable data", eight_days)),
    Scene(f"{DELETE_KEY} --now test", world=lab),
    Scene(DELETE_KEY, refusal="disabled"),
    Scene(f"{DELETE_KEY} --now test", (HOLD,), refusal="on hold"),
    Scene("key rotate data --label new --disable-old", ("key share data --with ann",)),
    Scene("key rotate data --rename-old old"),
    Scene("key rotate data --label kek", refusal="kek"),
    Scene("key share data --with ann"),
    Scene("key share data --with ann", (LAST_COPY,), refusal="inconsistent"),
    Scene("key unshare data --with ann", ("key share data --with ann",)),
    Scene("key derive own --hkdf sha256 --label new --on dev", world=two_tokens),
    Scene("key derive own --hkdf sha256 --label own --on dev", world=two_tokens, refusal=IN_USE),
    Scene("key bench --seconds 0.1 --processes 1", world=lab),
    Scene("key cert import anchor.pem --label new --on alpha", world=real),
    Scene(STORE[0], world=with_kms),
    Scene(f"kms store create second --cluster {CLUSTER}", STORE, with_kms, refusal="orders"),
    Scene("kms store connect", STORE, with_kms),
    Scene("kms store disconnect", CONNECTED, with_kms),
    Scene("kms store disconnect", KMS_KEY, with_kms, refusal="--allow-outage"),
    Scene("kms store repair --new-password", (*STORE, kms_locked_out), with_kms),
    Scene("kms store delete orders --confirm {store}", STORE, with_kms),
    Scene(KMS_KEY[-1], CONNECTED, with_kms),
    Scene(IMPORT_INTO_KMS, (ON_ALPHA,), real_with_kms),
    Scene("kms key disable data", KMS_KEY, with_kms),
    Scene("kms key enable data", (*KMS_KEY, "kms key disable data"), with_kms),
    Scene(f"{DELETE_KMS_KEY} --now test", KMS_KEY, with_kms),
    Scene(f"{DELETE_KMS_KEY} --now test", (*KMS_KEY, kms_key_used), with_kms, refusal="was used"),
    Scene("kms key undelete data", (*KMS_KEY, f"{DELETE_KMS_KEY} --now test"), with_kms),
    Scene("mtls register anchor.pem"),
    Scene(f"mtls deregister 0x01 {END}", (certificates_on_hosts,)),
    Scene(f"mtls deregister 0x01 {END}", (certificates_on_hosts, enforced), refusal="only trust anchor"),
    Scene(f"mtls deregister 0x01 {END}", (certificates_on_hosts, second_anchor, enforced), refusal="not connect"),
    Scene(f"mtls enforce --allow-sources test {END}", (certificates_on_hosts,)),
    Scene(ENFORCE, (certificates_on_hosts,), refusal="may reach"),
    Scene(f"mtls enforce --allow-sources test {END}", (certificates_on_hosts, key_store), refusal="key store"),
    Scene("mtls release", (certificates_on_hosts, enforced)),
    Scene("operation resume {operation}", (hosts_follow, interrupted_addition)),
    Scene("operation abandon {operation} --reason test", (interrupted_addition,)),
    Scene("quorum register admin --key rsa.pem"),
    Scene(f"quorum set user 2 {END}", tuple(_user(name, role="admin", quorum=True) for name in ("admin", "b", "c"))),
    Scene(f"quorum set user 2 {END}", refusal="approver"),
    Scene(f"quorum delete --everybody {END}", (open_token,)),
    Scene("sync canary", (no_keys,)),
    Scene("sync canary", refusal="other objects"),
    Scene("sync dismiss app9 --reason retired", (known_problem,)),
    Scene("sync repair data --share ann", (_report(shared={"ann": "inconsistent"}),)),
    Scene(
        "sync repair data --share ann",
        (_report(shared={"ann": "inconsistent"}, coverage="inconsistent"),),
        refusal="key material",
    ),
    Scene("sync repair data --set wrap=true", (_report(differing=("wrap",)),)),
    Scene(HOLD),
    Scene(f"sync hold release {CLUSTER} --reason done", (HOLD,)),
    Scene("user create bob --role crypto-user --sink secretsmanager:hsm/bob --save", (context_file,)),
    Scene("user create bob --role crypto-user --sink secretsmanager:hsm/admin", refusal="hsm/admin"),
    Scene("user create ann --role admin --sink secretsmanager:hsm/bob", refusal="ann"),
    Scene(f"user delete ann {END}"),
    Scene(f"user delete kmsuser {END}", (_user("kmsuser"), key_store), refusal="kmsuser"),
    Scene(f"user change-password ann {END}"),
    Scene(MOVE_PASSWORD),
    Scene(f"user change-password crypto_user {END}"),
    Scene(
        f"user change-password kmsuser --sink secretsmanager:hsm/kms {END}",
        (_user("kmsuser"), key_store),
        refusal="kmsuser",
    ),
    Scene(f"user unlock ann {END}", (_user("ann", failures=5),)),
    Scene(f"user unlock ann {END}", (MOVE_PASSWORD, _user("ann", failures=5)), refusal="old password"),
    Scene(f"user repair bob {END}", (_user("bob", HSMS[:1]),)),
    Scene(f"user replicate bob {END}", (_user("bob", HSMS[:1]),)),
    Scene(f"user mfa enrol admin --key rsa.pem {END}"),
    Scene(f"user mfa enrol admin --key rsa.pem {END}", (_user("admin", quorum=True),)),
    Scene(f"user mfa remove b {END}", (_user("b", role="admin", mfa=True),)),
)

READING_SCENES = (
    *(Scene(line) for line in ("timeline", "cluster show", "key lint", "recovery report", "operation list --all")),
    Scene("status", (new_hsm_without_metrics,)),
    Scene("status", (without_hsms,)),
    Scene("sync check", (LAST_COPY,)),
    Scene("sync check", (without_hsms,)),
    Scene("sync canary", (no_keys,)),
    Scene(f"cluster up restored --from-backup {BACKUP} --hsms 2 --switch-client damaged --dry-run"),
    Scene(UP, world=empty),
    Scene(f"{MIGRATE} --dry-run", (old_type,)),
    Scene("cluster scale --to 2", (without_hsms, hosts_follow)),
    Scene("hsm add", (hosts_follow,)),
    Scene(f"cluster delete {END}", (without_hsms,)),
    Scene("client fix --all --dry-run", (stale_host,)),
    Scene(f"backup drill {END}", world=restoring),
    Scene("recovery clean --dry-run", (lost_restore_test,), restoring),
    Scene("key import aes.bin --kind aes --label new --on alpha", world=real),
    Scene("key cert import renewed.pem --key ca --replace --on alpha", WITH_CERTIFICATE, real),
    Scene("key cert import renewed.pem --key ca --label second --on alpha", WITH_CERTIFICATE, real),
    Scene("key enable data --dry-run", ("key disable data",)),
    Scene(f"{DELETE_KEY} --now test --dry-run"),
    Scene("kms key list", (ON_ALPHA, IMPORT_INTO_KMS), real_with_kms),
    Scene("kms store connect --dry-run", STORE, with_kms),
    Scene("user change-password ann --dry-run", (pending_password,)),
    Scene("user unlock ann --dry-run", (_user("ann", failures=5),)),
    Scene("user delete ann --bundle approve.json " + END, (quorum_of_two,), refusal="approv"),
)
"""Enough commands to come to the lines that read the journal."""
