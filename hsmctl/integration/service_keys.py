"""Reads and creates the keys of an integration on the HSM, logged in as the service's crypto user."""

import ssl
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import cached_property
from hashlib import sha256
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import is_id
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, UsageError, after_change
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.findings import Finding
from hsmctl.base.secret import Prompt, PromptKind, Source
from hsmctl.base.time_limit import seconds_left
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Connection
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import Role
from hsmctl.integration.rules.finding import unread, warn
from hsmctl.integration.rules.integration import Integration, ServiceKey
from hsmctl.integration.rules.key_checks import coverage_finding, listed_keys, presence_finding
from hsmctl.integration.rules.steps import IntegrationChange
from hsmctl.integration.token_environment import configured_values
from hsmctl.key.creating.generate import NewKeys
from hsmctl.key.creating.labels import LabelChecks
from hsmctl.key.finding.key_references import KeyReferences
from hsmctl.key.finding.namesake_steps import NamesakeStep
from hsmctl.key.io.chains import readable_certificates
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.namesakes import namesakes_above
from hsmctl.key.rules.labels import future_keys
from hsmctl.key.using.certificates import KeyCertificates
from hsmctl.sync.replicas.replica_check import ReplicaChecks
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.login import Login
from hsmctl.token.replicas import missing_setting, no_token_error
from hsmctl.token.rules.key import CLASS_NUMBERS, Identity, Key, KeyKind, KeySpec, ObjectClass, text
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_purpose import Purpose, attributes_for
from hsmctl.token.rules.key_record import deletion_record
from hsmctl.token.rules.mechanism import TokenFacts
from hsmctl.token.rules.pkcs11_uri import Uri
from hsmctl.token.rules.replica import Reading, Replica

if TYPE_CHECKING:
    from cryptography import x509

    from hsmctl.host.io.cli_session import CliSession


def find_replicas(connection: Connection, cluster: str, token: str) -> tuple[Replica, ...]:
    """Return the replicas that hold a service's keys: all HSMs of a lab cluster, or else a single token.

    A real cluster needs no token entry: without one, it gets a token that is named by the cluster's id.

    Raises Conflict if nothing matches, and UsageError if the choice is ambiguous.

    Args:
        cluster: The id or name of a cluster; empty if none was given.
        token: The name of a token in the context, or a cluster id; empty if none was given.
    """
    if connection.context.conveniences.hsms_are_tokens and not token:
        if hsms := connection.replicas.of_cluster(connection.account.cluster_or_only(cluster or None)):
            return hsms
        raise Conflict("no HSM available", "the cluster has no HSM", Command("hsm add", cluster=SAME_CLUSTER))
    context = connection.context
    if is_id(token) and not cluster and all(entry.name != token for entry in context.tokens):
        cluster = token
    if not (cluster or token or context.tokens):
        if not context.cluster and (missing := missing_setting(context)):
            raise no_token_error(context, None, missing)
        cluster = connection.account.cluster_or_only(None).cluster_id
    cluster_id = connection.account.cluster_or_only(cluster).cluster_id if cluster else ""
    has_entry = any(entry.cluster == cluster_id for entry in context.tokens)
    if cluster_id and not (has_entry or context.conveniences.hsms_are_tokens):
        return (connection.replicas.planned(cluster_id, cluster_id),)
    token_replicas = connection.replicas.tokens()
    candidates = [replica for replica in token_replicas if cluster_id in ("", replica.cluster_id)]
    # The contexts of two operators can have different names for the token of one cluster.
    candidates = [replica for replica in candidates if token in ("", replica.name)] or (candidates if cluster else [])
    names = ", ".join(replica.name for replica in token_replicas)
    if not candidates:
        raise Conflict(
            f"no cluster or token {token or f'for {cluster}'}",
            f"the context has {names}",
            Command("token list", cluster=SAME_CLUSTER),
        )
    if len({replica.cluster_id or replica.name for replica in candidates}) > 1:
        raise UsageError("cannot choose a cluster or token", f"the context has several: {names}", "--on NAME")
    return (candidates[0],)


def open_keys(connection: Connection, integration: Integration, password_file: str) -> ServiceKeys:
    """Return access to the integration's keys as its crypto user."""
    replicas = find_replicas(connection, integration.cluster_id, integration.token)
    login = login_of(connection, replicas[0], integration.crypto_user, password_file)
    return ServiceKeys(connection, replicas, login, tuple(map(name_of, integration.keys)))


def open_planned_keys(connection: Connection, change: IntegrationChange) -> ServiceKeys:
    """Log in for a step of a plan, and return access to the integration's keys.

    A resumed operation reads the context and the password again, so Denied is raised if the token is no longer the one
    that was planned for.
    """
    integration = change.integration
    service_keys = open_keys(connection, integration, change.password_file)
    token_facts = service_keys.describe_token()
    # Only plans of earlier versions hold the values. For newer ones, the operation records what the token was.
    variables_differ = integration.variables and integration.variables != configured_values(connection, integration)
    if not integration.cluster_id and (token_facts.label != integration.token_label or variables_differ):
        what = f"{integration.token} is not the cluster or token for which the operation was planned"
        raise Denied(what, "its label or environment differs", "resume it with the context that started it")
    return service_keys


def login_of(connection: Connection, replica: Replica, user: str, password_file: str) -> Login:
    """Return the login of a crypto user; raise UsageError if it would certainly be refused.

    The password comes from `password_file`, or else from the context or a prompt.
    """
    context_user = connection.logins.find(replica).user
    prompt = Prompt(PromptKind.PASSWORD, user)
    if user == context_user and not password_file:
        return connection.logins.get(replica)
    if user and not context_user:
        raise UsageError(f"crypto user {user}", f"{replica.name} has one user, without a name", "omit the user")
    source = Source.of_option(password_file)
    if password_file:
        password = connection.logins.secret(source, prompt, replica.cluster_id)
    else:
        password = connection.logins.secret_for_change(prompt, replica.cluster_id)
    if user and password.reveal().startswith(f"{user}:"):
        raise UsageError(prompt, f"it begins with {user}:, which hsmctl adds automatically", "write only the password")
    return Login(user, password)


def name_of(key: ServiceKey) -> KeyName:
    """Return the search name, by label and id, that finds the key on its token."""
    identity = key.identity
    return KeyName(text=key.label, uri=Uri(label=identity.label, key_id=identity.key_id))


@dataclass(frozen=True)
class ServiceKeys:
    """Access to the keys of one crypto user in one cluster or token."""

    connection: Connection
    replicas: tuple[Replica, ...]
    login: Login
    names: tuple[KeyName, ...] | None
    """The keys to search for; None lists all keys. The search also finds their related objects: those with the same
    label or id, and the other half of each pair."""

    @property
    def pin(self) -> str:
        """The PKCS#11 PIN: `user:password`, or only the password if the token has no named users."""
        return f"{self.login.user}{':' if self.login.user else ''}{self.login.password.reveal()}"

    @property
    def certificates(self) -> KeyCertificates:
        """The service that creates signing requests and certificates as this user."""
        return self._user_connection.use(KeyCertificates)

    @cached_property
    def readings(self) -> Sequence[Reading]:
        """The result of the key search on each replica, read once. Raises the first error if all replicas failed."""
        readings = list(
            self._user_connection.use(ReplicaChecks).search(self.replicas, self._search_keys, seconds=seconds_left())
        )
        if isinstance(first_outcome := readings[0].outcome, Failed) and not any(
            isinstance(reading.outcome, Ok) for reading in readings
        ):
            raise first_outcome.error
        return readings

    def _search_keys(self, search: KeySearch) -> Sequence[Key]:
        if self.names is None:
            search.list_all()
        else:
            search.find_related(search.find_named(self.names))
        return search.keys

    def ca_access(self, ca_token: str) -> tuple[Connection, tuple[Replica, ...]]:
        """Return the connection and replicas on which the context's crypto user finds a CA's key.

        If that is the service's user too, the password that has just been accepted is used.
        """
        if ca_token:
            return self.connection, find_replicas(self.connection, "", ca_token)
        if self.connection.logins.find(self.replicas[0]).user == self.login.user:
            return self._user_connection, self.replicas
        return self.connection, self.replicas

    def with_names(self, names: Iterable[str]) -> ServiceKeys:
        """Return a copy that also searches for these keys, which are named as on the command line."""
        return replace(self, names=(*(self.names or ()), *map(self.key_name, names)))

    @cached_property
    def listed(self) -> dict[Identity, Key]:
        """The keys that the search found on at least one replica."""
        return listed_keys(self.readings)

    def find_other_key(self, own: Sequence[Identity]) -> Key | None:
        """Return one of the user's private or secret keys beyond these, if it has any. The rest is not read."""

        def read(_: Replica, token: Token) -> Key | None:
            templates = ({"class": CLASS_NUMBERS[each]} for each in (ObjectClass.PRIVATE, ObjectClass.SECRET))
            found = (key for template in templates for key in token.objects.find(template, len(own) + 1))
            return next((key for key in found if key.identity not in own), None)

        return self._user_connection.token_opener.read(self.replicas, seconds_left(), read)

    def key_name(self, text: str) -> KeyName:
        """Parse a key name from the command line, which may also be a key reference of cloudhsm-cli."""
        references = self._user_connection.use(KeyReferences)
        name = references.resolve(self.replicas, KeyName.parse(text), seconds_left())
        return replace(name, belong_to_others=lambda keys: references.belong_to_others(self.replicas[0], keys))

    def describe_token(self) -> TokenFacts:
        """Log in, and return the token's information, such as its label and slot."""
        return self._user_connection.token_opener.read(
            self.replicas, seconds_left(), lambda _, token: token.objects.describe()
        )

    def public_key(self, key: ServiceKey) -> str:
        """Read the public key from the HSM, and return it as PEM."""
        return self.certificates.find_key_pair(self.replicas, name_of(key), seconds=seconds_left())[1].decode()

    def check_label(self, key: ServiceKey) -> None:
        """Raise Conflict if a new key's label belongs to a key of this user that is missing on some HSM."""
        self._user_connection.use(LabelChecks).check(self.replicas[0], future_keys([key.identity]), ())

    def generate(self, key: ServiceKey) -> None:
        """Create a key pair that can only sign and cannot be exported."""
        kind = KeyKind(key.kind)
        identity = key.identity
        attributes = attributes_for(kind, Purpose.TLS, {})
        attributes["private"]["sensitive"] = True
        # What follows the type: `2048` in RSA-2048, `P-256` in EC P-256.
        size = key.algorithm[len(kind) + 1 :]
        spec = KeySpec(kind=kind, size=size, label=identity.label, key_id=identity.key_id, attributes=attributes)
        self._user_connection.use(NewKeys).generate(self.replicas, spec, seconds=seconds_left())

    def other_certificates(self, key: ServiceKey) -> str:
        """Return the certificates that `store_certificates` would replace by the key's own, as PEM."""
        own_value = KeyFormats().certificates(key.certificate.encode())[0].template["value"]
        with self._user_connection.token_opener.open_first(self.replicas, seconds_left()) as (_, token):
            stored = token.objects.find(_certificate_identity(key.identity.label, key.identity.key_id))
            values = [token.objects.values(handle).get("value") for handle in stored]
        return "".join(ssl.DER_cert_to_PEM_cert(value) for value in values if value and value != own_value)

    def check_namesakes(self, certificate: x509.Certificate, delete: Command) -> list[Finding]:
        """Report the stored CAs that Java can confuse in a certificate's chain; `delete` lacks only its arguments."""

        def read(_: Replica, token: Token) -> list[Finding]:
            search = KeySearch.for_token(token)
            stored = search.find_certificates()
            findings = []
            for namesakes in namesakes_above(certificate, readable_certificates(key.der for key in stored)):
                step = NamesakeStep(namesakes, stored, search.has_key_for, self.connection.clock.now())
                findings.append(warn("stored issuers", namesakes.says, step.text(delete)))
            return findings

        return self._user_connection.token_opener.read(self.replicas, seconds_left(), read)

    def stored_certificates(self) -> list[x509.Certificate]:
        """Return the readable certificates of the token."""

        def read(_: Replica, token: Token) -> list[x509.Certificate]:
            search = KeySearch.for_token(token)
            search.try_certificates()
            return readable_certificates(key.der for key in search.keys if key.is_certificate)

        return self._user_connection.token_opener.read(self.replicas, seconds_left(), read)

    def store_certificates(self, key: ServiceKey) -> None:
        """Store the key's certificate and its issuers on the token.

        SunPKCS11 needs exactly one certificate with the key's id, and looks for the issuers on the token too.
        """
        leaf, *issuers = KeyFormats().certificates(key.certificate.encode())
        with self._user_connection.token_opener.open_first(self.replicas, seconds_left()) as (replica, token):
            for issuer in issuers:
                digest = sha256(bytes(issuer.template["value"])).digest()[:8]
                self._replace_certificate(replica, token, issuer, f"issuer-{digest.hex()}".encode(), digest)
            self._replace_certificate(replica, token, leaf, key.identity.label, key.identity.key_id)
            self._user_connection.use(CertificateNotes).note_stored(replica, token)

    def _replace_certificate(
        self, replica: Replica, token: Token, certificate: Imported, label: bytes, key_id: bytes
    ) -> None:
        """Make this the only certificate with its label and id. Deletions are journaled, or they would look lost."""
        identity_attributes = _certificate_identity(label, key_id)
        stored = token.objects.find(identity_attributes)
        values = [token.objects.values(handle).get("value") for handle in stored]
        if values == [certificate.template["value"]]:
            return
        replaced = KeySearch.for_token(token).find_identities([Identity(ObjectClass.CERTIFICATE, key_id, label)])
        for handle in stored:
            token.objects.destroy(handle)
        with after_change("the previous certificate was deleted") if stored else nullcontext():
            for old in replaced:
                self.connection.journal.append("key-deleted", deletion_record(old, replica))
            token.objects.create({**certificate.template, **identity_attributes, "token": True, "private": False})

    def check_presence(self, identities: Sequence[Identity]) -> Iterator[Finding]:
        """Check that the keys are on every HSM.

        PKCS#11 shows a real cluster as one token, so cloudhsm-cli is also asked for each key's cluster coverage.
        """
        yield from (presence_finding(identity, self.readings) for identity in identities)
        first = self.replicas[0]
        if identities and first.cluster_id and not first.is_single_hsm:
            try:
                yield from self._check_coverage(identities)
            except HsmctlError as error:
                yield unread("coverage", error)

    def references(self, keys: Sequence[ServiceKey]) -> dict[str, str]:
        """Return the reference PEM file of each key, by key type, such as `rsa`.

        Such a file looks like a private key, but only points to the key on the HSM. Raises Conflict unless cloudhsm-cli
        lists each key exactly once.
        """
        with self._open_cli_session() as (session, _):
            return {
                key.kind: session.reference_pem(_single_reference(key, _reported_keys(session, key.identity)))
                for key in keys
            }

    def _check_coverage(self, identities: Sequence[Identity]) -> list[Finding]:
        members = self.connection.account.cluster(self.replicas[0].cluster_id).member_count
        with self._open_cli_session() as (session, connected):
            return [coverage_finding(key, _reported_keys(session, key), connected, members) for key in identities]

    @contextmanager
    def _open_cli_session(self) -> Iterator[tuple[CliSession, int]]:
        """Log in to cloudhsm-cli, and yield the session and the number of HSMs that it is connected to."""
        with self.connection.console.open(self.replicas[0].cluster_id) as console:
            connected = len(console.hsms())
            with console.login(self.login, Role.CRYPTO_USER) as session:
                yield session, connected

    @property
    def _user_connection(self) -> Connection:
        return self.connection.as_user(self.login)


def _reported_keys(session: CliSession, identity: Identity) -> Sequence[ReportedKey]:
    """Return the keys that cloudhsm-cli lists with this label, class and id."""
    by_id = {"id": f"0x{identity.key_id.hex()}"} if identity.key_id else {}
    return session.keys({"label": text(identity.label), "class": identity.object_class, **by_id})[0]


def _single_reference(key: ServiceKey, reported: Sequence[ReportedKey]) -> str:
    """Return the key reference of the only reported key; raise Conflict if there is none or more than one."""
    if len(reported) != 1:
        why = f"cloudhsm-cli lists {len(reported)} private keys with its label and id"
        raise Conflict(f"cannot refer to the key {key.label}", why, Command("key list", cluster=SAME_CLUSTER))
    return reported[0].reference


def _certificate_identity(label: bytes, key_id: bytes) -> dict[str, bytes | int]:
    return {"class": CLASS_NUMBERS[ObjectClass.CERTIFICATE], "label": label, "id": key_id}
