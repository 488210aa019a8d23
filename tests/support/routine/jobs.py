"""What a team, its applications, Terraform and AWS do to a healthy cluster in an ordinary year.

    world = job.prepare(folder)
    job.do(world)

Every verb that changes something is in a job, or in `NO_JOB` with its reason.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from support.changes import scenes
from support.changes.ordinary_world import usable
from support.changes.scenes import BACKUP, DELETE_KEY, DELETE_KMS_KEY, END, KMS_KEY, REMOVE, REPLACE, SHRINK
from support.model.timeline import HOUR, MINUTE
from support.routine.world import RoutineWorld
from support.world import CLUSTER, HSMS, ZONES

from hsmctl.host.rules.client_check import UNCONFIGURED

type Action = str | Callable[[RoutineWorld], object]
"""A command line on the laptop, or what something else does."""


@dataclass(frozen=True)
class Job:
    name: str
    actions: tuple[Action, ...]
    before: tuple[Action, ...] = ()

    def __str__(self) -> str:
        return self.name

    def prepare(self, folder: Path, *, shares_state: bool = True) -> RoutineWorld:
        """Return a healthy world in which the job is due."""
        world = RoutineWorld(folder, shares_state=shares_state)
        for action in self.before:
            perform(world, action)
        world.clock.sleep(HOUR)
        return world

    def do(self, world: RoutineWorld) -> None:
        for action in self.actions:
            perform(world, action)
            world.pause()


def perform(world: RoutineWorld, action: Action) -> None:
    if callable(action):
        action(world)
    else:
        ran = world.type(action)
        assert ran.code == 0, f"{action}\n{ran.out}{ran.err}"


def ten_minutes(world: RoutineWorld) -> None:
    for _ in range(10):
        world.clock.sleep(MINUTE)


def application_creates_key(world: RoutineWorld) -> None:
    world.contents.token.append(usable("order-1"))


def application_deletes_key(world: RoutineWorld) -> None:
    world.contents.token.pop()


def deletions_take_time(world: RoutineWorld) -> None:
    """A key that is deleted through the library stays on another HSM for ten seconds."""
    contents = world.contents
    open_token = world.tokens.token_for

    def token_for(*arguments):
        token = open_token(*arguments)
        destroy_at_once = token.objects.destroy

        def destroy(key) -> None:
            destroy_at_once(key)
            world.plane.timeline.later(10, partial(setattr, contents, "other_keys", contents.other_keys))
            contents.other_keys += (replace(contents.report(key), coverage="inconsistent"),)

        token.objects.destroy = destroy
        return token

    world.tokens.token_for = token_for


def kms_changes_its_password(world: RoutineWorld) -> None:
    world.change_user(password="Changed2ByKms")


def terraform_adds_hsm(world: RoutineWorld) -> None:
    world.plane.add_hsm(CLUSTER, ZONES[0])
    world.plane.timeline.later(5, lambda: _configure_hosts(world))


def terraform_removes_hsm(world: RoutineWorld) -> None:
    world.plane.start_deletion(CLUSTER, HSMS[0])
    world.plane.timeline.later(100, lambda: _configure_hosts(world))


def aws_replaces_hsm(world: RoutineWorld) -> None:
    world.plane.replace_hsm(CLUSTER, HSMS[0])
    _configure_hosts(world)


def aws_begins_maintenance(world: RoutineWorld) -> None:
    world.plane.begin_replacement(CLUSTER, HSMS[0])


def _configure_hosts(world: RoutineWorld) -> None:
    """As a tool for configuration management does; otherwise `status` rightly asks for it."""
    world.clients.hosts = dict.fromkeys(world.clients.hosts, tuple(hsm.address for hsm in world.orders.hsms))


def old_addresses_are_taken(world: RoutineWorld) -> None:
    create_hsm = world.plane.create_hsm
    world.plane.create_hsm = lambda cluster_id, zone, address=None: create_hsm(cluster_id, zone)


def spare_host(world: RoutineWorld) -> None:
    """Reserve app2 for the cluster `staging`, which does not exist yet."""
    world.clients.hosts["app2"] = (UNCONFIGURED,)
    with (world.folder / "config.toml").open("a") as config:
        config.write('cluster.orders.clients = ["app1"]\ncluster.staging.clients = ["app2"]\n')


def key_of_ann(world: RoutineWorld) -> None:
    key = world.contents.report(usable("cards"))
    world.contents.other_keys += (replace(key, owners={"ann": "full"}),)


def colleague_with_fewer_passwords(world: RoutineWorld) -> None:
    _work_as_colleague(world, passwords={})


def colleague_without_hosts(world: RoutineWorld) -> None:
    _work_as_colleague(world, clients=(), passwords={})


def _work_as_colleague(world: RoutineWorld, **settings) -> None:
    context = replace(world.hsmctl().context, **settings)
    for line in ("cluster tag orders owner=payments", "sync check", "status --all", "sync check --require-keys"):
        world.type(line, "colleague", context)


def two_approvers(world: RoutineWorld) -> None:
    for users in world.contents.users.values():
        users |= dict.fromkeys(("bea", "cy"), replace(users["admin"], quorum=True))


_UPDATE = "--update-clients"
MAY_BE_PARKED = "config set cluster.orders.min_hsms 0 cluster.orders.min_azs 2"
PARK = f"cluster scale orders --to 0 --allow-outage weekend {END}"
UNPARK = f"cluster scale orders --to 2 {_UPDATE}"
_STAGING = "cluster up staging --hsms 2 --subnet subnet-a --subnet subnet-b --admit 10.0.0.2/32 --confirm staging"
_RESTORE = f"{_STAGING} --from-backup {BACKUP}"
_STAGING_END = "--confirm 000001"

KEY_JOBS = (
    Job("create keys", ("key generate ec --label new", "key generate aes --label newer --share-with ann")),
    Job(
        "wrap and unwrap",
        ("key wrap data --by kek --out new.bin", "key unwrap wrapped.bin --by kek --kind aes --label new"),
    ),
    Job("disable a key for a while", ("key disable data", "key enable data")),
    Job("change a key", (f"key set data extractable=false {END}", "key rename data new")),
    Job("share a key for a while", ("key share data --with ann", "key unshare data --with ann")),
    Job("rotate to a new label", ("key rotate data --label new --disable-old",)),
    Job("rotate under one label", ("key rotate data --rename-old old",)),
    Job("delete a key", (DELETE_KEY,), ("key disable data", scenes.eight_days)),
    Job("delete a key on slow HSMs", (f"{DELETE_KEY} --now retired",), (deletions_take_time,)),
    Job("an application's key comes and goes", (application_creates_key, ten_minutes, application_deletes_key)),
)
ACCESS_JOBS = (
    Job("create a user", ("user create bob --role crypto-user --sink secretsmanager:hsm/bob --save",)),
    Job(
        "create a user beside KMS",
        ("user create bob --role crypto-user --sink secretsmanager:hsm/bob --save",),
        KMS_KEY,
    ),
    Job("delete a user", (f"user delete ann --save {END}",)),
    Job("change passwords", tuple(f"user change-password {user} {END}" for user in ("crypto_user", "ann", "admin"))),
    Job("turn MFA on", (f"user mfa enrol admin --key rsa.pem {END}",)),
    Job("turn MFA off", (f"user mfa remove b {END}",), (scenes._user("b", role="admin", mfa=True),)),
    Job("set a quorum", ("quorum register admin --key rsa.pem", f"quorum set user 2 {END}"), (two_approvers,)),
    Job("delete quorum tokens", (f"quorum delete --everybody {END}",), (scenes.open_token,)),
    Job("a trust anchor comes and goes", ("mtls register anchor.pem", f"mtls deregister 0x01 {END}")),
    Job(
        "enforce mutual TLS for a while",
        (f"mtls enforce --allow-sources test {END}", "mtls release"),
        (scenes.certificates_on_hosts,),
    ),
    Job("a colleague has fewer passwords", (colleague_with_fewer_passwords,), (key_of_ann,)),
    Job("a colleague has no SSH", (colleague_without_hosts,)),
    Job("set hosts up again", ("client configure --all", "client install-ca app1")),
    Job("a host goes and comes", ("client remove app2", "client add app2 --admit 10.0.0.2/32")),
)
HSM_JOBS = (
    Job("add an HSM", (f"hsm add {_UPDATE}",)),
    Job("remove an HSM", (f"{REMOVE} {_UPDATE}",)),
    Job("replace an HSM", (f"{REPLACE} {_UPDATE}",)),
    Job("replace an HSM beside KMS", (f"{REPLACE} {_UPDATE}",), KMS_KEY),
    Job(
        "replace an HSM at its address",
        (f"{REPLACE} --keep-ip",),
        (f"hsm add {_UPDATE}", "config set cluster.orders.min_hsms 4"),
    ),
    Job("grow", (f"cluster scale --to 5 {_UPDATE}",)),
    Job("grow with cluster up", ("cluster up orders --hsms 4 --confirm orders",)),
    Job("shrink", (f"{SHRINK} {_UPDATE}",)),
    Job("park", (PARK,), (MAY_BE_PARKED,)),
    Job("park without a setting", (PARK,)),
    Job("unpark", (UNPARK,), (MAY_BE_PARKED, PARK)),
    Job("unpark at new addresses", (UNPARK,), (PARK, old_addresses_are_taken)),
    Job("Terraform adds an HSM", (terraform_adds_hsm, ten_minutes), KMS_KEY),
    Job("Terraform removes an HSM", (terraform_removes_hsm, ten_minutes)),
    Job("AWS replaces an HSM", (aws_replaces_hsm, ten_minutes)),
    Job("AWS maintains an HSM", (aws_begins_maintenance, ten_minutes), KMS_KEY),
)
CLUSTER_JOBS = (
    Job(
        "change tags and retention",
        ("cluster tag orders owner=payments", "cluster untag orders owner", f"cluster modify --retention 30 {END}"),
    ),
    Job(
        "copy and share a backup",
        (
            f"backup copy {BACKUP} --to us-west-2",
            f"backup share {BACKUP} --with 444455556666",
            f"backup unshare {BACKUP}",
        ),
    ),
    Job("retain a backup for a while", (f"backup retain {BACKUP}", f"backup release {BACKUP}")),
    Job(
        "delete a backup and restore it",
        (f"backup delete {BACKUP} --confirm {BACKUP[-6:]}", f"backup restore {BACKUP}"),
        (scenes.second_backup,),
    ),
    Job("test a restore", (f"backup drill {END}",), ("recovery manifest --sign rsa.pem",)),
    Job(
        "an empty cluster comes and goes",
        (
            "cluster create --subnet subnet-a --subnet subnet-b --tag Name=staging",
            f"cluster delete staging {_STAGING_END}",
        ),
    ),
    Job("a second cluster comes", (f"{_STAGING} --ca-key ca.key --ca-cert ca.pem",), (spare_host,)),
    Job("a second cluster is restored", (_RESTORE,), (spare_host,)),
    Job(
        "a second cluster goes",
        (
            f"cluster scale staging --to 0 --allow-outage retired {_STAGING_END}",
            f"cluster delete staging --save {_STAGING_END}",
        ),
        (spare_host, _RESTORE, scenes.eight_days),
    ),
)
KMS_JOBS = (
    Job("a key store comes", KMS_KEY),
    Job("a key store goes", ("kms store disconnect", "kms store delete orders --confirm {store}"), scenes.CONNECTED),
    Job("disable a KMS key for a while", ("kms key disable data", "kms key enable data"), KMS_KEY),
    Job("delete a KMS key and cancel that", (f"{DELETE_KMS_KEY} --now test", "kms key undelete data"), KMS_KEY),
    Job("KMS changes its password", (kms_changes_its_password,), KMS_KEY),
)
JOBS = (*KEY_JOBS, *ACCESS_JOBS, *HSM_JOBS, *CLUSTER_JOBS, *KMS_JOBS)

NO_JOB = {
    "it answers a fault, which is meant to be reported": (
        "client fix",
        "journal accept",
        "kms store repair",
        "operation abandon",
        "operation resume",
        "recovery clean",
        "sync dismiss",
        "sync repair",
        "team offline",
        "team unlock",
        "user repair",
        "user replicate",
        "user unlock",
    ),
    "cluster up runs the same steps": (
        "cluster activate",
        "cluster init csr",
        "cluster init run",
        "cluster init sign",
        "cluster init submit",
        "cluster init verify",
    ),
    "it needs real cryptography, and the monitors see at most a new object, as after key generate": (
        "integration remove",
        "key bench",
        "key derive",
        "kms key import",
    ),
    "it needs real cryptography, and can store a certificate, about which status rightly alarms when that is due": (
        "integration apply",
        "key cert import",
        "key copy",
        "key import",
    ),
    "it is itself a check": ("sync canary",),
}
"""The verbs that change something and are in no job, by their reason."""
