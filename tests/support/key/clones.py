"""A cluster and its clone in another region, between which a client host replicates users and keys."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from support.aws.memory_aws import FakePlane
from support.command_run import Ran, hsmctl
from support.host.memory_clients import MemoryCluster, MemoryConsole, MemoryConsoles, MemorySession, Stored
from support.world import CLUSTER, HSMS, World, three_hsms

from hsmctl.aws.cluster import Certificates
from hsmctl.base.errors import Partial, Unreachable
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import Role
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key

AWAY = ("127.17.1.10", "127.17.2.10", "127.17.3.10")
CLONE = "cluster-b2b3c4d5e6f"
ME = "crypto_user"


def report_of(listed: Key, reference: str) -> ReportedKey:
    """What cloudhsm-cli reports about a secret key of a `World`."""
    label = listed.identity.label.decode()
    return ReportedKey(
        reference=reference,
        label=label,
        object_class="secret-key",
        coverage="full",
        owners={ME: "full"},
        use_quorum=0,
        attributes={"class": "secret-key", "label": label, "id": f"0x{listed.identity.key_id.hex()}"},
    )


def key(number: int, label: str, owner: str = ME, shared: str = "", **more: object) -> ReportedKey:
    reference = f"0x{number:x}"
    usual = {"object_class": "secret-key", "key_type": "aes", "check_value": reference, "coverage": "full"}
    facts = usual | more
    return ReportedKey(
        reference=reference,
        label=label,
        owners={owner: "full"},
        shared={shared: "full"} if shared else {},
        attributes={"key-reference": reference, "label": label, "id": "0x", "check-value": facts["check_value"]},
        **facts,
    )


class Clones(MemoryConsoles):
    """One client host that reaches a cluster and its clone in another region."""

    arrives = True
    """Whether a key that is sent reaches the clone."""

    def __init__(self, world: World, folder: Path) -> None:
        super().__init__(world.consoles.cluster)
        self.clone, self.sent, self.lost_at = MemoryCluster(HSMS, AWAY), list[str](), ""
        self.world, self._folder, world.consoles = world, folder, self
        source = replace(three_hsms(), certificates=Certificates(cluster="certificate"))
        world.plane.held[CLUSTER] = source
        hsms = tuple(replace(hsm, address=address) for hsm, address in zip(source.hsms, AWAY, strict=True))
        self.away = FakePlane(replace(source, cluster_id=CLONE, region="eu-west-1", hsms=hsms))
        world.aws.regions = lambda: ["eu-west-1"]
        world.aws.plane_in = lambda *_: self.away
        self.cluster.each(lambda users: users.update(alice=Stored("crypto-user", "hers")))

    def copy(self, *words: str) -> Ran:
        return self.run("key", "copy", "--replicate", "--from", CLUSTER, "--to", CLONE, *words)

    def run(self, *words: str) -> Ran:
        return hsmctl(self.world, *words, folder=self._folder)

    @contextmanager
    def open(self, host: str, cluster_id: str, config: str = "") -> Iterator[MemoryConsole]:
        console = MemoryConsole(self.clone if cluster_id == CLONE else self.cluster, cluster_id, host)
        console.join = self._join
        yield console

    def _join(self, session: MemorySession, login: Login, role: Role, factor=None) -> None:
        def user(name: str, *_: str) -> None:
            assert role is Role.ADMIN
            self.sent.append(name)
            self.clone.each(lambda users: users.update({name: self.cluster.users[HSMS[0]][name]}))

        def one_key(reference: str, *_: str) -> None:
            (found,) = (each for each in self.cluster.keys if each.reference == reference)
            assert role is Role.ADMIN or login.user in found.owners
            assert {*found.owners, *found.shared} <= self.clone.users[HSMS[0]].keys()
            if any(held.reference == reference and held.owners != found.owners for held in self.clone.keys):
                raise Partial("key replicate", "Key replicate failed on 3 of 3 connections", "run it again")
            self.sent.append(found.label)
            if self.arrives:
                self.clone.keys += (found,)
            if found.label == self.lost_at:
                raise Unreachable("key replicate", "the connection closed before the result arrived")

        session.replicate_user, session.replicate_key = user, one_key
