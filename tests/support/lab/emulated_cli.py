"""The emulated cloudhsm-cli with HSMs in memory: their administration is real, the network is not."""

import base64
import io
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.agent.inventory import Refused
from hsmctl.lab.client.cloudhsm_cli import Tool
from hsmctl.lab.client.configuration_file import Installation, SdkClusterEntry, server_entries, write
from hsmctl.lab.client.connection import Disconnected, HsmRefusal
from hsmctl.lab.client.prompt import CliPrompter
from hsmctl.lab.client.software import install
from hsmctl.lab.folder import NodeFolder
from hsmctl.lab.hsm import user_requests
from hsmctl.lab.hsm.administration import Administration
from hsmctl.lab.hsm.connection import OPERATIONS
from hsmctl.lab.hsm.limits import KeyLimits
from hsmctl.lab.hsm.module_lock import RestartLock
from hsmctl.lab.hsm.offered import capacity_of
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.user import HsmUsers, UserRole
from hsmctl.lab.hsm_processes import HsmPlace

PASSWORD = "correct horse"
ADMIN = {"CLOUDHSM_ROLE": "admin", "CLOUDHSM_PIN": f"admin:{PASSWORD}"}


class FakeNode:
    """The parts of an HSM process that its administration uses."""

    def __init__(self, path: Path, address: str) -> None:
        self.folder = NodeFolder(path)
        self.folder.tokens.mkdir(parents=True)
        self.users = HsmUsers(self.folder.users)
        self.record = NodeRecord(
            place=HsmPlace(cluster_id="cluster-a", hsm_id=path.name, zone="us-east-1a", address=address), token_key="00"
        )
        self.key_limits = KeyLimits(self.folder.tokens, capacity_of("hsm2m.medium"))
        self.restart_lock = RestartLock()
        self.events: list[Mapping[str, object]] = []
        self.owned: dict[str, int] = {}
        self.send_event: Callable[[Mapping[str, object]], None] = self.events.append

    def end_sharing(self, user: str) -> None:
        """No key is shared here."""

    def count_owned(self, user: str) -> int:
        return self.owned.get(user, 0)

    def add_token(self, user: str, _: object) -> None:
        self.record = self.record.with_token(user, "pin")


class FakeLine:
    """A connection to an HSM in memory."""

    def __init__(self, lab: CliLab, host: str, *, mutual: bool) -> None:
        self.host = host
        self._lab = lab
        self._hsm = lab.hsms[host]
        self._client = self._hsm.new_client(mutual=mutual)

    def ask(self, op: str, **args: object) -> dict[str, Any]:
        if self.host in self._lab.down:
            raise Disconnected(self.host)
        self._lab.asked.append((self.host, op))
        sent = json.loads(json.dumps(args))
        try:
            if op == "sign out":
                self.close()
                return {}
            if op == "login":
                user = self._hsm.authenticate_client(
                    self._client, sent["user"], sent["password"], sent["token"]["tokens"]
                )
                self._client.user, self._client.role = user.name, user.role
                return {}
            return json.loads(json.dumps(user_requests.run_operation(OPERATIONS[op], self._hsm, self._client, sent)))  # type: ignore[no-any-return]
        except Refused as refused:
            raise HsmRefusal(refused.ckr, refused.what) from refused

    def stream(self, op: str, **args: object) -> Iterator[dict[str, Any]]:
        yield self.ask(op, **args)

    def close(self) -> None:
        self._hsm.quorum.forget(self._client.number)
        self._client.user, self._client.role = "", None


class Typist(io.StringIO):
    """Standard input with prepared lines; runs a function before some of them."""

    def __init__(self, text: str, before: Mapping[str, Callable[[], None]]) -> None:
        super().__init__(text)
        self._before = before

    def readline(self, size: int | None = -1, /) -> str:  # type: ignore[override]
        line = super().readline(-1 if size is None else size)
        if act := self._before.get(line.rstrip("\n")):
            act()
        return line


@dataclass
class Done:
    """Exit code and output of one run."""

    code: int
    out: str
    err: str

    @property
    def envelopes(self) -> list[dict[str, Any]]:
        """All JSON answers in the output, without the text between them."""
        found, at, decoder = [], 0, json.JSONDecoder()
        while (start := self.out.find("{", at)) >= 0:
            envelope, at = decoder.raw_decode(self.out, start)
            found.append(envelope)
        return found

    @property
    def data(self) -> Any:
        (envelope,) = self.envelopes
        return envelope["data"]


@dataclass
class CliLab:
    """A client host and its HSMs."""

    folder: Path
    now: float = 1_000.0
    down: set[str] = field(default_factory=set)
    asked: list[tuple[str, str]] = field(default_factory=list)
    nodes: dict[str, FakeNode] = field(default_factory=dict)
    hsms: dict[str, Administration] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.installation: Installation = install(self.folder / "client")

    def add(self, *addresses: str, activated: bool = True) -> None:
        """Add HSMs and configure the client for all of them."""
        for address in addresses:
            node = FakeNode(self.folder / f"hsm-{address}", address)
            if activated:
                node.users.activate(PASSWORD)
            self.nodes[address] = node
            self.hsms[address] = Administration(node, lambda: self.now)  # type: ignore[arg-type]
        self.configure(*self.hsms)

    def configure(self, *addresses: str, **members: object) -> None:
        cluster = {"cluster_id": "cluster-a", "servers": server_entries(addresses), **members}
        write(self.installation.configuration("cli"), {"clusters": [{"type": "hsm1", "cluster": cluster}]})

    def events(self, address: str) -> list[Mapping[str, object]]:
        """The events that an HSM has sent to its supervisor."""
        return self.nodes[address].events

    def run(
        self,
        *words: str,
        typed: str = "",
        env: Mapping[str, str] = ADMIN,
        before: Mapping[str, Callable[[], None]] | None = None,
    ) -> Done:
        """Run cloudhsm-cli; `before` has functions to run before a typed line."""
        out, err = io.StringIO(), io.StringIO()
        tool = Tool(self.installation, env, CliPrompter(Typist(typed, before or {}), out), err, self.dial)
        return Done(tool.run(list(words)), out.getvalue(), err.getvalue())

    def typed(self, *lines: str, env: Mapping[str, str] | None = None) -> list[dict[str, Any]]:
        """Run an interactive session; returns its JSON answers."""
        return self.run("interactive", typed="\n".join((*lines, "")), env=env or {}).envelopes

    def user(self, username: str) -> dict[str, Any]:
        """A user in the output of `user list`."""
        users = self.run("user", "list", env={}).data["users"]
        return next(user for user in users if user["username"] == username)

    def add_admin(self, name: str) -> rsa.RSAPrivateKey:
        """Create an admin on every HSM and register a quorum key; returns the key."""
        key = rsa.generate_private_key(65537, 2048)
        pem = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        for hsm in self.hsms.values():
            hsm.users.store(replace(hsm.users.add(name, UserRole.ADMIN, PASSWORD), quorum=True, public_key=pem))
        return key

    def dial(self, host: str, _: int, cluster: SdkClusterEntry, __: float) -> FakeLine:
        if host in self.down or host not in self.hsms:
            raise Disconnected(host)
        return FakeLine(self, host, mutual=cluster.certificate is not None)


def sign(key: rsa.RSAPrivateKey, digest: str) -> str:
    """Sign a digest like `openssl pkeyutl` with digest:sha256; both are base64."""
    return base64.b64encode(key.sign(base64.b64decode(digest), padding.PKCS1v15(), Prehashed(SHA256()))).decode()


def sign_tokens(path: Path, key: rsa.RSAPrivateKey) -> None:
    """Sign every entry of a token file in place."""
    document = json.loads(path.read_text())
    for entry in document["tokens"]:
        entry["signed"] = sign(key, entry["unsigned"])
    path.write_text(json.dumps(document))


def approve(path: Path, signers: Mapping[str, rsa.RSAPrivateKey], role: str = "admin") -> None:
    """Add approvals to a quorum token file."""
    document = json.loads(path.read_text())
    for name, key in signers.items():
        signature = {"username": name, "role": role, "signature": sign(key, document["token"])}
        document["signatures"].append(signature)
    path.write_text(json.dumps(document))


def public_pem(path: Path, key: rsa.RSAPrivateKey) -> Path:
    """Write the public key to a file."""
    path.write_bytes(key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    return path
