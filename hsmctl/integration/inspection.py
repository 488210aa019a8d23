"""Checks one integration. hsmctl itself uses no key: the server signs the handshakes, as for any other client."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property, partial

from hsmctl.base.errors import Conflict, Denied, HsmctlError
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.secret import Secret
from hsmctl.connection import Connection
from hsmctl.integration.host_steps import handshake_findings
from hsmctl.integration.io.certificates import chain_finding, read_certificates
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules import host_checks, key_checks, oracle
from hsmctl.integration.rules.deletion_warnings import MASTER_KEY_SEEN, journal_fields
from hsmctl.integration.rules.file_parts import FilePart, OwnFile
from hsmctl.integration.rules.files import foreign_files, foreign_finding, parts_of, paths_of
from hsmctl.integration.rules.finding import bad, ok, unknown, unread, warn, worst
from hsmctl.integration.rules.host import HostFile, ServiceState
from hsmctl.integration.rules.host_commands import configuration_tests
from hsmctl.integration.rules.integration import CERTIFIED, RECORD, SERVERS, Integration, Product, ServiceKey
from hsmctl.integration.server_configuration import other_sites
from hsmctl.integration.service_keys import ServiceKeys, name_of
from hsmctl.integration.surroundings import Surroundings
from hsmctl.integration.token_environment import known_values, redacted_values
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Identity, ObjectClass, text
from hsmctl.token.rules.replica import Replica

_KEY_FOLDERS = ("/etc/ssl", "/etc/pki", "/etc/hsmctl")


@dataclass(frozen=True, slots=True)
class ServiceLogin:
    """How to read the keys of an integration."""

    replicas: tuple[Replica, ...]
    login: Login | None
    """None if only the host has the password."""


@dataclass(frozen=True)
class IntegrationInspection:
    """The check of one integration on its connected host."""

    connection: Connection
    host: ServiceHost
    one: Integration
    access: ServiceLogin | HsmctlError

    def findings(self) -> Iterator[Finding]:
        """Causes first, then what follows from them."""
        one = self.one
        around = Surroundings(self.connection, self.host, self.one)
        foreign = foreign_files(one, self._parts, one, self._present)
        files = [*self._login(), *([foreign_finding(one, foreign)] if foreign else [])]
        files += host_checks.file_findings(one, self._parts, self._files)
        files += host_checks.rights_findings(one, self._parts, self._files)
        yield from files
        if one.token and one.variables:
            says = f"every user can read the values of {', '.join(one.variables)} in {one.path(RECORD)}"
            yield warn("rights", says, one.command("apply") + "; then change those that are secret")
        yield from _or_unread("access", lambda: self._access(around.needed_files()))
        yield from around.findings()
        if one.product is Product.ORACLE:
            yield self._library_copy()
        if not isinstance(self._hsm, HsmctlError):
            hsm = self._hsm
            yield from _or_unread(
                "key", lambda: (self._master_keys if one.product is Product.ORACLE else self._keys)(hsm)
            )
        yield from self._tests(safe=worst(files) is FindingLevel.OK)
        if one.unit:
            yield host_checks.service_finding(one, self.service)
        if one.product in SERVERS:
            yield from _or_unread("other sites", lambda: other_sites(self.host, one, one).findings())
            yield from handshake_findings(self.host, one)

    @cached_property
    def service(self) -> ServiceState:
        """The state of its service."""
        return self.host.service(self.one)

    @cached_property
    def _present(self) -> Mapping[str, HostFile]:
        return self.host.files.read([*paths_of(self.one), self.one.path(), self.one.lab_folder], dangling=True)

    @cached_property
    def _files(self) -> Mapping[str, HostFile]:
        return {path: file for path, file in self._present.items() if not file.dangling}

    @cached_property
    def _stored_pin(self) -> Secret:
        return Secret(self._files.get(self.one.path("pin"), HostFile()).content)

    @cached_property
    def _parts(self) -> Sequence[FilePart]:
        """The files for the PIN that the host has; `_login` says whether that is the right one."""
        values = known_values(self.connection, self.host, self.one)
        return parts_of(self.one, self._stored_pin.reveal().rstrip("\r\n"), values)

    @cached_property
    def _hsm(self) -> ServiceKeys | HsmctlError:
        """The keys, after a login. The PIN of the host is tried only for a user whose password hsmctl does not have."""
        if isinstance(self.access, HsmctlError):
            return self.access
        user, _, password = self._stored_pin.reveal().rstrip("\r\n").partition(":")
        if self.access.login is None and (user != self.one.crypto_user or not password):
            return Denied(self.one.path("pin"), f"it does not have the form {self.one.crypto_user}:PASSWORD")
        login = self.access.login or Login(user, Secret(password))
        # Only the beginning of their labels is known of Oracle's master keys, and a token cannot search for that.
        names = None if self.one.product is Product.ORACLE else tuple(map(name_of, self.one.keys))
        hsm = ServiceKeys(self.connection, self.access.replicas, login, names)
        try:
            _ = hsm.readings
        except HsmctlError as error:
            return error
        return hsm

    def _login(self) -> Iterator[Finding]:
        one = self.one
        hsm = self._hsm
        fix = self.one.command("apply")
        if isinstance(hsm, HsmctlError):
            if isinstance(hsm, Denied) and isinstance(self.access, ServiceLogin) and self.access.login is None:
                yield bad("PIN", f"no login with the PIN on the host: {hsm}", fix)
            yield unread("key", hsm)
        elif one.product is Product.ORACLE:
            return
        elif self._stored_pin == Secret(hsm.pin):
            yield ok("PIN", "the HSM accepts the PIN stored on the host")
        else:
            yield bad("PIN", f"the HSM does not accept the PIN in {one.path('pin')}; a restart can lock the user", fix)

    def _access(self, needed: Sequence[str]) -> Iterator[Finding]:
        one = self.one
        own = [part for part in self._parts if isinstance(part, OwnFile) and part.path in self._files]
        paths = [part.path for part in own if part.owner == one.user or (not part.secret and one.path() in part.path)]
        yield host_checks.access_finding(one, self.host.closed_to(one.user, [*needed, *paths], one.lab_folder))

    def _keys(self, hsm: ServiceKeys) -> Iterator[Finding]:
        one = self.one
        yield from hsm.presence([key.identity for key in one.keys])
        private = [key for key in one.keys if key.identity in hsm.listed and key.object_class == ObjectClass.PRIVATE]
        public = {key.label: hsm.public_key(key) for key in private}
        for key in private if one.product in CERTIFIED else ():
            yield key_checks.signing_finding(hsm.listed[key.identity])
            yield from _or_unread("certificate", partial(self._certificate, key, public[key.label]))
        if public:
            folders = [folder for folder in (*_KEY_FOLDERS, one.home) if folder]
            yield from key_checks.key_file_findings(public, self.host.key_files(folders), folders)

    def _certificate(self, key: ServiceKey, public_key: str) -> Iterator[Finding]:
        path = self.one.path(f"{key.kind}.crt")
        installed = read_certificates(self._files.get(path, HostFile()).content, path)
        now = self.connection.clock.now()
        yield key_checks.certificate_finding(self.one, key, installed[0], public_key, now)
        yield chain_finding(self.one, key, "".join(each.pem for each in installed), now)

    def _tests(self, *, safe: bool) -> Iterator[Finding]:
        """Whether the service would start again. The tests log in with the PIN on the host, and run scripts as root."""
        tests = list(configuration_tests(self.one))
        what = "next start"
        if tests and not safe:
            yield unknown(what, "skipped until the problems with the PIN, files or permissions are fixed")
        elif tests:
            try:
                with redacted_values(self.connection, self.host, self.one):
                    for test in tests:
                        self.host.run(test)
                yield ok(what, f"no error from {' and '.join(dict.fromkeys(test.says for test in tests))}")
            except Conflict as error:
                yield bad(what, str(error), "fix this before the service is restarted")

    def _library_copy(self) -> Finding:
        one = self.one
        copy = oracle.library_copy(self.one)
        installed = self.host.files.read([one.module]).get(one.module)
        if installed and installed.content == self._files.get(copy, HostFile()).content:
            return ok("library copy", f"{copy} is the installed library")
        return bad("library copy", f"{copy} differs from {one.module}", one.command("apply") + "; restart the database")

    def _master_keys(self, hsm: ServiceKeys) -> Iterator[Finding]:
        one = self.one
        keys = sorted(
            name
            for name in hsm.listed
            if name.object_class is ObjectClass.SECRET and name.label.startswith(oracle.MASTER_KEY)
        )
        seen = self._first_seen(keys)
        for label in sorted(seen.keys() - {text(key.label) for key in keys}):
            says = f"{label} was present on {seen[label]:%Y-%m-%d} but is no longer listed"
            yield bad("master key", says, "do not stop the database, and keep all earlier backups of the cluster")
        if not seen:
            says = f"the crypto user has no key whose label begins with {text(oracle.MASTER_KEY)}"
            yield bad("master key", says, oracle.next_statements(one.crypto_user)[0])
        yield from hsm.presence(keys)
        if keys and one.cluster_id:
            yield oracle.backup_finding(max(seen.values()), self.connection.aws.plane.backups(one.cluster_id))
        elif keys:
            yield warn("backup", f"hsmctl cannot see backups of {one.token}", "check them with the vendor's tools")

    def _first_seen(self, keys: Sequence[Identity]) -> Mapping[str, datetime]:
        """When each master key of the database was first listed, by label; new ones are noted in the journal."""
        journal = self.connection.journal
        fields = journal_fields(self.one)
        same = {"kind": MASTER_KEY_SEEN, **{name: fields[name] for name in ("integration", "cluster_id", "user")}}
        records = journal.summary().records_of(MASTER_KEY_SEEN)
        noted = (record for record in records if all(record.get(name) == same[name] for name in same))
        seen = {str(record.get("label")): datetime.fromisoformat(str(record["at"])) for record in noted}
        for label in {text(key.label) for key in keys} - seen.keys():
            journal.append(MASTER_KEY_SEEN, {**fields, "label": label})
            seen[label] = self.connection.clock.now()
        return seen


def _or_unread(what: str, findings: Callable[[], Iterable[Finding]]) -> Iterator[Finding]:
    """The findings, up to an error, which becomes the last one."""
    try:
        yield from findings()
    except HsmctlError as error:
        yield unread(what, error)
