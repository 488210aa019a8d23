"""Defines the inputs that every step of an integration carries, and decides what the steps on its host do.

Each step carries the whole `IntegrationChange` as strings, so that another process can resume the operation.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Step
from hsmctl.integration.rules.file_parts import FileChanges
from hsmctl.integration.rules.files import paths_of
from hsmctl.integration.rules.host import FILES_READ_ONLY_AT_START, ServiceState
from hsmctl.integration.rules.host_commands import HostCommand, configuration_tests, tests_after_removal
from hsmctl.integration.rules.integration import (
    FOLDER,
    OPENSSL_SERVERS,
    SERVERS,
    Integration,
    ServiceKey,
    format_record,
    parse_record,
)

STARTED_MEANWHILE: Mapping[str, str] = {"service": "had been started since the plan was made"}
"""The result of a restart that has found the service running, although it was stopped at the time of the plan."""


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


@dataclass(frozen=True, kw_only=True)
class IntegrationInputs(Inputs):
    """The stored form of an `IntegrationChange`.

    `integration` and `before` are records as JSON; `before` is empty for a new integration. `removes`, `running` and
    `has_site` are `yes` or empty.
    """

    integration: str
    before: str
    removes: str
    running: str
    password_file: str
    has_site: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class IntegrationChange:
    """The creation, update or removal of an integration."""

    integration: Integration
    """The new settings or, for a removal, those that are removed."""
    before: Integration | None = None
    """The settings that the host had when the plan was made; None for a new integration."""
    removes: bool = False
    running: bool = False
    """Whether the service was running when the plan was made."""
    has_site: bool = False
    """Whether the server's configuration had the site of `before` when the plan was made."""
    started_meanwhile: bool = False
    """Whether an earlier step has the result `STARTED_MEANWHILE`."""
    password_file: str = ""
    """The file with the password of the crypto user; empty for the context's, or a prompt."""
    replaced: tuple[ServiceKey, ...] = ()
    """The keys whose certificate on the token an earlier step has replaced, each with the certificate that it had."""

    @classmethod
    def of(cls, step: Step, earlier_results: Mapping[str, str]) -> IntegrationChange:
        """Rebuild the change from a step's inputs, with the certificates that earlier steps have issued."""
        inputs = IntegrationInputs.of(step.inputs)
        planned = parse_record(inputs.integration)
        keys = (
            replace(key, certificate=earlier_results.get(f"{key.kind}.crt", key.certificate)) for key in planned.keys
        )
        return cls(
            integration=replace(planned, keys=tuple(keys)),
            before=parse_record(inputs.before) if inputs.before else None,
            removes=bool(inputs.removes),
            running=bool(inputs.running),
            has_site=bool(inputs.has_site),
            started_meanwhile=STARTED_MEANWHILE.keys() <= earlier_results.keys(),
            password_file=inputs.password_file,
            replaced=tuple(
                replace(key, certificate=pem)
                for key in planned.keys
                if (pem := earlier_results.get(f"replaced-{key.kind}.crt"))
            ),
        )

    def attach_to_step(self, step: Step) -> Step:
        """Return the step with this change added to its inputs, from which `of` reads it back."""
        inputs = IntegrationInputs(
            integration=format_record(self.integration),
            before=format_record(self.before) if self.before else "",
            removes="yes" if self.removes else "",
            running="yes" if self.running else "",
            has_site="yes" if self.has_site else "",
            password_file=self.password_file,
        )
        return replace(step, inputs={**inputs.stored(), **step.inputs})

    @property
    def after(self) -> Integration | None:
        """The settings that the host has after the change; None for a removal."""
        return None if self.removes else self.integration

    @property
    def served_names(self) -> tuple[str, ...]:
        """The names that the site already has on its new address and port."""
        if self.before and self.has_site and self.before.listen == self.integration.listen:
            return self.before.server_names
        return ()

    @property
    def extends_site(self) -> bool:
        """Whether the site gains a name, an address or a port, and so can take requests from another."""
        if self.removes or self.integration.product not in SERVERS:
            return False
        return not set(self.integration.server_names) <= set(self.served_names)

    @property
    def paths(self) -> list[str]:
        """The path of every file that the change can write or delete."""
        return paths_of(self.before, self.after)

    @property
    def saved(self) -> str:
        """The folder on the host that holds the backup of those files during the change."""
        return f"{FOLDER}/.{self.integration.name}.before"

    @property
    def tests(self) -> list[HostCommand]:
        """The commands that test the changed configuration."""
        return list((tests_after_removal if self.removes else configuration_tests)(self.integration))


def describe_writes(integration: Integration, files: FileChanges) -> str:
    """Describe the files that are written and deleted; those in the integration's folder are only counted."""
    phrases = []
    for verb, is_write in (("write", True), ("delete", False)):
        paths = [path for path, change in files.items() if bool(change) is is_write]
        descriptions = [path for path in paths if not path.startswith(f"{integration.path()}/")]
        if count_in_folder := len(paths) - len(descriptions):
            descriptions.append(f"{pluralize(count_in_folder, 'file')} in {integration.path()}")
        phrases += [f"{verb} {', '.join(descriptions)}"] if descriptions else []
    return "; ".join(phrases)


def count_writes(files: FileChanges) -> str:
    """Say how many files are written and deleted, such as `write 1 file, and delete 9 files`."""
    written_count = sum(map(bool, files.values()))
    counts = {"write": written_count, "delete": len(files) - written_count}
    return ", and ".join(f"{verb} {pluralize(count, 'file')}" for verb, count in counts.items() if count)


def choose_service_verb(change: IntegrationChange, files: FileChanges, service: ServiceState) -> str:
    """Choose whether the service is reloaded or restarted. A restart also starts a stopped service.

    A reload keeps connections, but also the old environment, login and the library's list of keys.
    """
    integration = change.integration
    before = change.before
    if change.removes:
        return "restart"
    reload_suffices = (
        integration.product in OPENSSL_SERVERS
        and before is not None
        and (before.listen, {key.identity for key in before.keys})
        == (integration.listen, {key.identity for key in integration.keys})
        and any(process.has_module for process in service.processes)
        and not service.outdated
        and all(
            path.startswith(f"{integration.path()}/") or f"/zz-hsmctl-{integration.name}." in path for path in files
        )
        and not any(integration.path(name) in files for name in FILES_READ_ONLY_AT_START)
    )
    return "reload" if reload_suffices else "restart"
