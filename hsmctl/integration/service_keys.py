"""The keys of an integration on their HSM, as the crypto user of the service sees them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cached_property
from hashlib import sha256
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import is_id
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, UsageError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.findings import Finding
from hsmctl.base.secret import Prompt, PromptKind, Source, SourceKind
from hsmctl.base.time_limit import seconds_left
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Connection
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import Role
from hsmctl.integration.rules.finding import unread
from hsmctl.integration.rules.integration import Integration, ServiceKey
from hsmctl.integration.rules.key_checks import coverage_finding, listed_keys, presence_finding
from hsmctl.integration.rules.steps import IntegrationChange
from hsmctl.integration.token_environment import configured_values
from hsmctl.key.certificates import KeyCertificates
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.key_references import KeyReferences
from hsmctl.key.keys import Keys
from hsmctl.key.labels import KeyLabels
from hsmctl.sync.replica_check import ReplicaChecks
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.login import Login
from hsmctl.token.replicas import missing_setting, no_token_error
from hsmctl.token.rules.key import CLASS_NUMBERS, Identity, Key, KeyKind, KeySpec, ObjectClass, text
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_purpose import Purpose, attributes_for
from hsmctl.token.rules.mechanism import TokenFacts
from hsmctl.token.rules.pkcs11_uri import Uri
from hsmctl.token.rules.replica import Reading, Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession


def find_replicas(connection: Connection, cluster: str, token: str) -> tuple[Replica, ...]:
    """Return the HSMs of a lab's cluster, one token of the context, or the implied token of a cluster."""
    if connection.context.conveniences.hsms_are_tokens and not token:
        if hsms := connection.replicas(connection.account.only(cluster or None)):
            return hsms
        raise Conflict("no HSM available", "the cluster has no HSM", Command("hsm add", cluster=SAME_CLUSTER))
    context = connection.context
    if is_id(token) and not cluster and all(entry.name != token for entry in context.tokens):
        cluster = token
    if not (cluster or token or context.tokens):
        if not context.cluster and (missing := missing_setting(context)):
            raise no_token_error(context, None, missing)
        cluster = connection.account.only(None).cluster_id
    cluster_id = connection.account.only(cluster).cluster_id if cluster else ""
    has_entry = any(entry.cluster == cluster_id for entry in context.tokens)
    if cluster_id and not (has_entry or context.conveniences.hsms_are_tokens):
        return (connection.replica(cluster_id, cluster_id),)
    known = connection.token_replicas()
    found = [each for each in known if cluster_id in ("", each.cluster_id)]
    # The contexts of two operators can have different names for the token of one cluster.
    found = [each for each in found if token in ("", each.name)] or (found if cluster else [])
    names = ", ".join(each.name for each in known)
    if not found:
        raise Conflict(
            f"no cluster or token {token or f'for {cluster}'}",
            f"the context has {names}",
            Command("token list", cluster=SAME_CLUSTER),
        )
    if len({each.cluster_id or each.name for each in found}) > 1:
        raise UsageError("cannot choose a cluster or token", f"the context has several: {names}", "--on NAME")
    return (found[0],)


def open_keys(connection: Connection, integration: Integration, password_file: str) -> ServiceKeys:
    """Open an integration's keys. The password of another user than the context's is in the file, or typed."""
    replicas = find_replicas(connection, integration.cluster_id, integration.token)
    login = login_of(connection, replicas[0], integration.crypto_user, password_file)
    return ServiceKeys(connection, replicas, login, tuple(map(name_of, integration.keys)))


def planned_keys(connection: Connection, change: IntegrationChange) -> ServiceKeys:
    """Return the keys of a step, after a login: a resumed operation reads the context and the password anew."""
    one = change.integration
    hsm = open_keys(connection, one, change.password_file)
    facts = hsm.describe_token()
    # Only plans of earlier versions have values; for later ones the operation knows what the token's name meant.
    other = one.variables and one.variables != configured_values(connection, one)
    if not one.cluster_id and (facts.label != one.token_label or other):
        what = f"{one.token} is not the cluster or token for which the operation was planned"
        raise Denied(what, "its label or environment differs", "resume it with the context that started it")
    return hsm


def login_of(connection: Connection, replica: Replica, user: str, password_file: str) -> Login:
    """Return the login of a crypto user; raises UsageError if it would certainly be refused."""
    own = connection.login_entry(replica).user
    prompt = Prompt(PromptKind.PASSWORD, user)
    if user == own:
        return connection.login(replica)
    if not own:
        raise UsageError(f"crypto user {user}", f"{replica.name} has one user, without a name", "omit the user")
    source = Source(SourceKind.FILE, (password_file,))
    if password_file:
        password = connection.secret(source, prompt, replica.cluster_id)
    else:
        password = connection.asked(prompt, replica.cluster_id)
    if password.reveal().startswith(f"{user}:"):
        raise UsageError(prompt, f"it begins with {user}:, which hsmctl adds automatically", "write only the password")
    return Login(user, password)


def name_of(key: ServiceKey) -> KeyName:
    """Return the name that finds a key on its token."""
    identity = key.identity
    return KeyName(text=key.label, uri=Uri(label=identity.label, key_id=identity.key_id))


@dataclass(frozen=True)
class ServiceKeys:
    """The keys of one crypto user in one cluster or token."""

    connection: Connection
    replicas: tuple[Replica, ...]
    login: Login
    names: tuple[KeyName, ...] | None
    """The keys that `readings` searches for, with what belongs to them; None lists all."""

    @property
    def pin(self) -> str:
        """Return the PIN of PKCS#11."""
        return f"{self.login.user}{':' if self.login.user else ''}{self.login.password.reveal()}"

    @property
    def certificates(self) -> KeyCertificates:
        """Return the service that makes requests and certificates as this user."""
        return self._as_user.use(KeyCertificates)

    @cached_property
    def readings(self) -> Sequence[Reading]:
        """Return what each replica has of the keys, read once; raises the first error if none could be read."""
        readings = list(self._as_user.use(ReplicaChecks).search(self.replicas, self._find, seconds=seconds_left()))
        if isinstance(first := readings[0].outcome, Failed) and not any(isinstance(r.outcome, Ok) for r in readings):
            raise first.error
        return readings

    def _find(self, search: KeySearch) -> Sequence[Key]:
        if self.names is None:
            search.list_all()
        else:
            search.find_related(search.find_named(self.names))
        return search.keys

    def with_names(self, names: Iterable[str]) -> ServiceKeys:
        """Return the keys with those of further names, as they are typed."""
        return replace(self, names=(*(self.names or ()), *map(self.key_name, names)))

    @cached_property
    def listed(self) -> dict[Identity, Key]:
        """Return the keys that any replica lists."""
        return listed_keys(self.readings)

    def key_name(self, text: str) -> KeyName:
        """Parse the name of a key, which may be a key-reference."""
        return self._as_user.use(KeyReferences).resolve(self.replicas, KeyName.parse(text), seconds_left())

    def describe_token(self) -> TokenFacts:
        """Return what the token says about itself, after a login."""
        return self._as_user.token_opener.look(self.replicas, seconds_left(), lambda _, token: token.objects.describe())

    def public_key(self, key: ServiceKey) -> str:
        """Return the public key as the HSM gives it, PEM."""
        return self.certificates.public(self.replicas, name_of(key), seconds=seconds_left())[1].decode()

    def check_label(self, key: ServiceKey) -> None:
        """Refuse the label of a new key if a missing key of the service's user has it."""
        self._as_user.use(KeyLabels).check(self.replicas[0], [key.identity])

    def generate(self, key: ServiceKey) -> None:
        """Create a key pair that can only sign and cannot be exported."""
        kind = KeyKind(key.kind)
        identity = key.identity
        attributes = attributes_for(kind, Purpose.TLS, {})
        attributes["private"]["sensitive"] = True
        size = key.algorithm[len(kind) + 1 :]
        spec = KeySpec(kind=kind, size=size, label=identity.label, key_id=identity.key_id, attributes=attributes)
        self._as_user.use(Keys).generate(self.replicas, spec, seconds=seconds_left())

    def store_certificates(self, key: ServiceKey) -> None:
        """Store a key's chain: SunPKCS11 needs exactly one certificate with its id, and the issuers on the token."""
        own, *issuers = KeyFormats().certificates(key.certificate.encode())
        with self._as_user.token_opener.opened(self.replicas, seconds_left()) as (replica, token):
            for issuer in issuers:
                digest = sha256(bytes(issuer.template["value"])).digest()[:8]
                _replace_certificate(token, issuer, f"issuer-{digest.hex()}".encode(), digest)
            _replace_certificate(token, own, key.identity.label, key.identity.key_id)
            self._as_user.use(CertificateNotes).note_stored(replica, token)

    def presence(self, identities: Sequence[Identity]) -> Iterator[Finding]:
        """Check that the keys are on every HSM. Of a cluster that is one token, only cloudhsm-cli knows that."""
        yield from (presence_finding(identity, self.readings) for identity in identities)
        first = self.replicas[0]
        if identities and first.cluster_id and not first.is_single_hsm:
            try:
                yield from self._coverage(identities)
            except HsmctlError as error:
                yield unread("coverage", error)

    def references(self, keys: Sequence[ServiceKey]) -> dict[str, str]:
        """Return the reference PEM file of each key, by its kind; raises Conflict unless each is listed once."""
        with self._session() as (session, _):
            return {key.kind: session.reference_pem(_only(key, _reported_keys(session, key.identity))) for key in keys}

    def _coverage(self, identities: Sequence[Identity]) -> list[Finding]:
        members = self.connection.account.cluster(self.replicas[0].cluster_id).member_count
        with self._session() as (session, connected):
            return [coverage_finding(key, _reported_keys(session, key), connected, members) for key in identities]

    @contextmanager
    def _session(self) -> Iterator[tuple[CliSession, int]]:
        """Open a session of cloudhsm-cli, and the number of HSMs that it is connected to."""
        with self.connection.console.open(self.replicas[0].cluster_id) as console:
            connected = len(console.hsms())
            with console.login(self.login, Role.CRYPTO_USER) as session:
                yield session, connected

    @property
    def _as_user(self) -> Connection:
        return self.connection.as_user(self.login)


def _reported_keys(session: CliSession, identity: Identity) -> Sequence[ReportedKey]:
    by_id = {"id": f"0x{identity.key_id.hex()}"} if identity.key_id else {}
    return session.keys({"label": text(identity.label), "class": identity.object_class, **by_id})[0]


def _only(key: ServiceKey, reported: Sequence[ReportedKey]) -> str:
    if len(reported) != 1:
        why = f"cloudhsm-cli lists {len(reported)} private keys with its label and id"
        raise Conflict(f"cannot refer to the key {key.label}", why, Command("key list", cluster=SAME_CLUSTER))
    return reported[0].reference


def _replace_certificate(token: Token, certificate: Imported, label: bytes, key_id: bytes) -> None:
    names: dict[str, bytes | int] = {"class": CLASS_NUMBERS[ObjectClass.CERTIFICATE], "label": label, "id": key_id}
    stored = token.objects.find(names)
    if [token.objects.values(each).get("value") for each in stored] != [certificate.template["value"]]:
        for each in stored:
            token.objects.destroy(each)
        token.objects.create({**certificate.template, **names, "token": True, "private": False})
