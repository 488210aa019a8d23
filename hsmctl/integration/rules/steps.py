"""The steps that change a host, and the values that every step of an integration carries."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.base.text_format import counted
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.integration.rules.file_parts import FileChanges
from hsmctl.integration.rules.files import paths_of
from hsmctl.integration.rules.host import ServiceState
from hsmctl.integration.rules.host_commands import HostCommand, bare_tests, configuration_tests
from hsmctl.integration.rules.integration import FOLDER, OPENSSL_SERVERS, SERVERS, Integration, parse_record, record_of


class IntegrationAction(StrEnum):
    """The steps that change integrations; the journal stores these words."""

    REQUEST_CERTIFICATE = "request-certificate"
    ISSUE_CERTIFICATE = "issue-certificate"
    STORE_CERTIFICATE = "store-certificate"
    SAVE_FILES = "save-files"
    COPY_LAB_KEYS = "copy-lab-keys"
    WRITE_FILES = "write-files"
    TEST_SERVICE = "test-service"
    RESTART_SERVICE = "restart-service"
    CHECK_SERVICE = "check-service"
    DISCARD_SAVED = "discard-saved"


_READ_AT_START = ("pin", "environment", "openssl.cnf")


@dataclass(frozen=True, kw_only=True)
class _ChangeInputs(Inputs):
    """Of every step: two records, and flags that are `yes` or empty."""

    integration: str
    before: str
    removes: str
    running: str
    password_file: str


@dataclass(frozen=True, kw_only=True)
class RestartInputs(Inputs):
    """Of the step that restarts the service."""

    verb: str
    """restart, reload or stop."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IntegrationChange:
    """An integration that is made, changed or removed."""

    integration: Integration
    before: Integration | None = None
    removes: bool = False
    running: bool = False
    """Whether its service was running."""
    password_file: str = ""

    @classmethod
    def of(cls, step: Step, found: Mapping[str, str]) -> IntegrationChange:
        """The change that a step belongs to, with the certificates that earlier steps made."""
        inputs = _ChangeInputs.of(step.inputs)
        planned = parse_record(inputs.integration)
        keys = (replace(key, certificate=found.get(f"{key.kind}.crt", key.certificate)) for key in planned.keys)
        return cls(
            integration=replace(planned, keys=tuple(keys)),
            before=parse_record(inputs.before) if inputs.before else None,
            removes=bool(inputs.removes),
            running=bool(inputs.running),
            password_file=inputs.password_file,
        )

    def carried_by(self, step: Step) -> Step:
        """The step with the inputs that `of` reads."""
        inputs = _ChangeInputs(
            integration=record_of(self.integration),
            before=record_of(self.before) if self.before else "",
            removes="yes" if self.removes else "",
            running="yes" if self.running else "",
            password_file=self.password_file,
        )
        return replace(step, inputs={**inputs.stored(), **step.inputs})

    @property
    def after(self) -> Integration | None:
        """What the host has afterwards."""
        return None if self.removes else self.integration

    @property
    def paths(self) -> list[str]:
        """Every file that can change."""
        return paths_of(self.before, self.after)

    @property
    def saved(self) -> str:
        """The folder with the copies of these files."""
        return f"{FOLDER}/.{self.integration.name}.before"

    @property
    def tests(self) -> list[HostCommand]:
        """The tests of the changed configuration."""
        return list((bare_tests if self.removes else configuration_tests)(self.integration))


def host_steps(change: IntegrationChange, files: FileChanges, service: ServiceState) -> Iterator[Step]:
    """Save, write, test, restart and check."""
    one = change.integration
    yield Step(action=IntegrationAction.SAVE_FILES, says="back up the current files, to restore them if a test fails")
    if one.lab_folder and not change.removes:
        yield Step(
            action=IntegrationAction.COPY_LAB_KEYS, says=f"give {one.user} a copy of the lab's keys in {one.lab_folder}"
        )
    yield Step(
        action=IntegrationAction.WRITE_FILES,
        says=_writing(one, files),
        effect=Effect.DESTROY if change.removes else Effect.CHANGE,
        undone_by="integration apply" if change.removes else "",
    )
    if change.tests and (service.known or not change.removes):
        tests = " and ".join(dict.fromkeys(test.says for test in change.tests))
        yield Step(
            action=IntegrationAction.TEST_SERVICE, says=f"test the configuration with {tests}", effect=Effect.WAIT
        )
    if service.known:
        verb = _verb(change, files, service)
        says = f"{verb} {one.unit}"
        if not change.running:
            says = f"leave {one.unit} stopped" if change.removes else f"start {one.unit}"
        yield Step(action=IntegrationAction.RESTART_SERVICE, says=says, inputs=RestartInputs(verb=verb).stored())
    if one.product in SERVERS and not change.removes:
        says = f"check that port {one.port} completes a TLS handshake with each key"
        yield Step(action=IntegrationAction.CHECK_SERVICE, says=says, effect=Effect.WAIT)
    also = f" and {one.lab_folder}" if change.removes and one.lab_folder else ""
    yield Step(action=IntegrationAction.DISCARD_SAVED, says=f"delete the saved files{also}")


def _writing(integration: Integration, files: FileChanges) -> str:
    told = []
    for verb, wanted in (("write", True), ("delete", False)):
        paths = [path for path, change in files.items() if bool(change) is wanted]
        named = [path for path in paths if not path.startswith(f"{integration.path()}/")]
        if own := len(paths) - len(named):
            named.append(f"{counted(own, 'file')} in {integration.path()}")
        told += [f"{verb} {', '.join(named)}"] if named else []
    return "; ".join(told)


def _verb(change: IntegrationChange, files: FileChanges, service: ServiceState) -> str:
    """A reload keeps connections, but also the environment, the login, and the keys that the library has listed."""
    one = change.integration
    before = change.before
    if change.removes:
        return "restart" if change.running and (service.enabled or not one.started) else "stop"
    reloads = (
        one.product in OPENSSL_SERVERS
        and before is not None
        and (before.listen, {key.identity for key in before.keys}) == (one.listen, {key.identity for key in one.keys})
        and any(each.has_module for each in service.processes)
        and all(path.startswith(f"{one.path()}/") or f"/zz-hsmctl-{one.name}." in path for path in files)
        and not any(one.path(name) in files for name in _READ_AT_START)
    )
    return "reload" if reloads else "restart"
