"""What a fault needs to have an effect, and the check that can see it."""

from dataclasses import dataclass

NO_SINGLE_READING = "no-single-reading"
"""No fault of the lab: the host cannot read single HSMs, and a crypto user's keys cannot be listed."""
STRICT_CLIENTS = {
    f"strict-{wording}": {"strict_list": wording, "fixed_configuration": True, "availability_seconds": 0}
    for wording in ("named", "unnamed")
}
"""Settings of a cloudhsm-cli that refuses a whole listing for one key, and takes no other configuration."""


@dataclass(frozen=True, kw_only=True)
class Scene:
    """Commands of hsmctl get the context; `{billing}` and `{subnet}` stand for ids."""

    settings: str = ""
    """Lines for the context."""
    before: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    opening: str = ""
    """The command that meets the fault. It is run once, and must fail."""
    check: str = ""
    """A further check that must pass in the end."""
    minutes: int = 2
    """The time from the fault to the first look."""
    failed_orders: int = 0
    """How many orders of an HSM fail before the advice turns to another AZ."""


_NEW_KEY = Scene(after=("hsmctl key generate AES --label late --cluster orders",))
_TIMELINE = Scene(check="timeline orders")
_KEY_STORE = Scene(
    before=("hsmctl kms store create vault --cluster orders",),
    opening="kms store connect vault --allow-failure test",
)
_NEWEST_OF_BILLING = (
    "aws cloudhsmv2 describe-backups --filters clusterIds={billing} --profile prod --output text"
    " --query 'max_by(Backups, &CreateTimestamp).BackupId'"
)
_DRILL = Scene(
    before=(
        "umask 077; openssl genrsa -out signer.pem 2048",
        "hsmctl recovery manifest orders --sign signer.pem",
        "hsmctl lab fault inject backup-taken",
        f"aws cloudhsmv2 delete-backup --backup-id $({_NEWEST_OF_BILLING}) --profile prod",  # the newest gets the fault
    ),
    opening="backup drill orders",
    check="backup check",
)
_ADMINS = ("admin", "alice", "bob")
_QUORUM = (
    *(f"umask 077; openssl genrsa -out {name}.pem 2048" for name in _ADMINS),
    *(f"hsmctl user create {name} --role admin --cluster orders" for name in _ADMINS[1:]),
    *(f"hsmctl quorum register {name} --key {name}.pem --cluster orders" for name in _ADMINS),
    "hsmctl quorum set user 2 --cluster orders",
)
_OPEN_TOKEN = (
    "CLOUDHSM_ROLE=admin CLOUDHSM_PIN=admin:$(cat lab/secrets/admin) lab/client/opt/cloudhsm/bin/cloudhsm-cli"
    " quorum token-sign generate --service user --token token.json"
)

SCENES = {
    NO_SINGLE_READING: Scene(before=("hsmctl user create other_cu --role crypto-user --cluster orders",)),
    "anchor-missing": Scene(before=("hsmctl mtls register own.pem --cluster orders",)),
    "backup-damaged": _DRILL,
    "backup-key-missing": _DRILL,
    "backup-taken": Scene(check="backup check"),
    **dict.fromkeys(("create-failing", "create-invalid", "create-not-found"), Scene(failed_orders=2)),
    "create-rejected": Scene(failed_orders=4),
    "csr-swapped": Scene(
        before=(
            "hsmctl cluster create --subnet {subnet} --tag Name=fresh --allow-single-az test",
            "hsmctl hsm add fresh",
        ),
        opening="cluster init verify fresh",
    ),
    "kms-failing": _KEY_STORE,
    "kms-time-up": Scene(
        before=(
            "hsmctl key generate AES --label archive --extractable --cluster orders",
            "hsmctl kms key import --from archive --alias archive --expires 300d --cluster orders",
        ),
        opening="kms key list",
        check="kms key list",
    ),
    "logs-busy": Scene(opening="timeline orders", check="timeline orders --alarms"),
    "logs-denied": _TIMELINE,
    "logs-late": _TIMELINE,
    "logs-second-layout": _TIMELINE,
    "net-certificate": Scene(check="net probe orders"),
    "node-mute": Scene(minutes=20),  # until its metrics are overdue, nothing tells it from a blocked path
    "quorum-expired": Scene(before=(*_QUORUM, _OPEN_TOKEN), check="quorum status orders"),
    "replication-cut": _NEW_KEY,
    "replication-slow": _NEW_KEY,
    "s3-down": Scene(settings='state = "s3://hsmctl-lab/team"', before=("hsmctl sync check orders",)),
    "subnet-deleted": _KEY_STORE,
    "subnet-full": _KEY_STORE,
    "trail-denied": _TIMELINE,
    "user-quorum": Scene(before=("umask 077; openssl genrsa -out ops_cu.pem 2048",)),
}
