"""PKCS#11 tokens in memory."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from hmac import digest

from support.sample_cluster import NOW, made_keys
from support.token.token_fake import FakeObjects, FakeSpeed, FakeUses

from hsmctl.base.errors import HsmctlError
from hsmctl.token.login import Login
from hsmctl.token.rules.key import (
    Identity,
    Key,
    KeySpec,
    ObjectClass,
    Proof,
    ProofKind,
)
from hsmctl.token.rules.replica import Inventory, Replica


class FakeToken:
    """Implements Token with the keys of a FakeTokens."""

    stores_certificates = True

    def __init__(self, tokens: FakeTokens, name: str, user: str) -> None:
        self._tokens, self._name, self._user = tokens, name, user
        self.objects = FakeObjects(tokens.held[name], self._reached)
        self.uses = FakeUses(self.objects)
        self.speed = FakeSpeed()

    def set_deadline(self, deadline: float) -> None:
        """This token answers at once."""

    def inventory(self, *, skip_unreadable: bool = False) -> Inventory:
        keys = tuple(self._tokens.held[self._name])
        return Inventory(keys=keys, taken_at=self._tokens.now(), user=self._user, total=len(keys) + self._tokens.hidden)

    def prove(
        self, nonce: bytes, only: Collection[Identity] | None = None, per_second: float | None = None, *, among=None
    ) -> Inventory:
        inventory = self.inventory()
        keys = (key for key in inventory.keys if among is None or key.identity in among)
        return replace(inventory, keys=tuple(self._proved(key, nonce, only) for key in keys))

    def _proved(self, key: Key, nonce: bytes, only: Collection[Identity] | None) -> Key:
        """The key with a correct proof, or with the one that the test set."""
        if key.identity.object_class not in (ObjectClass.PRIVATE, ObjectClass.SECRET):
            return key
        if only is not None and key.identity not in only:
            return replace(key, proof=Proof(ProofKind.NONE, reason="it was not asked for"))
        self._tokens.used.append((self._name, key.identity.label))
        label = key.identity.label.decode()
        usual = Proof(ProofKind.DIGEST, digest(nonce, key.identity.label, "sha256"), "encrypt")
        odd = self._tokens.answers
        return replace(key, proof=odd.get((self._name, label), odd.get(("", label), usual)))

    def generate(self, spec: KeySpec) -> tuple[Key, ...]:
        made = made_keys(spec)
        for keys in self._reached():
            keys.extend(made)
        return made

    def _reached(self) -> list[list[Key]]:
        """The key lists of the replicas that a change reaches."""
        return list(self._tokens.held.values()) if self._tokens.replicate else [self._tokens.held[self._name]]


class FakeTokens:
    """Implements Tokens with a key list or an error for each replica."""

    def __init__(self, held: Mapping[str, Sequence[Key]]) -> None:
        self.held: dict[str, list[Key]] = {name: list(keys) for name, keys in held.items()}
        self.errors: dict[str, HsmctlError] = {}
        """Errors by replica name, raised when the replica is opened."""
        self.replicate = True
        """Whether a new key appears on all replicas."""
        self.token_for = FakeToken
        self.now = lambda: NOW
        self.logins: list[Login] = []
        self.hidden = 0
        """Number of objects on every replica that the user cannot see."""
        self.answers: dict[tuple[str, str], Proof] = {}
        """Wrong proofs by replica and key label; an empty replica name means all replicas."""
        self.used: list[tuple[str, bytes]] = []
        """The keys that were used, as replica and label."""

    def load(self, replica: Replica, deadline: float) -> None:
        if replica.name in self.errors:
            raise self.errors[replica.name]

    @contextmanager
    def open(self, replica: Replica, login: Login, deadline: float) -> Iterator[FakeToken]:
        if replica.name in self.errors:
            raise self.errors[replica.name]
        if replica.name not in self.held:
            self.held[replica.name] = list(next(iter(self.held.values()), ()))
        self.logins.append(login)
        yield self.token_for(self, replica.name, login.user)
