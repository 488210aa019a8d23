"""What the tests over all commands must know about each verb. Those of `lab` have no context, and no row.

The table is written by hand: a verb that forgot its guard must not be able to excuse itself from the guard's test.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from support.world import CLUSTER, HSMS

BACKUP = "backup-q2w3e4r5t6y"
CLONE = "cluster-b2b3c4d5e6f"


class Keys(Enum):
    """The keys on which a verb's answer rests."""

    NONE = auto()
    """No crypto user lists keys; the verb may show what an earlier check has stored."""
    OF_ONE_USER = auto()
    """It uses, changes or shows the keys of the user that the operator has chosen."""
    OF_ALL_USERS = auto()
    """It judges or records the keys of a whole cluster."""
    THROUGH_SYNC_CHECK = auto()
    """It runs the services of such a verb, and needs a terminal, a server or a new cluster to do so."""


@dataclass(frozen=True)
class Row:
    """The facts about one verb, or about several of one noun, written as `hsm add|create`."""

    names: str
    keys: Keys
    finds: Mapping[str, str] = field(default_factory=dict)
    """For `OF_ALL_USERS`: arguments, and what the verb then says if it has listed another user's key `cards`."""
    changes: Sequence[str] = ()
    """The arguments for each way in which it changes something other than files and hsmctl's own state."""
    on_screen: tuple[str, str] | None = None
    """The screen that does this job without the verb's form, and its command."""
    shell_only: str = ""
    """Why the terminal UI does not offer this verb of a core job."""

    @property
    def verbs(self) -> list[str]:
        *nouns, names = self.names.split()
        return [" ".join((*nouns, name)) for name in names.split("|")]


ROWS = (
    Row("backup check", Keys.NONE, on_screen=("backups", "backups")),
    Row("backup copy", Keys.NONE, changes=[f"{BACKUP} --to us-west-2"]),
    Row("backup delete|release|restore|retain|undelete|unshare", Keys.NONE, changes=[f"{BACKUP}"]),
    Row("backup drill", Keys.OF_ALL_USERS, finds={f"--confirm {CLUSTER[-6:]}": "cards"}, changes=[""]),
    Row("backup inspect|list", Keys.NONE),
    Row("backup share", Keys.NONE, changes=[f"{BACKUP} --with 444455556666"]),
    Row("backup show", Keys.NONE, on_screen=("backups", "describe")),
    Row("client add|configure|fix|install-ca|remove", Keys.NONE, changes=["app1"]),
    Row("client check", Keys.NONE, on_screen=("clients", "check_clients")),
    Row("client list", Keys.NONE, on_screen=("clients", "clients")),
    Row("cluster activate|create|delete", Keys.NONE, changes=[""]),
    Row("cluster capacity", Keys.OF_ALL_USERS, finds={"": "2 crypto users"}),
    Row("cluster init csr|submit|verify", Keys.NONE, changes=[""]),
    Row("cluster init run|sign", Keys.NONE, changes=["--ca-key key.pem --ca-cert cert.pem"]),
    Row("cluster init status", Keys.NONE, on_screen=("ceremony", "ceremony")),
    Row("cluster list", Keys.NONE, on_screen=("fleet", "fleet")),
    Row("cluster modify", Keys.NONE, changes=["--retention 30"]),
    Row("cluster scale", Keys.OF_ALL_USERS, finds={"--to 2 --dry-run": "cards"}, changes=["--to 4"]),
    Row("cluster show", Keys.NONE, on_screen=("fleet", "describe")),
    Row("cluster tag", Keys.NONE, changes=[f"{CLUSTER} owner=payments"]),
    Row("cluster untag", Keys.NONE, changes=[f"{CLUSTER} owner"]),
    Row("cluster up", Keys.THROUGH_SYNC_CHECK, changes=["orders"]),
    Row("cluster wait", Keys.NONE, on_screen=("fleet", "every")),
    Row("cluster what-if", Keys.OF_ALL_USERS, finds={"": "cards"}),
    Row("completion|explain|help|status|timeline|version", Keys.NONE),
    Row("config check|get-contexts|init|path|set|show|unset|use-context", Keys.NONE),
    Row("config setup", Keys.THROUGH_SYNC_CHECK),
    Row("doctor", Keys.OF_ALL_USERS, finds={"-o wide": "all 2 keys of 2 crypto users"}),
    Row("hsm add|create", Keys.NONE, changes=[""]),
    Row(
        "hsm delete|remove|replace", Keys.OF_ALL_USERS, finds={f"{HSMS[0]} --dry-run": "cards"}, changes=[f"{HSMS[0]}"]
    ),
    Row("hsm list", Keys.NONE, on_screen=("cluster", "cluster")),
    Row("hsm wait", Keys.NONE, on_screen=("cluster", "every")),
    Row("iam policy", Keys.NONE),
    Row("integration apply", Keys.OF_ONE_USER, changes=["web"]),
    Row("integration check|guide|plan", Keys.OF_ONE_USER),
    Row("integration list|show", Keys.NONE),
    Row("integration remove", Keys.NONE, changes=["web"]),
    Row("journal accept", Keys.NONE, changes=["--reason test"]),
    Row("journal verify", Keys.NONE),
    Row(
        "key bench",
        Keys.OF_ONE_USER,
        changes=[""],
        shell_only="its figures would include the load of the UI, and it cannot be stopped from there",
    ),
    Row("key cert export|list", Keys.OF_ONE_USER),
    Row("key cert import", Keys.OF_ONE_USER, changes=["cert.pem --label new"]),
    Row(
        "key copy",
        Keys.OF_ONE_USER,
        changes=["data --from hsm --to other", f"data --from {CLUSTER} --to {CLUSTER} --replicate"],
    ),
    Row("key csr|decrypt|encrypt|export|issue|mac|selfsign|show|sign|verify", Keys.OF_ONE_USER),
    Row("key data-key decrypt|generate", Keys.OF_ONE_USER),
    Row("key delete|disable|enable", Keys.OF_ONE_USER, changes=["data"]),
    Row("key derive", Keys.OF_ONE_USER, changes=["data --hkdf sha256 --label new"]),
    Row("key find", Keys.OF_ALL_USERS, finds={"owner:payments": "cards"}, on_screen=("key", "filter")),
    Row("key generate", Keys.OF_ONE_USER, changes=["aes --label new"]),
    Row("key import", Keys.OF_ONE_USER, changes=["aes.bin --kind aes --label new", "key.pem --label new"]),
    Row("key inventory", Keys.OF_ALL_USERS, finds={"-o csv": "cards"}),
    Row("key lint", Keys.OF_ALL_USERS, finds={"--rule KY-01": "cards"}),
    Row("key list", Keys.OF_ALL_USERS, finds={"--all-users": "cards"}, on_screen=("key", "key")),
    Row("key rename", Keys.OF_ONE_USER, changes=["data new"]),
    Row("key rotate", Keys.OF_ONE_USER, changes=["data --label new"]),
    Row("key set", Keys.OF_ONE_USER, changes=["data encrypt=false"]),
    Row("key share|unshare", Keys.OF_ONE_USER, changes=["data --with ann"]),
    Row("key ssh-agent", Keys.OF_ONE_USER, shell_only="it serves programs in a shell, and does not end"),
    Row("key unwrap", Keys.OF_ONE_USER, changes=["aes.bin --by kek --kind aes --label new"]),
    Row("key wrap", Keys.OF_ONE_USER, changes=["data --by kek --out new", "data --to cert.pem --out new"]),
    Row("kms choose", Keys.NONE),
    Row("kms key create", Keys.NONE, changes=[""]),
    Row("kms key delete|disable|enable|undelete", Keys.NONE, changes=["alias/data"]),
    Row("kms key import", Keys.OF_ONE_USER, changes=["--from data --expires never"]),
    Row("kms key list|usage", Keys.NONE),
    Row("kms store connect|create|delete|disconnect|repair", Keys.NONE, changes=["store"]),
    Row("kms store list|preflight|show", Keys.NONE),
    Row("login reset|status", Keys.NONE),
    Row("metrics container|cronjob|dashboard|deployment|rules|targets|unit", Keys.NONE),
    Row("metrics serve", Keys.THROUGH_SYNC_CHECK),
    Row("metrics write", Keys.OF_ALL_USERS, finds={"written.prom --sync-every 5m --require-keys": "cards"}),
    Row("mtls deregister", Keys.NONE, changes=["0x01"]),
    Row("mtls enforce|release", Keys.NONE, changes=[""]),
    Row("mtls register", Keys.NONE, changes=["cert.pem"]),
    Row("mtls status", Keys.NONE),
    Row("net collect|exposure|links", Keys.NONE),
    Row("net explain", Keys.NONE, on_screen=("net", "net")),
    Row("net probe", Keys.NONE, on_screen=("net", "probe")),
    Row("operation abandon", Keys.NONE, changes=["01 --reason test"]),
    Row("operation list|show", Keys.NONE),
    Row("operation resume", Keys.THROUGH_SYNC_CHECK, changes=["01"]),
    Row("posture check", Keys.OF_ALL_USERS, finds={"--rule KY-01": "cards", "--rule AV-03": "cards"}),
    Row("posture diff|snapshot|verify", Keys.NONE),
    Row("posture report", Keys.OF_ALL_USERS, finds={"--out written.html": "cards"}),
    Row("quorum delete", Keys.NONE, changes=[""]),
    Row("quorum register", Keys.NONE, changes=["ann --key key.pem"]),
    Row("quorum set", Keys.NONE, changes=["user 2"]),
    Row("quorum sign", Keys.NONE),
    Row("quorum status|token", Keys.NONE, on_screen=("user", "user")),
    Row("recovery clean", Keys.NONE, changes=[""]),
    Row("recovery manifest", Keys.OF_ALL_USERS, finds={"--sign key.pem": "cards"}),
    Row("recovery report", Keys.NONE),
    Row("sync canary", Keys.OF_ONE_USER, changes=[""]),
    Row("sync check", Keys.OF_ALL_USERS, finds={"": "cards"}, on_screen=("sync", "check")),
    Row("sync diff", Keys.OF_ALL_USERS, finds={f"{CLUSTER} {CLONE}": "cards"}),
    Row("sync dismiss", Keys.NONE, changes=["data --reason test"]),
    Row(
        "sync evidence",
        Keys.OF_ALL_USERS,
        finds={"--out written.json": "1 differing key"},
        on_screen=("sync", "evidence"),
    ),
    Row("sync history|report", Keys.NONE),
    Row("sync hold list", Keys.NONE),
    Row("sync hold release", Keys.NONE, on_screen=("sync", "release")),
    Row("sync hold set", Keys.NONE, on_screen=("sync", "hold")),
    Row("sync repair", Keys.OF_ONE_USER, changes=["data --share ann"]),
    Row(
        "sync watch",
        Keys.OF_ALL_USERS,
        finds={"--count 1": "cards"},
        shell_only="it does not end; the Sync screen checks with one key",
    ),
    Row("team offline", Keys.NONE, changes=["--reason test"]),
    Row("team online|status", Keys.NONE),
    Row("team unlock", Keys.NONE, changes=[f"{CLUSTER} --reason test"]),
    Row("token doctor|show", Keys.OF_ONE_USER),
    Row("token list", Keys.OF_ONE_USER, on_screen=("token", "token")),
    Row("ui", Keys.THROUGH_SYNC_CHECK),
    Row("user change-password|repair|replicate|unlock", Keys.NONE, changes=["ann"]),
    Row("user create", Keys.NONE, changes=["ann --role admin"]),
    Row("user delete", Keys.OF_ALL_USERS, finds={"payments --dry-run": "cards"}, changes=["ann"]),
    Row("user list", Keys.NONE, on_screen=("user", "user")),
    Row("user mfa enrol|enroll", Keys.NONE, changes=["ann --key key.pem"]),
    Row("user mfa remove", Keys.NONE, changes=["ann"]),
)
VERBS = {verb: row for row in ROWS for verb in row.verbs}
CHANGES = [(verb, arguments) for verb, row in VERBS.items() for arguments in row.changes]
