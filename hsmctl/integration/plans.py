"""Makes, changes and removes an integration: the plans, and how their steps are run."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.findings import FindingLevel
from hsmctl.base.polling import Wait
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.operation import OperationFailed, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.integration.host_fit import with_library, with_product
from hsmctl.integration.host_steps import HOST_STEPS, ServiceHostStep
from hsmctl.integration.io.shell_host import ServiceHost, ServiceHosts
from hsmctl.integration.key_steps import (
    KEY_STEPS,
    KeyPlanner,
    ServiceCertificateInputs,
    ServiceKeyStep,
    generated_label,
)
from hsmctl.integration.records import IntegrationRecords, records_on
from hsmctl.integration.rules import oracle
from hsmctl.integration.rules.file_parts import differences, file_changes
from hsmctl.integration.rules.files import NO_FILE_REPLACED, foreign_files, foreign_finding, own_parts, parts_of
from hsmctl.integration.rules.finding import required, unread
from hsmctl.integration.rules.host import HostFile, ServiceState, main_file
from hsmctl.integration.rules.host_checks import access_finding, limit_findings
from hsmctl.integration.rules.integration import SERVERS, HsmLibrary, Integration, Product
from hsmctl.integration.rules.libraries import choose_library
from hsmctl.integration.rules.options import IntegrationOptions, check_options, check_options_fit
from hsmctl.integration.rules.other_sites import NO_SITE_HIDDEN
from hsmctl.integration.rules.plain_text import check_text
from hsmctl.integration.rules.steps import IntegrationAction, IntegrationChange, host_steps
from hsmctl.integration.rules.web_servers import CHROOT
from hsmctl.integration.server_configuration import other_sites
from hsmctl.integration.service_keys import ServiceKeys, find_replicas, open_keys, planned_keys
from hsmctl.integration.surroundings import Surroundings
from hsmctl.integration.token_environment import configured_values, token_values

_LIBP11_PIN = 32
"""The engine cuts a longer PIN, so every login would count as a wrong one."""
_WITH_LOGIN = (*KEY_STEPS, IntegrationAction.COPY_LAB_KEYS, IntegrationAction.WRITE_FILES)
_REQUIREMENTS = {
    "cluster": ("the cluster can be read", "cannot read the cluster"),
    "client": ("the CloudHSM client is configured", "the CloudHSM client is not configured correctly"),
    "access": ("the service's user can load the library", "the service's user cannot load the library"),
    "workers": ("the cluster accepts a connection from every worker", "too many worker processes"),
    "sessions": ("every thread can have a session", "too many threads"),
    "Oracle": ("AWS supports this release of Oracle", "AWS does not support this release of Oracle"),
    "library": ("Oracle finds only one library", "Oracle may load the wrong library"),
    "wallet": ("the database has no other key store", "the database has another key store"),
}


@dataclass(frozen=True, slots=True)
class PlannedIntegration:
    """A plan with the changes of its files."""

    plan: Plan
    differences: Mapping[str, str] = field(default_factory=dict)
    """The lines that change, by path, without secrets."""


class IntegrationPlans(Service):
    """Plans changes of integrations, and runs their steps."""

    def apply(self, options: IntegrationOptions) -> PlannedIntegration:
        """Plan to make an integration, or to bring one to its record and these options.

        Raises:
            UsageError: an option is missing or not valid.
            Conflict: the host or a key does not allow it.
            Denied: hsmctl is not root on the host, or the PIN was refused.
        """
        check_options(options)
        name = self.use(IntegrationRecords).host_named(options.host)
        with self.use(ServiceHosts).open(name) as host:
            host.check_root()
            present = records_on(host, name)
            before = next((each for each in present if each.name == options.name), None)
            integration = self._fitted(_wanted(replace(options, host=name), before), options, before, host)
            _check_alone(integration, present)
            hsm = open_keys(self.connection, integration, options.password_file)
            new_labels = (generated_label(integration, kind) for kind in options.generate)
            keys = KeyPlanner(self.connection, hsm.with_names((*options.keys, *new_labels)), options)
            integration = keys.with_keys(_logged_in(integration, keys.hsm))
            change = IntegrationChange(integration=integration, before=before, password_file=options.password_file)
            if options.certificates.csr_folder:
                return self._requests(change, keys)
            return self._set_up(change, keys, host)

    def remove(self, name: str, host_name: str) -> Plan:
        """Plan to take back everything that hsmctl wrote on the host. The HSM is not asked."""
        one = self.use(IntegrationRecords).find(name, host_name)
        with self.use(ServiceHosts).open(one.host) as host:
            host.check_root()
            service = host.service(one)
            change = IntegrationChange(integration=one, before=one, removes=True, running=bool(service.processes))
            present = host.files.read(change.paths, dangling=True)
        files = file_changes(name, own_parts(one, present), (), present)
        kept = (
            f"{path} is kept, because hsmctl did not write it"
            for path in foreign_files(one, parts_of(one), one, present)
        )
        warnings = (*_removal_warnings(one), *kept)
        return self._plan(f"remove {one}", change, host_steps(change, files, service), (), warnings)

    def _fitted(
        self, one: Integration, options: IntegrationOptions, before: Integration | None, host: ServiceHost
    ) -> Integration:
        """The integration with its token, and with what the host has."""
        moved = bool(before is None or options.cluster or options.token)
        one = with_product(self._placed(one, options) if moved else one, host)
        software = host.software()
        if one.token and one.product is not Product.ORACLE:
            names = (*one.token_variables, *configured_values(self.connection, one))
            one = replace(one, token_variables=tuple(dict.fromkeys(names)))
        one = replace(one, variables={}) if one.token else one
        hsm_type = self.account.cluster(one.cluster_id).hsm_type if one.on_cloudhsm else ""
        kept = before.library if before and before.on_cloudhsm == one.on_cloudhsm else None
        return with_library(one, choose_library(one, options.library or kept, software, hsm_type), software)

    def _placed(self, one: Integration, options: IntegrationOptions) -> Integration:
        replica = find_replicas(self.connection, options.cluster, options.token)[0]
        entry = self.connection.login_entry(replica)
        token = "" if replica.is_single_hsm else replica.name
        if (replica.cluster_id or token) == (one.cluster_id or one.token):
            return one
        user = options.crypto_user or entry.user
        module = options.module
        one = replace(one, cluster_id=replica.cluster_id, token=token, crypto_user=user, module=module, token_slot=None)
        one = replace(one, token_variables=())
        if not token:
            return replace(one, token_label=one.name, variables={"SOFTHSM2_CONF": f"{one.lab_folder}/softhsm2.conf"})
        if replica.cluster_id or not isinstance(entry, TokenEntry):
            return one
        return replace(one, module=module or entry.module, token_slot=entry.slot)

    def _requests(self, change: IntegrationChange, keys: KeyPlanner) -> PlannedIntegration:
        one = change.integration
        later = f"{one.host} is not changed; when the CA has signed, give --cert FILE instead of --csr-out"
        title = f"request certificates for {one}"
        return PlannedIntegration(self._plan(title, change, keys.steps(one), keys.preconditions(one), [later]))

    def _set_up(self, change: IntegrationChange, keys: KeyPlanner, host: ServiceHost) -> PlannedIntegration:
        service = host.service(change.integration)
        one = change.integration
        _check_service(one, service)
        one = one if change.before else replace(one, started=not service.processes)
        values = token_values(self.connection, host, one)
        check_text(one, values)
        one, beside, told = _beside_others(one, change.before, host)
        change = replace(change, integration=one, running=bool(service.processes))
        present = host.files.read(change.paths, dangling=True)
        files = file_changes(one.name, own_parts(change.before, present), parts_of(one, keys.hsm.pin, values), present)
        foreign = foreign_files(one, parts_of(one), change.before, present)
        around = Surroundings(self.connection, host, one)
        found = [*around.findings(), access_finding(one, host.closed_to(one.user, around.needed_files()))]
        found += [each for each in limit_findings(service) if each.fix and one.cluster_id]
        needed = [required(*_REQUIREMENTS[each.what], [each]) for each in found if each.level is not FindingLevel.WARN]
        warnings = [f"{each.says} (" + each.fix + ")" for each in found if each.level is FindingLevel.WARN]
        plan = self._plan(
            f"{'update' if change.before else 'set up'} {one}: {one.product} with {one.library}",
            change,
            (*keys.steps(one), *host_steps(change, files, service)),
            (*beside, required(*NO_FILE_REPLACED, [foreign_finding(one, foreign)]), *needed, *keys.preconditions(one)),
            (*told, *warnings, *keys.warnings(one), *_warnings(change, present)),
        )
        own = {path: each for path, each in files.items() if path not in foreign}
        return PlannedIntegration(plan, differences(own, parts_of(one), present))

    def _plan(
        self,
        title: str,
        change: IntegrationChange,
        steps: Iterable[Step],
        preconditions: Iterable[Precondition],
        warnings: Iterable[str],
    ) -> Plan:
        context = self.context
        if change.integration.cluster_id:
            title += f" for {change.integration.cluster_id}"
        return Plan(
            title=title,
            region=context.region or "",
            account=context.account_id or "",
            made_at=self.clock.now(),
            cluster_id=None,
            subject=f"integration-{change.integration.host}-{change.integration.name}",
            noun="integration",
            steps=tuple(map(change.carried_by, steps)),
            preconditions=tuple(preconditions),
            warnings=tuple(warnings),
        )

    def playbook(self) -> Playbook:
        """How the steps are run. One that was interrupted is run again."""
        on_hsm, on_host = (Runner(run, lambda _, __: None, uses=_uses) for run in (self._on_hsm, self._on_host))
        return Playbook({**dict.fromkeys(KEY_STEPS, on_hsm), **dict.fromkeys(HOST_STEPS, on_host)})

    def _on_hsm(self, step: Step, found: StepResults) -> Wait[StepResults]:
        yield from ()
        change = IntegrationChange.of(step, found)
        hsm = planned_keys(self.connection, change)
        try:
            return KEY_STEPS[step.action](ServiceKeyStep(self.connection, hsm, change.integration, step))
        except (Conflict, UsageError) as error:
            # The fix is another option, and so another plan, which uses the keys that this one has created.
            raise OperationFailed(error.what, error.why, error.hint) from error

    def _on_host(self, step: Step, found: StepResults) -> Wait[StepResults]:
        yield from ()
        change = IntegrationChange.of(step, found)
        with self.use(ServiceHosts).open(change.integration.host) as host:
            ServiceHostStep(self.connection, host, change, step).run()
        return {}


def _uses(step: Step, found: StepResults) -> Uses:
    """Certificates are in the plan. A cluster is found by its id, whatever the name of its token."""
    change = IntegrationChange.of(step, found)
    one = change.integration
    logs_in = step.action in _WITH_LOGIN and not change.removes
    token = one.token if logs_in and not one.cluster_id else ""
    path = ca_token = ""
    if step.action in (IntegrationAction.REQUEST_CERTIFICATE, IntegrationAction.ISSUE_CERTIFICATE):
        inputs = ServiceCertificateInputs.of(step.inputs)
        path = inputs.path or ""
        ca_token = inputs.ca_token or ""
    return Uses(
        files=(change.password_file if logs_in else "", path),
        clients=(one.host,) if step.action in HOST_STEPS else (),
        tokens=(token, ca_token),
    )


def _wanted(options: IntegrationOptions, before: Integration | None) -> Integration:
    """The record with the values of the options."""
    one = before or _new(options)
    unit = options.unit.removesuffix(".service")
    home = options.home.rstrip("/")
    if before and any(
        new and new != old for new, old in ((options.product, one.product), (unit, one.unit), (home, one.home))
    ):
        raise Conflict(f"{one} exists", "its product, service and folder cannot be changed", one.command("remove"))
    check_options_fit(options, one.product)
    kept = ("crypto_user", "listen", "server_names", "upstream", "user", "module")
    one = replace(one, **{name: getattr(options, name) for name in kept if getattr(options, name)})
    if one.product in SERVERS and not one.server_names:
        raise UsageError(f"{one.name} has no server name", "its site and certificate need one", "--server-name NAME")
    return replace(one, unit=one.unit or unit, home=one.home or home)


def _new(options: IntegrationOptions) -> Integration:
    if options.product is None:
        why = f"it does not exist on {options.host}, and creating it requires --product"
        raise UsageError(f"no integration {options.name}", why, f"--product {'|'.join(Product)}")
    listen = "443" if options.product in SERVERS else ""
    return Integration(name=options.name, host=options.host, product=options.product, listen=listen)


def _logged_in(one: Integration, hsm: ServiceKeys) -> Integration:
    """Log in once, because every worker would try a wrong PIN and so lock the user, and add the token's names."""
    if one.library is HsmLibrary.PKCS11_ENGINE and len(hsm.pin.encode()) > _LIBP11_PIN:
        why = f"{one.library} reads {_LIBP11_PIN} bytes, including the user's name"
        raise Conflict("the PIN is too long", why, "install pkcs11-provider, or use a shorter password")
    facts = hsm.describe_token()
    if not one.token:
        return one
    slot = facts.slot_id if one.library is HsmLibrary.SUNPKCS11 else one.token_slot
    return replace(one, token_label=facts.label, token_slot=slot)


def _beside_others(
    one: Integration, before: Integration | None, host: ServiceHost
) -> tuple[Integration, list[Precondition], list[str]]:
    """The integration as it fits the other sites of its server, whether it hides one, and the warnings."""
    if one.product not in SERVERS:
        return one, [], []
    try:
        sites = other_sites(host, replace(one, shares_port=False, opens_port=False), before)
    except Conflict as error:
        return one, [required(*NO_SITE_HIDDEN, [unread("other sites", error)])], []
    needed = [required(*NO_SITE_HIDDEN, [sites.finding()])]
    needed += [
        required(
            f"clients can reach the site on port {one.port}",
            f"clients could not reach the site on port {one.port}",
            [each],
        )
        for each in sites.obstacles()
    ]
    one = replace(one, shares_port=sites.has_listen, opens_port=sites.lacks_listen)
    return one, needed, list(sites.warnings()) if all(each.holds for each in needed) else []


def _check_alone(one: Integration, present: Sequence[Integration]) -> None:
    for other in (each for each in present if each.name != one.name):
        if (one.unit and one.unit == other.unit) or one.product is other.product is Product.ORACLE:
            what = f"{one.unit or one.product} on {one.host} already has the integration {other.name}"
            raise Conflict(what, "a service can use only one library and one PIN", other.command("show"))
        if one.port and one.port == other.port and len({one.address, other.address} - {""}) < 2:
            raise Conflict(f"port {one.port} is in use", f"{other} listens on it", "--listen PORT")


def _check_service(one: Integration, service: ServiceState) -> None:
    if one.unit and not service.known:
        why = "systemd has no such unit" if one.systemd else "systemd is not running, and no init script was found"
        hint = "name its unit with --unit" if one.systemd else "--product java or pkcs11 needs no service"
        raise Conflict(f"no service {one.unit} on {one.host}", why, hint)


def _warnings(change: IntegrationChange, present: Mapping[str, HostFile]) -> Iterator[str]:
    one = change.integration
    if one.product is Product.ORACLE:
        yield from (*oracle.next_statements(one.crypto_user), oracle.DATA_LOSS)
    elif change.before is None or change.before.crypto_user != one.crypto_user:
        user = one.crypto_user or one.token
        hint = "; --crypto-user names a user for this service alone" if one.crypto_user else ""
        yield f"the PIN of {user} is stored on {one.host}, and allows the use of all keys of {user}{hint}"
    if one.product is Product.HAPROXY and re.search(f"^{CHROOT}", present[main_file(one)].content, re.MULTILINE):
        yield "HAProxy's chroot is disabled, because its workers must open the library's files"


def _removal_warnings(one: Integration) -> Iterator[str]:
    if one.product is Product.ORACLE:
        yield "the database cannot open its key store afterwards, and so cannot read encrypted data"
        yield f"the master keys stay on the HSM; {oracle.DATA_LOSS}"
    if one.listen:
        yield f"{', '.join(one.server_names)} is no longer served on port {one.port}"
    if one.keys:
        yield f"the keys stay on the HSM: {', '.join(key.label for key in one.keys)}"
