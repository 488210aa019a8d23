"""The steps of `integration apply` and `integration remove` that change the client host.

They back up the files, write them, test the configuration, restart the service, and check a TLS handshake. If one fails
on the host, `GuardedHost` rolls back the files and the service.
"""

from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import override

from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.polling import Wait
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Connection
from hsmctl.integration.change_step import IntegrationStep
from hsmctl.integration.io.certificates import read_certificates
from hsmctl.integration.io.shell_host import ServiceHost, ServiceHosts
from hsmctl.integration.records import as_served, check_no_clash, note_certificates, read_records
from hsmctl.integration.rules.deletion_warnings import APPLIED, REMOVED, journal_fields
from hsmctl.integration.rules.file_parts import FileChanges, OwnFile, edits_to_preserve, file_changes
from hsmctl.integration.rules.files import (
    NO_FILE_REPLACED,
    foreign_files,
    foreign_finding,
    own_folders,
    own_parts,
    parts_of,
)
from hsmctl.integration.rules.finding import bad, required
from hsmctl.integration.rules.host import HostFile, ServiceState
from hsmctl.integration.rules.host_commands import (
    HostCommand,
    configuration_tests,
    key_store_commands,
    service_commands,
)
from hsmctl.integration.rules.integration import (
    BY_REFERENCE,
    CERTIFIED,
    RECORD,
    SERVERS,
    HsmLibrary,
    Integration,
    Product,
    format_record,
    parse_record,
)
from hsmctl.integration.rules.key_checks import certificate_finding, handshake_finding
from hsmctl.integration.rules.local_edits import NO_EDIT_LOST, LocalEdits
from hsmctl.integration.rules.other_sites import NO_SITE_HIDDEN
from hsmctl.integration.rules.plain_text import check_text
from hsmctl.integration.rules.steps import (
    STARTED_MEANWHILE,
    IntegrationAction,
    IntegrationChange,
    choose_service_verb,
    count_writes,
    describe_writes,
)
from hsmctl.integration.server_configuration import other_sites, serves_other_sites
from hsmctl.integration.service_keys import ServiceKeys, open_planned_keys
from hsmctl.integration.surroundings import EnvironmentChecks, preconditions_of
from hsmctl.integration.token_environment import redact_token_values, stored_values, token_values
from hsmctl.lab_client.lab import LabRunner
from hsmctl.lab_client.values import CloneUser

_STEPS_ON_NEW_FILES = (
    IntegrationAction.TEST_SERVICE,
    IntegrationAction.RESTART_SERVICE,
    IntegrationAction.CHECK_SERVICE,
)
_START_SECONDS = 20.0
_TOMCAT_START_SECONDS = 180.0


def handshake_findings(host: ServiceHost, integration: Integration) -> list[Finding]:
    """Check that the server completes a TLS handshake with each key of the integration."""
    try:
        served_certificates = read_certificates(host.handshakes(integration), "the answer of the server")
    except Conflict as error:
        return [bad("handshake", str(error), integration.command("apply") + f"; see the log of {integration.unit}")]
    return [handshake_finding(integration, key, served_certificates) for key in integration.keys]


@dataclass(frozen=True, slots=True)
class GuardedHost:
    """A connected host during one step of a plan, with the checks and the rollback that all steps share."""

    connection: Connection
    host: ServiceHost
    change: IntegrationChange
    """The integration's settings before and after the plan. `before` is None for a new integration and `after` is None
    for a removal; `integration` is the new settings, or those being removed. `paths` lists every file that the plan can
    touch, `saved` is the folder of their backup on the host, and `running` says whether the service was running when
    the plan was made."""
    step: Step

    def run(self, work: Callable[[GuardedHost], None]) -> StepResults:
        """Do the work of the step, and roll back the change if it fails on the host.

        A failure on the host is a Conflict. After a rollback it becomes OperationFailed, which closes the operation, so
        that it cannot be resumed.

        Also raises Conflict if the host or its record is not the one that was planned for.
        """
        markers = self._check_host()
        is_rolling_back = self._rollback_marker in markers
        touched_service = self.step.action == IntegrationAction.CHECK_SERVICE or self._service_marker in markers
        started_meanwhile = self.change.started_meanwhile
        try:
            if self.step.action == IntegrationAction.RESTART_SERVICE:
                if not is_rolling_back:
                    self.test()  # after an interruption, the PIN or the configuration may no longer work
                if not self.change.running:
                    started_meanwhile = bool(self.host.service(self.change.integration).processes)
                touched_service = touched_service or not is_rolling_back
            if is_rolling_back:
                self._fail_again()
            work(self)
        except Conflict as error:
            if self.step.action in (IntegrationAction.SAVE_FILES, IntegrationAction.DISCARD_SAVED):
                raise
            if not is_rolling_back and not self._may_have_written():
                self._restore_token()
                self.delete_backup(self.change.before)
                raise OperationFailed(error.what, error.why, error.hint) from error
            was_running = self.change.running or started_meanwhile
            hint = self._roll_back(touched_service=touched_service, was_running=was_running)
            raise OperationFailed(error.what, error.why, hint) from error
        return STARTED_MEANWHILE if started_meanwhile else {}

    def test(self) -> None:
        """Check that the certificates are still valid, and run the product's tests, such as `nginx -t`."""
        after = self.change.after
        for key in after.keys if after and after.product in CERTIFIED else ():
            leaf = read_certificates(key.certificate, "the plan")[0]
            finding = certificate_finding(
                self.change.integration, key, leaf, leaf.public_key, self.connection.clock.now()
            )
            if finding.level is FindingLevel.BAD:
                raise Conflict(f"{key.label} has no valid certificate", finding.says)
        self.run_commands(self.change.tests)

    def is_service_needed(self) -> bool:
        """Return whether the service is running, and was started since the plan or serves other sites."""
        integration = self.change.integration
        if not self.host.service(integration).processes:
            return False
        return not self.change.running or serves_other_sites(self.host, integration)

    def _fail_again(self) -> None:
        """Raise Conflict, so that a resume finishes the rollback instead of testing the restored files."""
        raise Conflict(f"{self.change.integration} was not changed", "a step failed before the interruption")

    @property
    def _rollback_marker(self) -> str:
        """A file in the backup that exists once a rollback has begun. It holds the new PIN, which a restore deletes."""
        return f"{self.change.saved}/rollback"

    @property
    def _service_marker(self) -> str:
        """A file in the backup that exists if that rollback must restart or stop the service."""
        return f"{self.change.saved}/service"

    def _check_host(self) -> set[str]:
        """Return the markers in the backup; raise Conflict if the backup is gone, or the record is unexpected.

        A resumed operation can reach another machine of the same name, or find that another operator has changed the
        integration.

        A rollback may have left no markers. They are assumed if the earlier record is back after the writing.
        """
        change = self.change
        integration = self.change.integration
        needs_backup = self.step.action not in (IntegrationAction.SAVE_FILES, IntegrationAction.DISCARD_SAVED)
        markers = (self._rollback_marker, self._service_marker)
        backup = self.host.files.read([change.saved, *markers]) if needs_backup else {}
        if needs_backup and not backup:
            hint = "resume the operation with the context that started it, or abandon it"
            raise Conflict(
                f"{integration.host} does not have the files that the operation saved", f"no {change.saved}", hint
            )
        installed = self.read_installed_record()
        if installed not in (change.before, change.after):
            hint = "abandon the operation, and run the command again"
            raise Conflict(f"{integration} has changed", "its record has changed since the plan was made", hint)
        is_restored = self.step.action in _STEPS_ON_NEW_FILES and installed == change.before and not self._is_repair
        if is_restored and self._rollback_marker not in backup:
            return {self._rollback_marker} if self.step.action == IntegrationAction.TEST_SERVICE else set(markers)
        return set(markers).intersection(backup)

    @property
    def _is_repair(self) -> bool:
        """Whether the old and the new record are the same."""
        before = self.change.before
        after = self.change.after
        return bool(before and after and format_record(before) == format_record(after))

    def read_installed_record(self) -> Integration | None:
        """Read the integration's record from the host; return None if there is none.

        If it has the same JSON as the plan's old or new record, the plan's object is returned, so that the two compare
        equal.
        """
        integration = self.change.integration
        path = self.change.integration.path(RECORD)
        file = self.host.files.read([path]).get(path)
        host_record = (
            replace(parse_record(file.content, f"{path} on {integration.host}"), host=integration.host)
            if file
            else None
        )
        planned_records = (record for record in (self.change.before, self.change.after) if record and host_record)
        return next(
            (
                record
                for record in planned_records
                if host_record and format_record(record) == format_record(host_record)
            ),
            host_record,
        )

    def _may_have_written(self) -> bool:
        """Return whether files may have changed by the time this step failed.

        The record is the first file to be written, so no other can have changed while the host has the old one.

        An old record proves nothing in a removal, which deletes the record last, or in a repair.
        """
        change = self.change
        before_test = self.step.action in (IntegrationAction.COPY_LAB_KEYS, IntegrationAction.WRITE_FILES)
        failed_early = before_test and not change.removes
        return not failed_early or self.read_installed_record() != change.before or self._is_repair

    def check_sites(self, installed: Integration | None) -> None:
        """Raise an error if the change would take requests from another site of the same server."""
        change = self.change
        if change.extends_site:
            sites = other_sites(self.host, change.integration, installed, change.served_names)
            required(*NO_SITE_HIDDEN, [sites.new_conflict()]).check()

    def _roll_back(self, *, touched_service: bool, was_running: bool) -> str:
        """Restore the files, the token's certificates and the service; return a hint for the operator."""
        change = self.change
        integration = self.change.integration
        self._restore_files(touched_service=touched_service)
        hint = "the previous files were restored; fix the cause and run the command again"
        try:
            self._restore_token()
            if touched_service:
                if was_running and change.before:
                    # The restored PIN may be outdated, and a starting service would try it until its user is locked.
                    with redact_token_values(self.connection, self.host, change.before):
                        self.run_commands(configuration_tests(change.before))
                self.run_commands(service_commands(integration, "restart" if was_running else "stop"))
        except Conflict as error:
            hint = f"the previous files were restored, but the service may be down: {error}"
            hint += ". It may still use the new settings. Fix the cause and run the command again"
        self.delete_backup(change.before)
        return hint

    def _restore_files(self, *, touched_service: bool) -> None:
        """Restore the files from the backup, but keep what others have changed in the meantime.

        A file that somebody has replaced with their own is not restored. Other edits are written back afterwards.

        If the cluster or token and the crypto user are the same before and after the change, the new PIN is written
        into the restored files. The password may have changed, and the service would lock that user by trying the old
        one.
        """
        before = self.change.before
        integration = self.change.integration
        files = self.host.files
        marker = self._rollback_marker
        host_files = files.read([*self.change.paths, marker])
        pin = host_files.get(marker, HostFile()).content or host_files.get(integration.path("pin"), HostFile()).content
        if marker not in host_files:
            markers = (self._service_marker, marker) if touched_service else (marker,)
            with suppress(Conflict):  # a full disk must not prevent the rollback, and may still take empty files
                files.write({path: OwnFile(path=path, topic="rollback") for path in markers})
                files.write({marker: OwnFile(path=marker, topic="PIN", content=pin, mode=0o600)})
        foreign_paths = foreign_files(integration, parts_of(integration), integration, host_files)
        # The paths must keep the positions that they had in `save`; an empty one is skipped.
        files.restore(["" if path in foreign_paths else path for path in self.change.paths], self.change.saved)
        restored = files.read(self.change.paths)
        if edits := edits_to_preserve(integration.name, parts_of(integration), parts_of(before), host_files, restored):
            files.write(edits)
        with suppress(Conflict):  # neither damaged markers nor a full disk may prevent the rollback
            changed = {path: file for path, file in host_files.items() if file != restored.get(path)}
            if edited_parts := LocalEdits(integration, integration, before, changed).parts_to_save():
                files.write(file_changes(integration.name, (), edited_parts, files.read(self.change.paths)))
        if (
            pin
            and before
            and len({(version.cluster_id or version.token, version.crypto_user) for version in (before, integration)})
            == 1
        ):
            values = {**before.variables, **stored_values(self.host, before)}
            # The parts that differ with and without the PIN are those that contain it.
            parts_without_pin = parts_of(before, values=values)
            parts_with_pin = [part for part in parts_of(before, pin, values) if part not in parts_without_pin]
            files.write(file_changes(integration.name, (), parts_with_pin, files.read(self.change.paths)))

    def _restore_token(self) -> None:
        """Put back the certificates that the plan replaced on the token.

        Only SunPKCS11 keeps certificates there. The earlier record is used too, because the steps of earlier releases
        have not reported what they replaced.
        """
        before = self.change.before
        after = self.change.after
        if before and after and before.library is HsmLibrary.SUNPKCS11:
            for key in (old for old in before.keys if any(old.identity == new.identity for new in after.keys)):
                self.open_keys().store_certificates(key)
        for key in self.change.replaced:
            self.open_keys().store_certificates(key)

    def delete_backup(self, remaining: Integration | None) -> None:
        """Delete the backup, hsmctl's empty folders, and a copy of the lab's keys that is no longer needed.

        `lab_folder` holds that copy, and is empty unless the service uses an emulated cluster. The folder stays if
        `remaining` uses it, or if the copying itself failed, because the folder may then be somebody else's.

        Args:
            remaining: The integration that stays on the host; None if there is none.
        """
        integration = self.change.integration
        # The lab refuses a folder that has other content, which must stay.
        copied = integration.lab_folder and self.step.action != IntegrationAction.COPY_LAB_KEYS
        lab_folders = [integration.lab_folder] if copied and not (remaining and remaining.lab_folder) else []
        self.host.files.discard([self.change.saved, *lab_folders], own_folders(integration))

    def open_keys(self) -> ServiceKeys:
        """Log in and return the service's keys. The login ensures that no wrong password is written to the host."""
        return open_planned_keys(self.connection, self.change)

    def run_commands(self, commands: Iterable[HostCommand]) -> None:
        """Run the commands on the host, with the values of the token's variables redacted from their errors."""
        with redact_token_values(self.connection, self.host, self.change.integration):
            for command in commands:
                self.host.run(command)


class _HostStep(IntegrationStep):
    """A step on the client host."""

    @property
    @override
    def impact(self) -> Impact:
        return Impact.FINAL if self.planned.effect is Effect.DESTROY else Impact.NONE

    @override
    def uses(self, results: StepResults) -> Uses:
        return replace(super().uses(results), clients=(IntegrationChange.of(self.planned, results).integration.host,))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from ()
        change = IntegrationChange.of(self.planned, results)
        with self.service.use(ServiceHosts).open(change.integration.host) as host:
            return GuardedHost(self.service.connection, host, change, self.planned).run(self._work)

    @abstractmethod
    def _work(self, guarded: GuardedHost) -> None:
        """Do the work, and raise Conflict if it fails on the host."""


class SaveFiles(_HostStep):
    """Backs up every file that the change can touch, in a private folder on the host."""

    action = IntegrationAction.SAVE_FILES

    @override
    def _work(self, guarded: GuardedHost) -> None:
        guarded.host.files.save(guarded.change.paths, guarded.change.saved)


class CopyLabKeys(_HostStep):
    """Gives the service's user its own copy of the keys of the lab."""

    action = IntegrationAction.COPY_LAB_KEYS
    logs_in = True

    @override
    def _work(self, guarded: GuardedHost) -> None:
        integration = guarded.change.integration
        user = CloneUser(owner=integration.user, cluster_id=integration.cluster_id, pin=guarded.open_keys().pin)
        guarded.connection.use(LabRunner).clone_for(integration.name, integration.lab_folder, user)


class WriteFiles(_HostStep):
    """Writes or deletes the integration's files.

    The plan's checks are repeated and the files read again, so that edits made since the plan are kept.
    """

    action = IntegrationAction.WRITE_FILES
    is_checked_in_run = True
    logs_in = True

    @property
    @override
    def impact(self) -> Impact:
        return super().impact | Impact.REPLACES

    @override
    def _work(self, guarded: GuardedHost) -> None:
        change = guarded.change
        after = guarded.change.after
        files = guarded.host.files
        integration = change.integration
        parts = parts_of(None)
        installed = guarded.read_installed_record()
        if after:
            check_no_clash(after, read_records(guarded.host, after.host))
            for precondition in preconditions_of(
                EnvironmentChecks(guarded.connection, guarded.host, after).findings_with_access()
            ):
                precondition.check()
            service_keys = guarded.open_keys()
            values = token_values(guarded.connection, guarded.host, after)
            check_text(after, values)
            references = service_keys.references(after.keys) if after.library in BY_REFERENCE else None
            parts = parts_of(after, service_keys.pin, values, references)
        host_files = files.read(change.paths, dangling=True)
        required(
            *NO_FILE_REPLACED, [foreign_finding(integration, foreign_files(integration, parts, installed, host_files))]
        ).check()
        guarded.check_sites(installed)
        edits = LocalEdits(integration, change.before, after, host_files)
        required(*NO_EDIT_LOST, [edits.finding()]).check()
        old_parts = own_parts(change.before, host_files)
        if copies := edits.copies():
            files.write(copies)
        files.write(file_changes(integration.name, old_parts, edits.merge_into(parts), host_files))
        guarded.run_commands(key_store_commands(after) if after else ())


class RunTests(_HostStep):
    """Tests the certificates and the configuration."""

    action = IntegrationAction.TEST_SERVICE
    effect = Effect.WAIT

    @override
    def _work(self, guarded: GuardedHost) -> None:
        guarded.test()


@dataclass(frozen=True, kw_only=True)
class RestartService(_HostStep):
    """Restarts, reloads or stops the service. It is restarted if a planned reload or stop is no longer safe."""

    action = IntegrationAction.RESTART_SERVICE

    verb: str
    """What to do with the service: restart, reload or stop."""

    @override
    def _work(self, guarded: GuardedHost) -> None:
        guarded.check_sites(guarded.change.after)
        integration = guarded.change.integration
        verb = self.verb
        if verb == "reload" and guarded.host.service(integration).outdated:
            verb = "restart"
        if verb == "stop" and guarded.is_service_needed():
            verb = "restart"
        guarded.run_commands(service_commands(integration, verb))


class CheckService(_HostStep):
    """Waits until the server completes a TLS handshake with each key."""

    action = IntegrationAction.CHECK_SERVICE
    effect = Effect.WAIT

    @override
    def _work(self, guarded: GuardedHost) -> None:
        integration = guarded.change.integration
        clock = guarded.connection.clock
        deadline = clock.monotonic() + (
            _TOMCAT_START_SECONDS if integration.product is Product.TOMCAT else _START_SECONDS
        )
        # Only a failed handshake has a `fix`.
        while failures := [finding.says for finding in handshake_findings(guarded.host, integration) if finding.fix]:
            if clock.monotonic() >= deadline:
                raise Conflict(failures[0])
            clock.sleep(0.5)


class DiscardSaved(_HostStep):
    """Deletes the backup, records the keys in use in the journal, and notes the certificates for `status`."""

    action = IntegrationAction.DISCARD_SAVED

    @override
    def _work(self, guarded: GuardedHost) -> None:
        guarded.delete_backup(guarded.change.after)
        before = guarded.change.before
        if before and before.cluster_id != guarded.change.integration.cluster_id:
            guarded.connection.journal.append(REMOVED, journal_fields(before))
        guarded.connection.journal.append(
            REMOVED if guarded.change.removes else APPLIED, journal_fields(guarded.change.integration)
        )
        host_name = guarded.change.integration.host
        cluster_ids = {
            integration.cluster_id for integration in (guarded.change.before, guarded.change.after) if integration
        }
        for cluster_id in cluster_ids - {""}:
            with suppress(HsmctlError):  # the change is complete, even if another record cannot be read
                served = as_served(guarded.host, read_records(guarded.host, host_name))
                note_certificates(guarded.connection, cluster_id, host_name, served)


HOST_STEPS = (SaveFiles, CopyLabKeys, WriteFiles, RunTests, RestartService, CheckService, DiscardSaved)


def host_steps(
    change: IntegrationChange, files: FileChanges, service: ServiceState, *, stops: bool = False, kept: str = ""
) -> Iterator[Step]:
    """Yield the steps on the host: back up, write, test, restart, check the handshake, and delete the backup.

    Args:
        files: What is written, by path; None deletes the file.
        kept: The end of the sentence about the files, which names what they take over from the installed ones.
    """
    integration = change.integration
    yield SaveFiles().step("back up the current files, to restore them if a test fails")
    if integration.lab_folder and not change.removes:
        yield CopyLabKeys().step(f"give {integration.user} a copy of the lab's keys in {integration.lab_folder}")
    short = count_writes(files) + (", keeping the installed issuers" if kept else "")
    write = WriteFiles().step(describe_writes(integration, files) + kept, short=short)
    yield replace(write, effect=Effect.DESTROY, undone_by="integration apply") if change.removes else write
    if change.tests and (service.known or not change.removes):
        tests = " and ".join(dict.fromkeys(test.says for test in change.tests))
        yield RunTests().step(f"test the configuration with {tests}")
    if service.known:
        verb = "stop" if stops else choose_service_verb(change, files, service)
        says = f"{verb} {integration.unit}"
        if not change.running:
            says = f"leave {integration.unit} stopped" if change.removes else f"start {integration.unit}"
        yield RestartService(verb=verb).step(says)
    if integration.product in SERVERS and not change.removes:
        says = f"check that port {integration.port} completes a TLS handshake with each key"
        yield CheckService().step(says)
    lab_folder_note = f" and {integration.lab_folder}" if change.removes and integration.lab_folder else ""
    yield DiscardSaved().step(f"delete the saved files{lab_folder_note}")
