"""Gives other programs, such as a web server, a SoftHSM token with a copy of one lab user's keys.

Only one process may use a SoftHSM folder, so other programs cannot open that of an emulated HSM. `Cloner` makes such a
key copy (a "clone") on request, and `ProgramClones` keeps the list of them. Replication updates a copy with every
change, but only in that direction: objects that a program creates in its copy stay there.
"""

import json
import os
import pwd
import re
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.lab.folder import LabFolder, NodeFolder, write_private
from hsmctl.lab.hsm import provision
from hsmctl.lab.hsm.contents import Contents
from hsmctl.lab.hsm.managed_hsm import ManagedHsm
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.replication import Replicator
from hsmctl.lab.hsm.softhsm import module_path

_PREFIX = "clone:"


@dataclass(frozen=True, slots=True, kw_only=True)
class CloneOrder:
    """A request for a key copy."""

    name: str
    out: str | None
    """The folder for the copy; None puts it into the lab's folder."""
    owner: str
    """The Unix account that gets the files; empty to leave them with the lab's user."""
    cluster_id: str
    """The cluster to copy from; empty for any."""
    pin: str = field(repr=False)
    """`user:password`, or empty for the lab's PIN. An existing copy with another PIN is recreated."""
    crypto_user: str = ""
    """For an order without a PIN: whose keys to copy; empty for those of an existing copy, or of the lab's user."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgramClone:
    """One key copy."""

    name: str
    """Its name, also the label of the token."""
    cluster_id: str
    user: str
    path: str

    @property
    def replica(self) -> str:
        """The name of the copy as a replication target, which cannot be mistaken for an HSM id."""
        return _PREFIX + self.name

    @property
    def folder(self) -> NodeFolder:
        """Its folder, with the same layout as that of an HSM."""
        return NodeFolder(Path(self.path))

    def serves(self, order: CloneOrder) -> bool:
        """Return whether this copy has the requested cluster and PIN."""
        pin = self.folder.pin
        return order.cluster_id in ("", self.cluster_id) and pin.exists() and pin.read_text() == order.pin

    def remove(self) -> None:
        """Delete the lab's files in its folder, and the folder if it is empty then."""
        folder = self.folder
        shutil.rmtree(folder.tokens, ignore_errors=True)
        for path in (folder.configuration, folder.pin):
            path.unlink(missing_ok=True)
        if folder.path.exists() and not any(folder.path.iterdir()):
            folder.path.rmdir()

    def describe(self) -> Mapping[str, object]:
        """Return the copy's name and folder, and the environment variables that a program needs."""
        folder = self.folder
        return {
            "name": self.name,
            "folder": self.path,
            "crypto_user": self.user,
            "cluster_id": self.cluster_id,
            "env": {
                "SOFTHSM2_CONF": str(folder.configuration),
                "PKCS11_MODULE": str(module_path()),
                "PKCS11_TOKEN": self.name,
                "PKCS11_PIN_FILE": str(folder.pin),
            },
        }


class ProgramClones:
    """The list of all key copies of a lab, stored in a file."""

    def __init__(self, lab: LabFolder) -> None:
        self._default = lab.clones
        self._path = lab.clones / "clones.json"
        entries = json.loads(self._path.read_text()) if self._path.exists() else []
        self._clones = {clone["name"]: ProgramClone(**clone) for clone in entries}

    def get(self, name: str) -> ProgramClone | None:
        """The copy with this name, or None if it or its folder does not exist."""
        clone = self._clones.get(name)
        return clone if clone and clone.folder.tokens.exists() else None

    def folder(self, replica: str) -> NodeFolder | None:
        """The folder of the copy with this replication name, or None if the name is that of an HSM."""
        clone = self._clones.get(replica.removeprefix(_PREFIX)) if replica.startswith(_PREFIX) else None
        return clone.folder if clone else None

    def names_in(self, cluster_id: str) -> list[str]:
        """The replication names of all copies of a cluster, except those whose folder was deleted."""
        clones = list(self._clones.values())
        return [clone.replica for clone in clones if clone.cluster_id == cluster_id and clone.folder.tokens.exists()]

    def create_folder(self, name: str, out: str | None) -> NodeFolder:
        """Create an empty folder for a new copy."""
        if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,31}", name):
            why = "1 to 32 letters, digits, dots, dashes and underscores are allowed"
            raise UsageError(f"clone name {name!r} is not allowed", why, "choose another name")
        path = Path(out) if out else self._default / name
        if path.exists() and any(path.iterdir()):
            raise Conflict(f"{path} is not empty", "the keys need an empty folder", "choose another one with --out")
        for parent in [ancestor for ancestor in reversed(path.parents) if out and not ancestor.exists()]:
            parent.mkdir()
            parent.chmod(0o755)  # the program's user must pass through
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        return NodeFolder(path)

    def add(self, clone: ProgramClone) -> None:
        """Add a copy to the list."""
        self._clones[clone.name] = clone
        write_private(
            self._path, json.dumps([asdict(listed_clone) for listed_clone in self._clones.values()], indent=1).encode()
        )

    def remove_all(self) -> None:
        """Delete all copies."""
        for clone in self._clones.values():
            clone.remove()


@dataclass(frozen=True, slots=True, kw_only=True)
class Cloner:
    """Creates key copies for other programs."""

    contents: Contents
    replicator: Replicator
    clones: ProgramClones
    hsms: Callable[[], Sequence[ManagedHsm]]
    """All HSMs of the lab."""

    def clone_for(self, order: CloneOrder, lab_pin: str) -> ProgramClone:
        """Return the key copy with the requested name, creating it if necessary.

        This runs in the replication queue, so the copy has every key that was reported before.

        Raises UsageError if the name or owner is not valid, Denied if the owner is another user and the lab does not
        run as root, and Conflict if no HSM has the crypto user or the folder is not empty.
        """
        owner = _account(order) if order.owner else None
        return self.replicator.run_in_order(partial(self._provide, order, order.pin or lab_pin, owner)).result()

    def _provide(self, order: CloneOrder, pin: str, owner: pwd.struct_passwd | None) -> ProgramClone:
        """Reuse, recreate or create the copy, and give its files to the owner.

        An order without a PIN reuses any copy of that name. An order with a PIN must name the folder of the existing
        copy, which is recreated if its cluster or PIN differs.

        Args:
            pin: The PIN for a new copy, `user:password`; it also selects the user whose keys are copied.
        """
        clone = self.clones.get(order.name)
        if clone and order.pin and clone.path != order.out:
            raise Conflict(f"the lab has a copy {order.name}", f"it is in {clone.path}", "choose another name")
        if clone and order.crypto_user not in ("", clone.user):
            raise Conflict(
                f"the lab has a copy {order.name}", f"it has the keys of {clone.user}", "choose another name"
            )
        if clone and order.pin and not clone.serves(order):
            clone.remove()
        clone = self.clones.get(order.name) or self._make(order, pin)
        if owner:
            for path in (clone.folder.path, *clone.folder.path.rglob("*")):
                os.chown(path, owner.pw_uid, owner.pw_gid, follow_symlinks=False)
        return clone

    def _make(self, order: CloneOrder, pin: str) -> ProgramClone:
        name = order.name
        user = pin.partition(":")[0].lower()
        origin = self._find_hsm_with_user(user, order.cluster_id)
        folder = self.clones.create_folder(name, order.out)
        snapshot = NodeFolder(folder.path / "snapshot")
        self.contents.copy(origin.place.hsm_id, snapshot)
        token_key = NodeRecord.read(origin.folder).token_key
        provision.build_program_clone(folder, name, token_key, snapshot.tokens / user, pin)
        shutil.rmtree(snapshot.path)
        clone = ProgramClone(name=name, cluster_id=origin.place.cluster_id, user=user, path=str(folder.path))
        self.clones.add(clone)
        self.replicator.copy_pending(origin.place.hsm_id, clone.replica)
        return clone

    def _find_hsm_with_user(self, user: str, cluster_id: str) -> ManagedHsm:
        """Return the first HSM that has a token for the user; an empty `cluster_id` allows any cluster."""
        for hsm in (candidate for candidate in self.hsms() if cluster_id in ("", candidate.place.cluster_id)):
            if hsm.folder.tokens.exists() and user in NodeRecord.read(hsm.folder).tokens:
                return hsm
        raise Conflict("no keys to copy", f"no HSM has a user {user}", "hsmctl --lab user list")


def _account(order: CloneOrder) -> pwd.struct_passwd:
    """Look up the Unix account that is to own the copy, and check that the lab can give it the files."""
    try:
        account = pwd.getpwnam(order.owner)
    except KeyError:
        raise UsageError(f"no user {order.owner}", "this machine has no such account", "getent passwd") from None
    if os.geteuid() not in (0, account.pw_uid):
        raise Denied(f"cannot give files to {order.owner}", "only root can", "run the lab as root")
    if not order.out:
        raise UsageError("--owner", "other users cannot enter the lab's folder", "add --out FOLDER")
    return account
