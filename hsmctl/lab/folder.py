"""The layout of the folder in which a lab keeps all its state.

`LabFolder` names the paths of the whole lab, and `NodeFolder` those of one emulated HSM (a "node"). They are shared by
the lab's commands, its daemon (the supervisor) and the HSM processes. Clients reach an HSM through two nested TLS
layers, "outer" and "inner".
"""

import os
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

_FILE_MODE = 0o600


@dataclass(frozen=True, slots=True)
class NodeFolder:
    """The folder of one HSM. While the HSM runs, only its own process opens `tokens` with SoftHSM."""

    path: Path

    @property
    def record(self) -> Path:
        """Return the path of the HSM's record, with the PINs of its tokens."""
        return self.path / "node.json"

    @property
    def tokens(self) -> Path:
        """Return the folder of SoftHSM's tokens, one for each crypto user; it exists once the HSM is complete."""
        return self.path / "tokens"

    @property
    def backups(self) -> Path:
        """Return the folder with copies of each token's original `token.object`."""
        return self.path / "backups"

    @property
    def quarantine(self) -> Path:
        """Return the folder for incomplete objects that a killed HSM process left behind."""
        return self.path / "quarantine"

    @property
    def outbox(self) -> Path:
        """Return the folder with reports of changes that are not replicated to every HSM yet."""
        return self.path / "outbox"

    @property
    def held(self) -> Path:
        """Return the folder with the originals of the objects that key faults have changed, by token."""
        return self.path / "held"

    @property
    def users(self) -> Path:
        """Return the path of the HSM's users."""
        return self.path / "users.json"

    @property
    def policies(self) -> Path:
        """Return the path of the HSM's quorum values, trust anchors and mTLS enforcement; missing until one is set."""
        return self.path / "policy.json"

    @property
    def configuration(self) -> Path:
        """Return the path of SoftHSM's configuration."""
        return self.path / "softhsm2.conf"

    @property
    def outer_certificate(self) -> Path:
        """Return the file with the key and self-signed certificate of the outer TLS layer."""
        return self.path / "tls" / "outer.pem"

    @property
    def certificate(self) -> Path:
        """Return the file with the key and certificate of the inner TLS layer, after the cluster is initialized."""
        return self.path / "tls" / "inner.pem"

    @property
    def false_certificate(self) -> Path:
        """Return the file with the invalid inner TLS certificate and its key; only a fault creates it."""
        return self.path / "tls" / "false.pem"

    @property
    def pin(self) -> Path:
        """Return the PIN file. Only a folder that `lab clone-for` made for another program has one."""
        return self.path / "pin"

    @property
    def removing(self) -> Path:
        """Return the marker file that exists from the deletion of the HSM until its folder is moved away."""
        return self.path / "removing"

    @property
    def foreign_certificate(self) -> Path:
        """Return the file with a proxy's outer TLS certificate and its key; only a fault creates it."""
        return self.path / "tls" / "foreign.pem"

    @property
    def closed(self) -> Path:
        """Return the file that names the client hosts that the network blocks.

        An empty file blocks all of them, and a missing file none.
        """
        return self.path / "closed"

    def configure(self) -> None:
        """Write SoftHSM's configuration."""
        self.configuration.write_text(
            f"directories.tokendir = {self.tokens}\nobjectstore.backend = file\nlog.level = ERROR\n"
        )

    @property
    def lock(self) -> Path:
        """Return the lock file of the process that owns the folder; it contains that process's id."""
        return self.path / "lock"


@dataclass(frozen=True, slots=True)
class LabFolder:
    """The folder of one lab."""

    path: Path

    @property
    def configuration(self) -> Path:
        """Return the path of the lab's configuration."""
        return self.path / "lab.json"

    @property
    def supervisor(self) -> Path:
        """Return the file with the process id, port and version of the supervisor; exists while it runs."""
        return self.path / "supervisor.json"

    @property
    def lock(self) -> Path:
        """Return the file that the supervisor locks; it contains its process id."""
        return self.path / "supervisor.lock"

    @property
    def log(self) -> Path:
        """Return the path of the log of the supervisor and the HSMs."""
        return self.path / "supervisor.log"

    @property
    def aws(self) -> Path:
        """Return the folder with the state of the emulated AWS services."""
        return self.path / "aws"

    @property
    def pki(self) -> Path:
        """Return the folder with the emulated root CAs of AWS and the HSM manufacturer, and their keys."""
        return self.path / "pki"

    @property
    def ca(self) -> Path:
        """Return the folder of the customer CA, which hsmctl creates."""
        return self.path / "ca"

    @property
    def context(self) -> Path:
        """Return the file with the settings that `hsmctl --lab` uses."""
        return self.path / "context.toml"

    @property
    def nodes(self) -> Path:
        """Return the folder that has a subfolder for each HSM."""
        return self.path / "nodes"

    @property
    def faults(self) -> Path:
        """Return the path of the active faults."""
        return self.path / "faults.json"

    @property
    def clones(self) -> Path:
        """Return the folder with key copies for other programs, and the list of those in other folders."""
        return self.path / "clones"

    @property
    def removed(self) -> Path:
        """Return the folder to which the folders of deleted HSMs are moved."""
        return self.path / "removed"

    @property
    def backups(self) -> Path:
        """Return the folder that has a subfolder with the contents of each emulated backup."""
        return self.path / "backups"

    @property
    def history(self) -> Path:
        """Return the file from which past metrics are computed.

        It exists once a `--demo` lab has generated its day of history.
        """
        return self.aws / "history.json"

    @property
    def audit(self) -> Path:
        """Return the path of the HSMs' audit logs."""
        return self.aws / "audit"

    @property
    def client(self) -> Path:
        """Return the folder of the first client host."""
        return self.path / "client"

    @property
    def further_clients(self) -> Path:
        """Return the folder that has a subfolder for each client host after the first, by name."""
        return self.path / "clients"

    @property
    def ssh_config(self) -> Path:
        """Return the path of the SSH configuration with which the client hosts are reached by their names."""
        return self.client / "ssh_config"

    @property
    def network_changes(self) -> Path:
        """Return the path of the changes that users have made to routes, network ACLs and links."""
        return self.aws / "network-changes.json"

    @property
    def group_rules(self) -> Path:
        """Return the path of the inbound rules of security groups, as users have changed them."""
        return self.aws / "group-rules.json"

    @property
    def start_lock(self) -> Path:
        """Return the file that is locked by the command that starts the supervisor."""
        return self.path / "start.lock"

    @property
    def secrets(self) -> Path:
        """Return the folder with passwords and keys, one file each."""
        return self.path / "secrets"

    def managed_paths(self) -> tuple[Path, ...]:
        """Return all files and folders that a lab creates. `lab reset` deletes only these."""
        files = (self.configuration, self.supervisor, self.lock, self.start_lock, self.log, self.context)
        folders = (self.aws, self.pki, self.ca, self.nodes, self.removed, self.backups, self.clones, self.client)
        return (*files, self.faults, *folders, self.further_clients, self.secrets)

    def node(self, hsm_id: str) -> NodeFolder:
        """Return the folder of an HSM, a deleted HSM, or a backup, which all have the same layout."""
        archived_paths = (folder / hsm_id for folder in (self.removed, self.backups))
        return NodeFolder(next((path for path in archived_paths if path.exists()), self.nodes / hsm_id))

    def secret(self, name: str) -> Path:
        """Return the file of a password or key."""
        return self.secrets / name


def copy_administration(source: NodeFolder, destination: NodeFolder) -> None:
    """Copy an HSM's users and policies."""
    shutil.copyfile(source.users, destination.users)
    if source.policies.exists():
        shutil.copyfile(source.policies, destination.policies)


def keep_new_files_private() -> None:
    """Let only this user read the files that this process and its children create."""
    os.umask(0o077)
    if os.geteuid() == 0:
        # Root can write to a shared installation, and moto fails for a user who cannot read one of its __pycache__.
        sys.dont_write_bytecode = True
        os.environ["PYTHONDONTWRITEBYTECODE"] = "1"


def write_private(path: Path, data: bytes) -> None:
    """Write a file atomically, readable only by its owner; creates a missing folder."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{os.urandom(4).hex()}.new")  # unique: writers may be concurrent
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, _FILE_MODE)
    with os.fdopen(descriptor, "wb") as stream:
        stream.write(data)
        stream.flush()
        os.fsync(stream.fileno())
    temporary.replace(path)
