"""Checks one integration on its client host.

`checks.py` connects to the host and collects `IntegrationInspection.findings`. The checks cover the PIN, the files that
hsmctl wrote, the cluster, the keys and certificates, and the running service. hsmctl never uses a key itself: the
server signs the test handshakes, as it does for any other client.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property, partial

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.connection import Connection
from hsmctl.integration.host_steps import handshake_findings
from hsmctl.integration.io.certificates import certificates_in, chain_finding, purpose_findings, read_certificates
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules import host_checks, key_checks, oracle
from hsmctl.integration.rules.deletion_warnings import MASTER_KEY_SEEN, journal_fields
from hsmctl.integration.rules.file_parts import FilePart, OwnFile
from hsmctl.integration.rules.files import foreign_files, foreign_finding, parts_of, paths_of
from hsmctl.integration.rules.finding import bad, ok, unknown, unread, warn, worst
from hsmctl.integration.rules.host import HostFile, ServiceState
from hsmctl.integration.rules.host_commands import configuration_tests
from hsmctl.integration.rules.integration import (
    CERTIFIED,
    RECORD,
    SERVERS,
    HsmLibrary,
    Integration,
    Product,
    ServiceKey,
)
from hsmctl.integration.rules.local_edits import LocalEdits
from hsmctl.integration.server_configuration import other_sites
from hsmctl.integration.service_keys import ServiceKeys, name_of
from hsmctl.integration.surroundings import EnvironmentChecks
from hsmctl.integration.token_environment import known_values, redact_token_values
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Identity, ObjectClass, text
from hsmctl.token.rules.replica import Replica

_KEY_FOLDERS = ("/etc/ssl", "/etc/pki", "/etc/hsmctl")
"""The folders on the host that are searched for unencrypted copies of the private keys."""


@dataclass(frozen=True, slots=True)
class ServiceLogin:
    """The HSMs or the token that hold an integration's keys, and the login for them."""

    replicas: tuple[Replica, ...]
    login: Login | None
    """None if hsmctl does not have the password, and must use the PIN that is stored on the host."""


@dataclass(frozen=True)
class IntegrationInspection:
    """Checks one integration on a host that is already connected."""

    connection: Connection
    host: ServiceHost
    one: Integration
    """The integration to check, as its record on the host describes it."""
    access: ServiceLogin | HsmctlError
    """Where and how to log in, or the error that prevented finding that out."""

    def findings(self) -> Iterator[Finding]:
        """Run all checks and yield their findings, ordered so that causes come before their effects."""
        integration = self.one
        surroundings = EnvironmentChecks(self.connection, self.host, self.one)
        # A foreign file is at one of the integration's paths, but hsmctl did not write it.
        foreign_paths = foreign_files(integration, self._expected_parts, integration, self._files_and_broken_links)
        file_findings = [*self._check_pin(), *([foreign_finding(integration, foreign_paths)] if foreign_paths else [])]
        edits = LocalEdits(integration, integration, integration, self._files)
        file_findings += _run_check("configuration", edits.override_findings)
        file_findings += host_checks.file_findings(integration, self._expected_parts, self._files)
        file_findings += host_checks.rights_findings(integration, self._expected_parts, self._files)
        yield from file_findings
        # Earlier versions put the values of a token's environment variables into the world-readable record.
        if integration.token and integration.variables:
            message = (
                f"every user can read the values of {', '.join(integration.variables)} in {integration.path(RECORD)}"
            )
            yield warn("rights", message, integration.command("apply") + "; then change those that are secret")
        yield from _run_check("access", lambda: self._check_file_access(surroundings.needed_files()))
        yield from surroundings.findings()
        if integration.product is Product.ORACLE:
            yield self._check_library_copy()
        if not isinstance(self._keys_or_error, HsmctlError):
            service_keys = self._keys_or_error
            yield from _run_check(
                "key",
                lambda: (self._check_master_keys if integration.product is Product.ORACLE else self._check_keys)(
                    service_keys
                ),
            )
        yield from self._check_next_start(safe=worst(file_findings) is FindingLevel.OK)
        # A program that people start has no unit, and so no running service to check.
        if integration.unit:
            yield host_checks.service_finding(integration, self.service)
        if integration.product in SERVERS:
            yield from _run_check(
                "other sites",
                lambda: other_sites(self.host, integration, integration, integration.server_names).findings(),
            )
            yield from handshake_findings(self.host, integration)

    @cached_property
    def service(self) -> ServiceState:
        """The state of the integration's service, read once from the host."""
        return self.host.service(self.one)

    @cached_property
    def _files_and_broken_links(self) -> Mapping[str, HostFile]:
        """The integration's files, folders and broken links on the host, by path.

        A broken link counts as a foreign file.
        """
        return self.host.files.read([*paths_of(self.one), self.one.path(), self.one.lab_folder], dangling=True)

    @cached_property
    def _files(self) -> Mapping[str, HostFile]:
        """The integration's files and folders that exist on the host, by path."""
        return {path: file for path, file in self._files_and_broken_links.items() if not file.dangling}

    @cached_property
    def _stored_pin(self) -> Secret:
        return Secret(self._files.get(self.one.path("pin"), HostFile()).content)

    @cached_property
    def _expected_parts(self) -> Sequence[FilePart]:
        """The files and blocks of lines that hsmctl would write with the PIN that is stored on the host.

        `_check_pin` reports whether that PIN is the right one.
        """
        values = known_values(self.connection, self.host, self.one)
        return parts_of(self.one, self._stored_pin.reveal().rstrip("\r\n"), values)

    @cached_property
    def _keys_or_error(self) -> ServiceKeys | HsmctlError:
        """The service's keys after a login, or the error that prevented reading them.

        The PIN stored on the host is tried only if hsmctl does not have the user's password.
        """
        if isinstance(self.access, HsmctlError):
            return self.access
        user, _, password = self._stored_pin.reveal().rstrip("\r\n").partition(":")
        if self.access.login is None and (user != self.one.crypto_user or not password):
            return Denied(self.one.path("pin"), f"it does not have the form {self.one.crypto_user}:PASSWORD")
        host_password = Secret(password)
        host_password.source = Source(SourceKind.FILE, (f"{self.one.host}:{self.one.path('pin')}",))
        login = self.access.login or Login(user, host_password)
        # Oracle's master keys are known only by a label prefix, which PKCS#11 cannot search for, so all are listed.
        names = None if self.one.product is Product.ORACLE else tuple(map(name_of, self.one.keys))
        service_keys = ServiceKeys(self.connection, self.access.replicas, login, names)
        try:
            _ = service_keys.readings
        except HsmctlError as error:
            return error
        return service_keys

    def _check_pin(self) -> Iterator[Finding]:
        """Report a failed login, or else whether the PIN on the host is the one that the HSM accepted.

        After a successful login the two PINs are only compared, so a wrong one is never tried.
        """
        integration = self.one
        keys_or_error = self._keys_or_error
        fix = self.one.command("apply")
        if isinstance(keys_or_error, HsmctlError):
            if (
                isinstance(keys_or_error, Denied)
                and isinstance(self.access, ServiceLogin)
                and self.access.login is None
            ):
                yield bad("PIN", f"no login with the PIN on the host: {keys_or_error}", fix)
            yield unread("key", keys_or_error)
        elif integration.product is Product.ORACLE:
            return
        elif self._stored_pin == Secret(keys_or_error.pin):
            yield ok("PIN", "the HSM accepts the PIN stored on the host")
        else:
            yield bad(
                "PIN", f"the HSM does not accept the PIN in {integration.path('pin')}; a restart can lock the user", fix
            )

    def _check_file_access(self, library_files: Sequence[str]) -> Iterator[Finding]:
        """Check that the service's user can read the library's files and the integration's files meant for it.

        Those are the files that this user should own, and the files in the integration's folder that are not secret.
        """
        integration = self.one
        own_files = [part for part in self._expected_parts if isinstance(part, OwnFile) and part.path in self._files]
        paths = [
            part.path
            for part in own_files
            if part.owner == integration.user or (not part.secret and integration.path() in part.path)
        ]
        yield host_checks.access_finding(
            integration,
            self.host.inaccessible_paths(integration.user, [*library_files, *paths], integration.lab_folder),
        )

    def _check_keys(self, service_keys: ServiceKeys) -> Iterator[Finding]:
        """Check that each key is on every HSM, can sign, has a valid certificate, and has no copy in a file.

        Only presence is checked for a secret key or a missing key. Signing and certificates are checked for the
        products whose keys need a certificate (`CERTIFIED`): the web servers and Java.
        """
        integration = self.one
        yield from service_keys.check_presence([key.identity for key in integration.keys])
        private_keys = [
            key
            for key in integration.keys
            if key.identity in service_keys.listed and key.object_class == ObjectClass.PRIVATE
        ]
        public_keys = {key.label: service_keys.public_key(key) for key in private_keys}
        for key in private_keys if integration.product in CERTIFIED else ():
            yield key_checks.signing_finding(service_keys.listed[key.identity])
            yield from _run_check(
                "certificate", partial(self._check_certificate, service_keys, key, public_keys[key.label])
            )
        if public_keys:
            folders = [folder for folder in (*_KEY_FOLDERS, integration.home) if folder]
            yield from key_checks.key_file_findings(public_keys, self.host.key_files(folders), folders)

    def _check_certificate(self, service_keys: ServiceKeys, key: ServiceKey, public_key: str) -> Iterator[Finding]:
        """Check the certificate file on the host against the HSM's public key, and verify its chain."""
        path = self.one.path(f"{key.kind}.crt")
        installed = read_certificates(self._files.get(path, HostFile()).content, path)
        now = self.connection.clock.now()
        yield key_checks.certificate_finding(self.one, key, installed[0], public_key, now)
        sent_pem = "".join(certificate.pem for certificate in installed)
        yield chain_finding(self.one, key, sent_pem, now)
        yield from purpose_findings(self.one, key, sent_pem, now)
        if self.one.library is HsmLibrary.SUNPKCS11:  # it takes the issuers from the token, not from the file
            cluster_id = self.one.cluster_id
            delete = Command(
                "key delete", cluster=cluster_id or None, options={"--on": "" if cluster_id else self.one.token}
            )
            yield from service_keys.check_namesakes(certificates_in(installed[0].pem)[0], delete)

    def _check_next_start(self, *, safe: bool) -> Iterator[Finding]:
        """Run the product's configuration tests, to find out whether the service would start again.

        Args:
            safe: Whether the PIN, the files and their permissions passed their checks. If not, the tests are skipped,
                because they log in with the PIN on the host and run scripts as root.
        """
        tests = list(configuration_tests(self.one))
        check_name = "next start"
        if tests and not safe:
            yield unknown(check_name, "skipped until the problems with the PIN, files or permissions are fixed")
        elif tests:
            try:
                with redact_token_values(self.connection, self.host, self.one):
                    for test in tests:
                        self.host.run(test)
                yield ok(check_name, f"no error from {' and '.join(dict.fromkeys(test.says for test in tests))}")
            except Conflict as error:
                yield bad(check_name, str(error), "fix this before the service is restarted")

    def _check_library_copy(self) -> Finding:
        """Check that Oracle's copy of the PKCS#11 library is identical to the installed library."""
        integration = self.one
        copy_path = oracle.library_copy(self.one)
        installed = self.host.files.read([integration.module]).get(integration.module)
        if installed and installed.content == self._files.get(copy_path, HostFile()).content:
            return ok("library copy", f"{copy_path} is the installed library")
        return bad(
            "library copy",
            f"{copy_path} differs from {integration.module}",
            integration.command("apply") + "; restart the database",
        )

    def _check_master_keys(self, service_keys: ServiceKeys) -> Iterator[Finding]:
        """Check that Oracle has a master key, that none has disappeared, and that a backup contains them all.

        For a token that is no cluster, hsmctl cannot see backups, and only warns.
        """
        integration = self.one
        keys = sorted(
            identity
            for identity in service_keys.listed
            if identity.object_class is ObjectClass.SECRET and identity.label.startswith(oracle.MASTER_KEY)
        )
        first_seen = self._record_first_seen(keys)
        for label in sorted(first_seen.keys() - {text(key.label) for key in keys}):
            message = f"{label} was present on {first_seen[label]:%Y-%m-%d} but is no longer listed"
            yield bad("master key", message, "do not stop the database, and keep all earlier backups of the cluster")
        if not first_seen:
            message = f"the crypto user has no key whose label begins with {text(oracle.MASTER_KEY)}"
            yield bad("master key", message, oracle.next_statements(integration.crypto_user)[0])
        yield from service_keys.check_presence(keys)
        if keys and integration.cluster_id:
            yield oracle.backup_finding(
                max(first_seen.values()), self.connection.aws.plane.backups(integration.cluster_id)
            )
        elif keys:
            yield warn(
                "backup", f"hsmctl cannot see backups of {integration.token}", "check them with the vendor's tools"
            )

    def _record_first_seen(self, keys: Sequence[Identity]) -> Mapping[str, datetime]:
        """Note new master keys in the journal, and return when each known one was first seen, by label."""
        journal = self.connection.journal
        fields = journal_fields(self.one)
        record_filter = {
            "kind": MASTER_KEY_SEEN,
            **{name: fields[name] for name in ("integration", "cluster_id", "user")},
        }
        records = journal.summary().records_of(MASTER_KEY_SEEN)
        matching_records = (
            record for record in records if all(record.get(name) == record_filter[name] for name in record_filter)
        )
        first_seen = {
            str(record.get("label")): datetime.fromisoformat(str(record["at"])) for record in matching_records
        }
        for label in {text(key.label) for key in keys} - first_seen.keys():
            journal.append(MASTER_KEY_SEEN, {**fields, "label": label})
            first_seen[label] = self.connection.clock.now()
        return first_seen


def _run_check(check_name: str, check: Callable[[], Iterable[Finding]]) -> Iterator[Finding]:
    """Yield the findings of a check. An error ends it, and is yielded as a last finding of the level unknown."""
    try:
        yield from check()
    except HsmctlError as error:
        yield unread(check_name, error)
