"""Runs the steps of an integration on its host. Each can be repeated; if the host refuses one, all are taken back."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from hsmctl.base.errors import Conflict
from hsmctl.change.rules.operation import OperationFailed
from hsmctl.change.rules.plan import Action, Step
from hsmctl.integration.context import IntegrationContext
from hsmctl.integration.io.certificates import read_certificates
from hsmctl.integration.key_runners import store_certificates
from hsmctl.integration.ports import ServiceHost
from hsmctl.integration.rules.deletion_warnings import APPLIED, REMOVED, journal_fields
from hsmctl.integration.rules.file_parts import file_changes
from hsmctl.integration.rules.files import own_folders, parts_of
from hsmctl.integration.rules.finding import IntegrationFinding, bad
from hsmctl.integration.rules.host_commands import HostCommand, key_store_commands, service_commands
from hsmctl.integration.rules.integration import BY_REFERENCE, HsmLibrary, Integration, Product
from hsmctl.integration.rules.key_checks import handshake_finding
from hsmctl.integration.rules.steps import IntegrationChange
from hsmctl.integration.service_keys import SECONDS, ServiceKeys, open_keys
from hsmctl.lab_client.ports import CloneUser

_START_SECONDS = 20.0
_TOMCAT_START_SECONDS = 180.0


def handshake_findings(host: ServiceHost, integration: Integration) -> list[IntegrationFinding]:
    """Whether the server completes a TLS handshake with each key."""
    try:
        served = read_certificates(host.handshakes(integration), "the answer of the server")
    except Conflict as error:
        return [bad("handshake", str(error), f"{integration.command('apply')}; see the log of {integration.unit}")]
    return [handshake_finding(integration, key, served) for key in integration.keys]


@dataclass(frozen=True, slots=True)
class ServiceHostStep:
    """One step on a connected host."""

    services: IntegrationContext
    host: ServiceHost
    change: IntegrationChange
    step: Step

    def run(self) -> None:
        """Run the step.

        Raises:
            OperationFailed: the host refused, and the earlier state was put back.
        """
        try:
            HOST_STEPS[self.step.action](self)
        except Conflict as error:
            if self.step.action in (Action.SAVE_FILES, Action.DISCARD_SAVED):
                raise
            raise OperationFailed(error.what, error.why, self._take_back()) from error

    def save(self) -> None:
        """Keep a copy of every file that can change."""
        self.host.files.save(self.change.paths, self.change.saved)

    def copy_lab_keys(self) -> None:
        """Give the service's user its own copy of the lab's keys."""
        one = self.change.integration
        user = CloneUser(owner=one.user, cluster_id=one.cluster_id, pin=self._keys().pin)
        self.services.lab.clone_for(one.name, one.lab_folder, user)

    def write(self) -> None:
        """Write the files. Those of others are read again first, so that changes since the plan stay."""
        change, after, files = self.change, self.change.after, self.host.files
        parts = parts_of(None)
        if after:
            hsm = self._keys()
            parts = parts_of(after, hsm.pin, hsm.references(after.keys) if after.library in BY_REFERENCE else None)
        files.write(file_changes(change.integration.name, parts_of(change.before), parts, files.read(change.paths)))
        self._run(key_store_commands(after) if after else ())

    def test(self) -> None:
        """Run the product's own tests."""
        self._run(self.change.tests)

    def restart(self) -> None:
        """Restart, reload or stop the service."""
        self._run(service_commands(self.change.integration, self.step.inputs["verb"]))

    def check(self) -> None:
        """Wait until the server uses each key."""
        one, clock = self.change.integration, self.services.clock
        deadline = clock.monotonic() + (_TOMCAT_START_SECONDS if one.product is Product.TOMCAT else _START_SECONDS)
        while failed := [each.says for each in handshake_findings(self.host, one) if each.fix]:
            if clock.monotonic() >= deadline:
                raise Conflict(failed[0])
            clock.sleep(0.5)

    def finish(self) -> None:
        """Delete the copies, and note which keys are in use."""
        self._discard(self.change.after)
        self.services.journal.append(
            REMOVED if self.change.removes else APPLIED, journal_fields(self.change.integration)
        )

    def _take_back(self) -> str:
        """Put back the files and the state of the service; returns what the operator must know."""
        change, one = self.change, self.change.integration
        self._restore_files()
        told = "the earlier files are back; correct the cause and run the command again"
        try:
            self._restore_token()
            if self.step.action in (Action.RESTART_SERVICE, Action.CHECK_SERVICE):
                self._run(service_commands(one, "restart" if change.running else "stop"))
        except Conflict as error:
            told = f"the earlier files are back, but the service may be down: {error}"
        self._discard(change.before)
        return told

    def _restore_files(self) -> None:
        """A new PIN of the same user stays: with the earlier one the service would lock that user."""
        before, one, files = self.change.before, self.change.integration, self.host.files
        pin = files.read([one.path("pin")]).get(one.path("pin"))
        files.restore(self.change.paths, self.change.saved)
        if pin and before and len({(each.cluster_id or each.token, each.crypto_user) for each in (before, one)}) == 1:
            with_pin = [part for part in parts_of(before, pin.content) if part not in parts_of(before)]
            files.write(file_changes(one.name, (), with_pin, files.read(self.change.paths)))

    def _restore_token(self) -> None:
        """Put back the certificates that the plan replaced on the token."""
        before, after = self.change.before, self.change.after
        if before and after and before.library is HsmLibrary.SUNPKCS11:
            for key in (old for old in before.keys if any(old.identity == new.identity for new in after.keys)):
                store_certificates(self._keys(), key)

    def _discard(self, stays: Integration | None) -> None:
        one = self.change.integration
        lab = [one.lab_folder] if one.lab_folder and not (stays and stays.lab_folder) else []
        self.host.files.discard([self.change.saved, *lab], own_folders(one))

    def _keys(self) -> ServiceKeys:
        """The keys, after a login: a resumed operation reads the password anew, and no wrong one may reach the host."""
        hsm = open_keys(self.services, self.change.integration, self.change.password_file)
        return hsm.door.look(hsm.replicas, SECONDS, lambda _, __: hsm)

    def _run(self, commands: Iterable[HostCommand]) -> None:
        for command in commands:
            self.host.run(command)


HOST_STEPS: Mapping[Action, Callable[[ServiceHostStep], None]] = {
    Action.SAVE_FILES: ServiceHostStep.save,
    Action.COPY_LAB_KEYS: ServiceHostStep.copy_lab_keys,
    Action.WRITE_FILES: ServiceHostStep.write,
    Action.TEST_SERVICE: ServiceHostStep.test,
    Action.RESTART_SERVICE: ServiceHostStep.restart,
    Action.CHECK_SERVICE: ServiceHostStep.check,
    Action.DISCARD_SAVED: ServiceHostStep.finish,
}
