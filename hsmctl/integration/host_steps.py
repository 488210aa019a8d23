"""Runs the steps of an integration on its host. Each can be repeated; if the host refuses one, all are taken back."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.findings import Finding
from hsmctl.change.rules.operation import OperationFailed
from hsmctl.change.rules.plan import Step
from hsmctl.connection import Connection
from hsmctl.integration.io.certificates import read_certificates
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.records import note_certificates, records_on
from hsmctl.integration.rules.deletion_warnings import APPLIED, REMOVED, journal_fields
from hsmctl.integration.rules.file_parts import edits_since, file_changes
from hsmctl.integration.rules.files import (
    NO_FILE_REPLACED,
    foreign_files,
    foreign_finding,
    own_folders,
    own_parts,
    parts_of,
)
from hsmctl.integration.rules.finding import bad, required
from hsmctl.integration.rules.host_commands import HostCommand, key_store_commands, service_commands
from hsmctl.integration.rules.integration import (
    BY_REFERENCE,
    RECORD,
    SERVERS,
    HsmLibrary,
    Integration,
    Product,
    parse_record,
    record_of,
)
from hsmctl.integration.rules.key_checks import handshake_finding
from hsmctl.integration.rules.other_sites import NO_SITE_HIDDEN
from hsmctl.integration.rules.plain_text import check_text
from hsmctl.integration.rules.steps import IntegrationAction, IntegrationChange, RestartInputs
from hsmctl.integration.server_configuration import other_sites
from hsmctl.integration.service_keys import ServiceKeys, planned_keys
from hsmctl.integration.token_environment import redacted_values, stored_values, token_values
from hsmctl.lab_client.lab import LabRunner
from hsmctl.lab_client.values import CloneUser

_START_SECONDS = 20.0
_TOMCAT_START_SECONDS = 180.0


def handshake_findings(host: ServiceHost, integration: Integration) -> list[Finding]:
    """Whether the server completes a TLS handshake with each key."""
    try:
        served = read_certificates(host.handshakes(integration), "the answer of the server")
    except Conflict as error:
        return [bad("handshake", str(error), integration.command("apply") + f"; see the log of {integration.unit}")]
    return [handshake_finding(integration, key, served) for key in integration.keys]


@dataclass(frozen=True, slots=True)
class ServiceHostStep:
    """One step on a connected host."""

    connection: Connection
    host: ServiceHost
    change: IntegrationChange
    step: Step

    def run(self) -> None:
        """Run the step.

        Raises:
            Conflict: this is not the host of the plan.
            OperationFailed: the host refused, and the earlier state was put back.
        """
        self._check_host()
        try:
            HOST_STEPS[self.step.action](self)
        except Conflict as error:
            if self.step.action in (IntegrationAction.SAVE_FILES, IntegrationAction.DISCARD_SAVED):
                raise
            if not self._may_have_written():
                self._discard(self.change.before)
                raise OperationFailed(error.what, error.why, error.hint) from error
            raise OperationFailed(error.what, error.why, self._take_back()) from error

    def save(self) -> None:
        """Keep a copy of every file that can change."""
        self.host.files.save(self.change.paths, self.change.saved)

    def copy_lab_keys(self) -> None:
        """Give the service's user its own copy of the lab's keys."""
        one = self.change.integration
        user = CloneUser(owner=one.user, cluster_id=one.cluster_id, pin=self._keys().pin)
        self.connection.use(LabRunner).clone_for(one.name, one.lab_folder, user)

    def write(self) -> None:
        """Write the files. Those of others are read again first, so that changes since the plan stay."""
        change = self.change
        after = self.change.after
        files = self.host.files
        one = change.integration
        parts = parts_of(None)
        installed = self._installed()
        if after:
            hsm = self._keys()
            values = token_values(self.connection, self.host, after)
            check_text(after, values)
            references = hsm.references(after.keys) if after.library in BY_REFERENCE else None
            parts = parts_of(after, hsm.pin, values, references)
        present = files.read(change.paths, dangling=True)
        required(*NO_FILE_REPLACED, [foreign_finding(one, foreign_files(one, parts, installed, present))]).check()
        self._check_sites(installed)
        files.write(file_changes(one.name, own_parts(change.before, present), parts, present))
        self._run(key_store_commands(after) if after else ())

    def test(self) -> None:
        """Run the product's own tests."""
        self._run(self.change.tests)

    def restart(self) -> None:
        """Restart, reload or stop the service."""
        self._check_sites(self.change.after)
        self._run(service_commands(self.change.integration, RestartInputs.of(self.step.inputs).verb))

    def check(self) -> None:
        """Wait until the server uses each key."""
        one = self.change.integration
        clock = self.connection.clock
        deadline = clock.monotonic() + (_TOMCAT_START_SECONDS if one.product is Product.TOMCAT else _START_SECONDS)
        while failed := [each.says for each in handshake_findings(self.host, one) if each.fix]:
            if clock.monotonic() >= deadline:
                raise Conflict(failed[0])
            clock.sleep(0.5)

    def finish(self) -> None:
        """Delete the copies, and note which keys and certificates are in use."""
        self._discard(self.change.after)
        self.connection.journal.append(
            REMOVED if self.change.removes else APPLIED, journal_fields(self.change.integration)
        )
        host_name = self.change.integration.host
        cluster_ids = {integration.cluster_id for integration in (self.change.before, self.change.after) if integration}
        for cluster_id in cluster_ids - {""}:
            with suppress(HsmctlError):  # the change is complete, even if another record cannot be read
                note_certificates(self.connection, cluster_id, host_name, records_on(self.host, host_name))

    def _check_host(self) -> None:
        """A resumed operation can meet another machine of the same name, or the work of another operator."""
        change = self.change
        one = self.change.integration
        began = self.step.action not in (IntegrationAction.SAVE_FILES, IntegrationAction.DISCARD_SAVED)
        if began and not self.host.files.read([change.saved]):
            hint = "resume the operation with the context that started it, or abandon it"
            raise Conflict(f"{one.host} does not have the files that the operation saved", f"no {change.saved}", hint)
        if self._installed() not in (change.before, change.after):
            hint = "abandon the operation, and run the command again"
            raise Conflict(f"{one} has changed", "its record has changed since the plan was made", hint)

    def _installed(self) -> Integration | None:
        """The record on the host; it is the plan's own if the two are written alike."""
        one = self.change.integration
        path = self.change.integration.path(RECORD)
        file = self.host.files.read([path]).get(path)
        found = replace(parse_record(file.content, f"{path} on {one.host}"), host=one.host) if file else None
        planned = (each for each in (self.change.before, self.change.after) if each and found)
        return next((each for each in planned if found and record_of(each) == record_of(found)), found)

    def _may_have_written(self) -> bool:
        """The record is written first, so no file has changed while the host has the earlier one."""
        change = self.change
        before_test = self.step.action in (IntegrationAction.COPY_LAB_KEYS, IntegrationAction.WRITE_FILES)
        early = before_test and not change.removes
        repairs = change.before and record_of(change.before) == record_of(change.integration)
        return not early or self._installed() != change.before or bool(repairs)

    def _check_sites(self, installed: Integration | None) -> None:
        if (after := self.change.after) and after.product in SERVERS:
            required(*NO_SITE_HIDDEN, [other_sites(self.host, after, installed).finding()]).check()

    def _take_back(self) -> str:
        """Put back the files and the state of the service; returns what the operator must know."""
        change = self.change
        one = self.change.integration
        self._restore_files()
        told = "the previous files were restored; fix the cause and run the command again"
        try:
            self._restore_token()
            if self.step.action in (IntegrationAction.RESTART_SERVICE, IntegrationAction.CHECK_SERVICE):
                self._run(service_commands(one, "restart" if change.running else "stop"))
        except Conflict as error:
            told = f"the previous files were restored, but the service may be down: {error}"
        self._discard(change.before)
        return told

    def _restore_files(self) -> None:
        """A new PIN of the same user stays: with the earlier one the service would lock that user."""
        before = self.change.before
        one = self.change.integration
        files = self.host.files
        present = files.read(self.change.paths)
        pin = present.get(one.path("pin"))
        foreign = foreign_files(one, parts_of(one), one, present)
        files.restore(["" if path in foreign else path for path in self.change.paths], self.change.saved)
        if edits := edits_since(one.name, parts_of(one), parts_of(before), present, files.read(self.change.paths)):
            files.write(edits)
        if pin and before and len({(each.cluster_id or each.token, each.crypto_user) for each in (before, one)}) == 1:
            values = {**before.variables, **stored_values(self.host, before)}
            without = parts_of(before, values=values)
            with_pin = [part for part in parts_of(before, pin.content, values) if part not in without]
            files.write(file_changes(one.name, (), with_pin, files.read(self.change.paths)))

    def _restore_token(self) -> None:
        """Put back the certificates that the plan replaced on the token."""
        before = self.change.before
        after = self.change.after
        if before and after and before.library is HsmLibrary.SUNPKCS11:
            for key in (old for old in before.keys if any(old.identity == new.identity for new in after.keys)):
                self._keys().store_certificates(key)

    def _discard(self, stays: Integration | None) -> None:
        one = self.change.integration
        # The lab refuses a folder that has other content, which must stay.
        copied = one.lab_folder and self.step.action != IntegrationAction.COPY_LAB_KEYS
        lab = [one.lab_folder] if copied and not (stays and stays.lab_folder) else []
        self.host.files.discard([self.change.saved, *lab], own_folders(one))

    def _keys(self) -> ServiceKeys:
        """The keys, after a login, so that no wrong password reaches the host."""
        return planned_keys(self.connection, self.change)

    def _run(self, commands: Iterable[HostCommand]) -> None:
        with redacted_values(self.connection, self.host, self.change.integration):
            for command in commands:
                self.host.run(command)


HOST_STEPS: Mapping[str, Callable[[ServiceHostStep], None]] = {
    IntegrationAction.SAVE_FILES: ServiceHostStep.save,
    IntegrationAction.COPY_LAB_KEYS: ServiceHostStep.copy_lab_keys,
    IntegrationAction.WRITE_FILES: ServiceHostStep.write,
    IntegrationAction.TEST_SERVICE: ServiceHostStep.test,
    IntegrationAction.RESTART_SERVICE: ServiceHostStep.restart,
    IntegrationAction.CHECK_SERVICE: ServiceHostStep.check,
    IntegrationAction.DISCARD_SAVED: ServiceHostStep.finish,
}
