"""Builds the plans of `integration apply` and `integration remove`.

Planning only reads: it merges the options into the record, inspects the host and the HSM, and returns steps,
preconditions and warnings. The steps are in `key_steps.py` and `host_steps.py`.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from hsmctl.base.errors import AlreadyExists, Conflict, UsageError
from hsmctl.base.findings import FindingLevel
from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.connection import Service
from hsmctl.integration.edit_guards import edit_guards
from hsmctl.integration.host_fit import add_library_settings, add_product_settings
from hsmctl.integration.host_steps import HOST_STEPS, host_steps
from hsmctl.integration.io.shell_host import ServiceHost, ServiceHosts
from hsmctl.integration.key_steps import (
    KEY_STEPS,
    KeyPlanner,
    generated_label,
)
from hsmctl.integration.own_user import own_user_checks
from hsmctl.integration.records import IntegrationRecords, as_served, check_no_clash, read_records
from hsmctl.integration.rules import oracle
from hsmctl.integration.rules.file_parts import differences, file_changes
from hsmctl.integration.rules.files import NO_FILE_REPLACED, foreign_files, foreign_finding, own_parts, parts_of
from hsmctl.integration.rules.finding import required, unread
from hsmctl.integration.rules.host import HostFile, ServiceState, main_file
from hsmctl.integration.rules.host_checks import limit_findings
from hsmctl.integration.rules.integration import LOCAL_FILES, SERVERS, HsmLibrary, Integration, Product
from hsmctl.integration.rules.libraries import LIBP11_MAX_PIN_BYTES, choose_library
from hsmctl.integration.rules.listeners import ANY, normalize_address
from hsmctl.integration.rules.local_edits import NO_EDIT_LOST, LocalEdits
from hsmctl.integration.rules.options import IntegrationOptions, check_options, check_options_fit
from hsmctl.integration.rules.other_sites import NO_SITE_HIDDEN
from hsmctl.integration.rules.plain_text import check_text
from hsmctl.integration.rules.steps import IntegrationChange
from hsmctl.integration.rules.web_servers import CHROOT, has_site
from hsmctl.integration.server_configuration import other_sites, serves_other_sites
from hsmctl.integration.service_keys import ServiceKeys, find_replicas, open_keys
from hsmctl.integration.surroundings import EnvironmentChecks, preconditions_of
from hsmctl.integration.token_environment import configured_values, token_values


@dataclass(frozen=True, slots=True)
class PlannedIntegration:
    """A plan, and the diff of each file that it changes."""

    plan: Plan
    differences: Mapping[str, str] = field(default_factory=dict)
    """The lines that change, by path, without secrets."""


class IntegrationPlans(Service):
    """Plans changes of integrations."""

    def apply(self, options: IntegrationOptions) -> PlannedIntegration:
        """Plan to create an integration, or to update or repair one from its record and these options.

        With --csr-out the plan only creates keys and signing requests; otherwise it also sets up the host.

        Raises UsageError if an option is missing or invalid, Conflict if the host or a key does not allow the change,
        and Denied if hsmctl is not root on the host or the PIN was refused.
        """
        check_options(options)
        host_name = self.use(IntegrationRecords).choose_host(options.host)
        with self.use(ServiceHosts).open(host_name) as host:
            host.check_root()
            host_records = read_records(host, host_name)
            before = next((record for record in host_records if record.name == options.name), None)
            integration = self._complete_settings(
                _merge_options(replace(options, host=host_name), before), options, before, host
            )
            check_no_clash(integration, host_records)
            service_keys = open_keys(self.connection, integration, options.password_file)
            new_labels = (generated_label(integration, kind) for kind in options.generate)
            served = as_served(host, [before]) if before and options.certificates.files else ()
            served_pem = "".join(key.certificate for installed in served for key in installed.keys)
            key_planner = KeyPlanner(
                self.connection, service_keys.with_names((*options.keys, *new_labels)), options, before, served_pem
            )
            integration = key_planner.choose_keys(_verify_login(integration, key_planner.hsm))
            change = IntegrationChange(integration=integration, before=before, password_file=options.password_file)
            if options.certificates.csr_folder:
                return self._plan_csrs(change, key_planner)
            return self._plan_setup(change, key_planner, host)

    def remove(self, name: str, host_name: str) -> Plan:
        """Plan to remove everything that hsmctl wrote on the host for this integration. The HSM is not contacted.

        A service that hsmctl started is stopped again, unless it is enabled at boot or serves other sites.
        """
        integration = self.use(IntegrationRecords).find(name, host_name)
        with self.use(ServiceHosts).open(integration.host) as host:
            host.check_root()
            service = host.service(integration)
            change = IntegrationChange(
                integration=integration, before=integration, removes=True, running=bool(service.processes)
            )
            host_files = host.files.read(change.paths, dangling=True)
            local_files = host.files.find(integration.path(), LOCAL_FILES)
            is_needed = service.enabled or not integration.started or serves_other_sites(host, integration)
        files = file_changes(name, own_parts(integration, host_files), (), host_files)
        kept_file_warnings = (
            f"{path} is kept, because hsmctl did not write it"
            for path in (*foreign_files(integration, parts_of(integration), integration, host_files), *local_files)
        )
        edits = LocalEdits(integration, integration, None, host_files)
        warnings = (*_removal_warnings(integration), *edits.warnings(), *kept_file_warnings)
        steps = host_steps(change, files, service, stops=not (change.running and is_needed))
        return self._build_plan(f"remove {integration}", change, steps, (), warnings)

    def _complete_settings(
        self, integration: Integration, options: IntegrationOptions, before: Integration | None, host: ServiceHost
    ) -> Integration:
        """Return the integration with its cluster or token, its product's settings, and a library.

        Of a token's environment variables, only the names are recorded (`token_variables`), because the values can be
        secret; `variables` is emptied for that reason.

        The previous library is dropped if the keys move to or from a real CloudHSM cluster (`on_cloudhsm`), which needs
        other libraries.
        """
        may_change_token = bool(before is None or options.cluster or options.token)
        integration = add_product_settings(
            self._assign_token(integration, options) if may_change_token else integration, host
        )
        software = host.software()
        if integration.token and integration.product is not Product.ORACLE:
            variable_names = (*integration.token_variables, *configured_values(self.connection, integration))
            integration = replace(integration, token_variables=tuple(dict.fromkeys(variable_names)))
        integration = replace(integration, variables={}) if integration.token else integration
        hsm_type = self.account.cluster(integration.cluster_id).hsm_type if integration.on_cloudhsm else ""
        previous_library = before.library if before and before.on_cloudhsm == integration.on_cloudhsm else None
        return add_library_settings(
            integration, choose_library(integration, options.library or previous_library, software, hsm_type), software
        )

    def _assign_token(self, integration: Integration, options: IntegrationOptions) -> Integration:
        """Return the integration with the cluster or token that the options select.

        A cluster of the lab (`is_single_hsm`) has a cluster id but no token name. The service uses its own SoftHSM copy
        of the keys, which `SOFTHSM2_CONF` points to.

        A real CloudHSM cluster has both an id and a token name, and needs nothing more here.

        Any other PKCS#11 token has only a name.
        """
        replica = find_replicas(self.connection, options.cluster, options.token)[0]
        token = "" if replica.is_single_hsm else replica.name
        if (replica.cluster_id or token) == (integration.cluster_id or integration.token):
            return integration
        user = options.crypto_user or self.connection.logins.find(replica).user
        module = options.module
        integration = replace(
            integration, cluster_id=replica.cluster_id, token=token, crypto_user=user, module=module, token_slot=None
        )
        integration = replace(integration, token_variables=())
        if not token:
            return replace(
                integration,
                token_label=integration.name,
                variables={"SOFTHSM2_CONF": f"{integration.lab_folder}/softhsm2.conf"},
            )
        entry = next((entry for entry in self.context.tokens if entry.name == replica.name), None)
        if replica.cluster_id or entry is None:
            return integration
        return replace(integration, module=module or entry.module, token_slot=entry.slot)

    def _plan_csrs(self, change: IntegrationChange, key_planner: KeyPlanner) -> PlannedIntegration:
        """Plan for `--csr-out`: create missing keys and write signing requests, without changing the host."""
        integration = change.integration
        next_step = f"{integration.host} is not changed; when the CA has signed, give --cert FILE instead of --csr-out"
        title = f"request certificates for {integration}"
        later_checks = own_user_checks(integration, change.before, key_planner.options, key_planner.hsm)
        warnings = [f"before --cert, {check.problem}: {check.why}" for check in later_checks if not check.holds]
        return PlannedIntegration(
            self._build_plan(
                title,
                change,
                key_planner.steps(integration),
                key_planner.preconditions(integration),
                [*warnings, next_step],
            )
        )

    def _plan_setup(self, change: IntegrationChange, key_planner: KeyPlanner, host: ServiceHost) -> PlannedIntegration:
        """Plan the full set-up or update: the keys, the files on the host, and the restart of the service."""
        service = host.service(change.integration)
        integration = change.integration
        _check_service_exists(integration, service)
        # A new integration notes whether hsmctl has to start the service, so that a removal can stop it again.
        integration = integration if change.before else replace(integration, started=not service.processes)
        values = token_values(self.connection, host, integration)
        check_text(integration, values)
        before = change.before
        host_files = host.files.read(change.paths, dangling=True)
        change = replace(
            change,
            integration=replace(integration, includes_local=True),
            running=bool(service.processes),
            has_site=before is not None and has_site(before, parts_of(before), host_files),
        )
        integration, site_preconditions, site_warnings = _check_other_sites(change, host)
        change = replace(change, integration=integration)
        edits = LocalEdits(integration, before, integration, host_files)
        if integration.product in SERVERS:
            site_preconditions.append(required(*NO_EDIT_LOST, [edits.finding()]))
        files = file_changes(
            integration.name,
            own_parts(change.before, host_files),
            edits.merge_into(parts_of(integration, key_planner.hsm.pin, values)),
            host_files,
        )
        foreign_paths = foreign_files(integration, parts_of(integration), change.before, host_files)
        findings = EnvironmentChecks(self.connection, host, integration).findings_with_access()
        findings += [finding for finding in limit_findings(service) if finding.fix and integration.cluster_id]
        warnings = [f"{finding.says}; " + finding.fix for finding in findings if finding.level is FindingLevel.WARN]
        kept_issuers = key_planner.kept_issuers(integration)
        plan = self._build_plan(
            f"{'update' if change.before else 'set up'} {integration}: "
            f"{integration.product} with {integration.library}",
            change,
            (*key_planner.steps(integration), *host_steps(change, files, service, kept=kept_issuers)),
            (
                *own_user_checks(integration, before, key_planner.options, key_planner.hsm),
                *site_preconditions,
                *edit_guards(edits, key_planner.options.certificates),
                required(*NO_FILE_REPLACED, [foreign_finding(integration, foreign_paths)]),
                *preconditions_of(findings),
                *key_planner.preconditions(integration),
                *key_planner.certificate_guards(integration),
            ),
            (
                *_loss_warnings(before, integration),
                *edits.warnings(),
                *site_warnings,
                *warnings,
                *key_planner.warnings(integration),
                *_setup_warnings(change, host_files),
            ),
        )
        own_changes = {path: file_change for path, file_change in files.items() if path not in foreign_paths}
        return PlannedIntegration(plan, differences(own_changes, edits.merge_into(parts_of(integration)), host_files))

    def _build_plan(
        self,
        title: str,
        change: IntegrationChange,
        steps: Iterable[Step],
        preconditions: Iterable[Precondition],
        warnings: Iterable[str],
    ) -> Plan:
        """Assemble the plan. Every step carries the change in its inputs, so that another process can resume it."""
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
            steps=tuple(map(change.attach_to_step, steps)),
            preconditions=tuple(preconditions),
            warnings=tuple(warnings),
        )

    def playbook(self) -> Playbook:
        """Return the kinds of step of these plans."""
        return Playbook(actions=served_by(self, *KEY_STEPS, *HOST_STEPS))


def _merge_options(options: IntegrationOptions, before: Integration | None) -> Integration:
    """Return the existing record, or a new one, with the values of the options that were given."""
    integration = before or _new_integration(options)
    unit = options.unit.removesuffix(".service")
    home = options.home.rstrip("/")
    if before and any(
        new and new != old
        for new, old in ((options.product, integration.product), (unit, integration.unit), (home, integration.home))
    ):
        raise AlreadyExists(
            f"{integration} exists", "its product, service and folder cannot be changed", integration.command("remove")
        )
    check_options_fit(options, integration.product)
    changeable_fields = ("crypto_user", "listen", "server_names", "upstream", "user", "module")
    integration = replace(
        integration, **{name: getattr(options, name) for name in changeable_fields if getattr(options, name)}
    )
    if integration.product in SERVERS and not integration.server_names:
        raise UsageError(
            f"{integration.name} has no server name", "its site and certificate need one", "--server-name NAME"
        )
    return replace(integration, unit=integration.unit or unit, home=integration.home or home)


def _new_integration(options: IntegrationOptions) -> Integration:
    if options.product is None:
        why = f"it does not exist on {options.host}, and creating it requires --product"
        raise UsageError(f"no integration {options.name}", why, f"--product {'|'.join(Product)}")
    listen = "443" if options.product in SERVERS else ""
    return Integration(name=options.name, host=options.host, product=options.product, listen=listen)


def _verify_login(integration: Integration, service_keys: ServiceKeys) -> Integration:
    """Log in once to verify the PIN, and return the integration with the token's label and slot.

    If a wrong PIN reached the host, every worker process would try it, and so lock the crypto user.

    The slot is taken from the token only for Java's SunPKCS11, whose configuration selects a token by slot and not by
    label. A lab cluster, which has no `token`, keeps the label of the service's own SoftHSM copy.
    """
    if integration.library is HsmLibrary.PKCS11_ENGINE and len(service_keys.pin.encode()) > LIBP11_MAX_PIN_BYTES:
        why = f"{integration.library} reads {LIBP11_MAX_PIN_BYTES} bytes, including the user's name"
        raise Conflict("the PIN is too long", why, "install pkcs11-provider, or use a shorter password")
    token_facts = service_keys.describe_token()
    if not integration.token:
        return integration
    slot = token_facts.slot_id if integration.library is HsmLibrary.SUNPKCS11 else integration.token_slot
    return replace(integration, token_label=token_facts.label, token_slot=slot)


def _check_other_sites(
    change: IntegrationChange, host: ServiceHost
) -> tuple[Integration, list[Precondition], list[str]]:
    """Check that the change creates no conflict with a web server's other sites.

    Returns the integration with `shares_port` and `opens_port` set, the preconditions, and the warnings.
    """
    integration = change.integration
    if integration.product not in SERVERS:
        return integration, [], []
    try:
        with_own_listen = replace(integration, shares_port=False, opens_port=False)
        sites = other_sites(host, with_own_listen, change.before, change.served_names)
    except Conflict as error:
        if change.extends_site:
            return integration, [required(*NO_SITE_HIDDEN, [unread("other sites", error)])], []
        return integration, [], [f"the other sites were not checked: {error}"]
    preconditions = [required(*NO_SITE_HIDDEN, [sites.new_conflict()])]
    preconditions += [
        required(
            f"clients can reach the site on port {integration.port}",
            f"clients could not reach the site on port {integration.port}",
            [obstacle],
        )
        for obstacle in sites.obstacles()
    ]
    integration = replace(integration, shares_port=sites.has_listen, opens_port=sites.lacks_listen)
    return (
        integration,
        preconditions,
        list(sites.warnings()) if all(precondition.holds for precondition in preconditions) else [],
    )


def _check_service_exists(integration: Integration, service: ServiceState) -> None:
    if integration.unit and not service.known:
        why = (
            "systemd has no such unit"
            if integration.systemd
            else "systemd is not running, and no init script was found"
        )
        hint = "name its unit with --unit" if integration.systemd else "--product java or pkcs11 needs no service"
        raise Conflict(f"no service {integration.unit} on {integration.host}", why, hint)


def _loss_warnings(before: Integration | None, after: Integration) -> Iterator[str]:
    """Name each server name, port and key that an update drops."""
    if before is None:
        return
    if names := [name for name in before.server_names if name not in after.server_names]:
        yield f"{after.name} will no longer serve {', '.join(names)}; give --server-name for each name to keep"
    keeps_address = normalize_address(after.address) in (ANY, normalize_address(before.address))
    if before.port != after.port or not keeps_address:
        yield (
            f"{after.name} will no longer serve {', '.join(before.server_names)} on {_endpoint(before)}, "
            f"but only on {_endpoint(after)}"
        )
    kept_keys = {key.identity for key in after.keys}
    for key in before.keys:
        if key.identity not in kept_keys:
            yield f"{after.name} will no longer use the {key.algorithm} key {key.label}, which stays on the HSM"


def _endpoint(integration: Integration) -> str:
    return integration.listen if integration.address else f"port {integration.port}"


def _setup_warnings(change: IntegrationChange, host_files: Mapping[str, HostFile]) -> Iterator[str]:
    integration = change.integration
    if integration.product is Product.ORACLE:
        yield from (*oracle.next_statements(integration.crypto_user), oracle.DATA_LOSS)
    elif change.before is None or change.before.crypto_user != integration.crypto_user:
        user = integration.crypto_user or integration.token
        yield f"the PIN of {user} is stored on {integration.host}, and allows the use of all keys of {user}"
    if integration.product is Product.HAPROXY and re.search(
        f"^{CHROOT}", host_files[main_file(integration)].content, re.MULTILINE
    ):
        yield "HAProxy's chroot is disabled, because its workers must open the library's files"


def _removal_warnings(integration: Integration) -> Iterator[str]:
    if integration.product is Product.ORACLE:
        yield "the database cannot open its key store afterwards, and so cannot read encrypted data"
        yield f"the master keys stay on the HSM; {oracle.DATA_LOSS}"
    if integration.listen:
        yield f"{', '.join(integration.server_names)} is no longer served on port {integration.port}"
    if integration.keys:
        yield f"the keys stay on the HSM: {', '.join(key.label for key in integration.keys)}"
