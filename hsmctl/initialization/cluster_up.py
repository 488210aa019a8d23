"""Plans `cluster up`, which creates, restores or finishes a cluster so that applications can use it.

`ClusterUp.plan` takes the command's options, fills in defaults from the context, and checks all it can before an HSM is
bought. It returns a `Plan`, which is only data: `remaining_steps.py` lists its steps, and `up_playbook.py` runs them.
A cluster that the plan is yet to create is represented by a placeholder with an empty `cluster_id`.

The "anchor" is the customer CA's certificate. The "original" is the cluster whose backup is restored. The "main" client
host activates the cluster and creates its users.

`needs_signature` means that the cluster is still to be initialized, and `needs_activation` that its first admin has no
password yet. Neither is true of a restored cluster.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from hashlib import sha256
from pathlib import Path

from hsmctl.access.actions import AccessAction
from hsmctl.access.mtls_guard import MtlsGuard, allow_unreachable_waiver
from hsmctl.access.user import UserAccounts
from hsmctl.aws.cluster import Certificates, Cluster, HsmState, existing_clusters, find_cluster, is_id
from hsmctl.aws.cluster_section import new_section
from hsmctl.base.certificate_signatures import parse_certificates
from hsmctl.base.command import Command, OptionAdvice
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.lacking import naming_also
from hsmctl.base.output_files import check_outputs
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.hints import FILE, PASSWORD_SOURCE, SET_PRICE
from hsmctl.base.text_format import pluralize
from hsmctl.change.operations import check_preconditions
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.operation import StepRecord, StepState
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.cluster.admission import Admissions
from hsmctl.cluster.clusters import AFTER_RESTORE, Clusters
from hsmctl.cluster.hsm_quota import HsmQuota
from hsmctl.cluster.hsms import DOCUMENTED_MAX_HSMS, Hsms
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.io.cluster_ca import CustomerCas
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.output_kinds import CA_FILE, CSR_FILE
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.creation_checks import HSM_TYPE, check_options
from hsmctl.cluster.rules.initialization import CaChoice, CaKind, HardwareCheck
from hsmctl.cluster.rules.offline_ca import LaterOptions
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.safety_checks import Waivers
from hsmctl.cluster.zones import HsmZones
from hsmctl.connection import Service
from hsmctl.host.rules.user import UNKNOWN, HsmUser, Role, check_name
from hsmctl.initialization.absent_users import absent_users, absent_users_warning, further_users
from hsmctl.initialization.host_proofs import HostProofs, Proofs
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.io.activation import CliActivation
from hsmctl.initialization.io.ca_choice import NamedAuthorities
from hsmctl.initialization.new_cluster_settings import NewClusterSettings
from hsmctl.initialization.remaining_steps import up_steps
from hsmctl.initialization.rules.host_use import foreign_side_entries, is_newly_installed
from hsmctl.initialization.rules.options import ALLOW_UNREACHABLE, SWITCH_CLIENT
from hsmctl.initialization.rules.up_steps import (
    FIRST_ADMIN,
    NOUN,
    ClientInputs,
    Ending,
    PlannedUser,
    UpAction,
    UpTarget,
    needs_activation,
    needs_signature,
    new_zones,
    planned_cluster,
    with_stages,
)
from hsmctl.initialization.typed_passwords import unsaved_warnings
from hsmctl.initialization.up_hosts import ChosenHosts, UpHost, UpHosts, ca_file_checks, change_checks
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.places import PasswordPlaces
from hsmctl.password.rules.typed_place import TYPED, is_typed
from hsmctl.state.rules.initialization import ANCHOR

_CA_HINT = "--ca-key FILE --ca-cert FILE, --ca-token NAME --ca-key KEY, --ca-key-out FILE, or --trust-anchor FILE"
_STORED_WAIVERS = {SafetyCheck.ZONES: "<SafetyCheck.ZONES: 'zones'>"}
"""The checks that `cluster up` can waive, as the digest of its options spells them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UpRequest:
    """The options of `cluster up`."""

    name: str
    """The cluster's tag `Name`, or the id of one that exists."""
    hsms: int
    new: NewCluster
    """The settings for creating the cluster, and the backup to restore, if any."""
    authority: CaChoice = field(default_factory=CaChoice)
    identity: HardwareCheck = field(default_factory=HardwareCheck)
    sink: str = ""
    """Where the first admin's password is saved, or `prompt`; empty to use the context's setting."""
    second_admin: str = "admin2"
    second_sink: str = ""
    peers: tuple[str, ...] = ()
    csr_out: str = ""
    """The file to write the CSR to for an offline CA; empty for other CAs."""
    switch_client: str = ""
    """The reason for taking a client host that is configured for other HSMs; empty to refuse that."""
    allow_unreachable: str = ""
    """The reason for continuing although the host cannot reach the HSMs; empty to refuse that."""
    waivers: Waivers = field(default_factory=dict)
    """The operator's reason for skipping a safety check, by check."""

    @property
    def digest(self) -> str:
        """A hash of the options, which tells whether a repeated command asks for the same.

        The journal keeps it, so the text that is hashed is a stored format: its names and their order must stay. A new
        option is added to it only when it is given.
        """
        new = self.new
        waivers = ", ".join(f"{_STORED_WAIVERS[check]}: {reason!r}" for check, reason in self.waivers.items())
        text = (
            f"UpRequest(name={self.name!r}, hsms={self.hsms!r}, "
            f"new=NewCluster(subnets={new.subnets!r}, hsm_type={new.hsm_type!r}, mode={new.mode!r}, "
            f"network_type={new.network_type!r}, retention_days={new.retention_days!r}, tags={new.tags!r}, "
            f"backup={new.backup!r}), "
            f"authority={self.authority.stored()!r}, identity={self.identity.stored()!r}, sink={self.sink!r}, "
            f"second_admin={self.second_admin!r}, second_sink={self.second_sink!r}, peers={self.peers!r}, "
            f"csr_out={self.csr_out!r}, switch_client={self.switch_client!r}, waivers={{{waivers}}})"
        )
        if self.allow_unreachable:
            text += f" allow_unreachable={self.allow_unreachable!r}"
        return sha256(text.encode()).hexdigest()[:16]


class ClusterUp(Service):
    """Plans the steps that turn no cluster, or an unfinished one, into one that applications can use."""

    def find(self, name: str) -> Cluster | None:
        """Return the cluster with this name or id, in the whole region; None if the name is free.

        Raises:
            Conflict: several clusters have the name, or none has the id.
        """
        clusters = existing_clusters(self.account.describe_clusters())
        if is_id(name) or any(cluster.name == name for cluster in clusters):
            return find_cluster(name, clusters)
        return None

    def find_any(self, name: str) -> Cluster | None:
        """Find a cluster as `find` does, but return None also for an id that no cluster has."""
        if is_id(name) and not self.account.clusters([name]):
            return None
        return self.find(name)

    def plan(self, request: UpRequest) -> Plan:
        """Return the plan with the remaining steps; it has no steps if the cluster is complete.

        Raises UsageError if the options or the context lack a CA, a crypto user or a place for a password.

        Raises Conflict if the cluster cannot be completed, or the context has no client host.
        """
        existing = self.find(request.name)
        input_checks = () if existing or request.new.backup else self._input_checks(request)
        with naming_also((UsageError, Conflict), *input_checks):
            return self._plan(request, existing)

    def _input_checks(self, request: UpRequest) -> tuple[Callable[[], object], ...]:
        """Return the checks that the options or the context have what every new cluster needs."""
        new = self._apply_creation_defaults(request)
        cluster = replace(planned_cluster(self.account.region, {}), tags=new.tags)
        return (
            partial(check_options, new.hsm_type, new.mode, new.subnets, new.retention_days),
            partial(_require_ca, request.authority),
            partial(self._require_crypto_user, cluster),
            partial(self._admin_sink, cluster, request),
        )

    def _plan(self, request: UpRequest, existing: Cluster | None) -> Plan:
        self.use(CliActivation).host(existing or request.name)  # raises if there is none
        if existing:
            new = request.new
            creation_proofs = Proofs(warnings=self._unapplied_option_warnings(existing, new))
            cluster = existing
        else:
            new = self._apply_creation_defaults(request)
            creation = self.use(Clusters).plan_create(new, request.waivers)
            # `AFTER_RESTORE` is advice on finishing a restored cluster by hand, which this plan does itself.
            warnings = tuple(warning for warning in creation.warnings if warning not in AFTER_RESTORE)
            creation_proofs = Proofs(creation.preconditions, warnings)
            cluster = self.planned_cluster(new)
            if not cluster.subnets:  # no HSM can be planned
                check_preconditions(creation)
        inherited = None
        if original := self._backed_up_cluster(new.backup):
            inherited = self.use(NewClusterSettings).inherited_settings(cluster, original)
        planner = self.connection.with_new_settings(inherited).use(ClusterUp)
        return planner.plan_for(cluster, request, new, creation_proofs, inherited)

    def plan_for(
        self,
        cluster: Cluster,
        request: UpRequest,
        new: NewCluster,
        creation_proofs: Proofs,
        inherited: NewSettings | None,
    ) -> Plan:
        """Build the plan; `plan` calls this on a connection that already has the `inherited` settings.

        If an offline CA has yet to sign, the plan buys at most the first HSM, and ends with the export of the CSR. The
        plan for a complete cluster has no steps.

        Args:
            cluster: The existing cluster, or a placeholder without an id if the plan creates it.
            new: The settings for creating the cluster; their defaults are filled in only if it does not exist.
            creation_proofs: The preconditions and warnings about the options for creating the cluster.
            inherited: The settings that a restored cluster takes from its original, or None.
        """
        hosts = self.use(UpHosts).choose(cluster, may_switch=bool(request.switch_client))
        anchor = self._find_trust_anchor(cluster, request, hosts)
        target = self._build_target(cluster, request, new, hosts, anchor)
        steps = up_steps(cluster, target)
        if steps[-1].action == UpAction.EXPORT_CSR:
            check_outputs((Path(request.csr_out), CSR_FILE))
        added_hsms = request.hsms - len(existing_hsms(cluster))
        proofs = Proofs(tuple(self._ca_checks(cluster, request, anchor)))
        if needs_signature(cluster):
            proofs += self.use(Initializations).anchor_proofs(cluster, anchor)
            proofs += self.use(Initializations).certificate_proofs(cluster, request.authority)
        proofs += creation_proofs
        proofs += Proofs((*self._context_checks(cluster), *_cluster_checks(cluster, request.new)))
        if len(steps) == 1:  # only the sync check, so the cluster is complete
            steps = ()
        else:
            proofs += self._host_proofs(cluster, hosts, target, steps, anchor)
            proofs += self._mtls_proofs(cluster, hosts, new.backup)
            proofs += self._password_proofs(cluster, request)
            proofs += self._quota_proofs(added_hsms, request.hsms)
        proofs += Proofs(warnings=tuple(self._network_warnings(cluster, hosts, target, steps)))
        if cluster.cluster_id:  # the plan that creates a cluster has warned of its zones
            proofs += Proofs(warnings=tuple(self.use(HsmZones).doubts(cluster).warnings(new_zones(steps))))
        bought_hsms = sum(step.action == ClusterAction.CREATE_HSM for step in steps)
        if bought_hsms < added_hsms:
            later_hsms = pluralize(added_hsms - bought_hsms, "more HSM")
            proofs += Proofs(warnings=(f"after the offline CA has signed, a second plan adds {later_hsms}",))
        action = "bring up"
        if new.backup:
            action = f"restore {new.backup} as"
        plan = self.connection.plan(
            NOUN,
            f"{action} {request.name} with {pluralize(request.hsms, 'HSM')} in {self.account.region}",
            cluster if cluster.cluster_id else None,
            with_stages(steps),
            proofs.preconditions,
            subject=request.name,
            warnings=(*self._warnings(cluster, request, target, anchor), *proofs.warnings, *hosts.warnings),
            cost=self._cost(bought_hsms),
        )
        confirmed_by = request.name if plan.steps else ""
        reasons = {SWITCH_CLIENT: request.switch_client, ALLOW_UNREACHABLE: request.allow_unreachable}
        authority = request.authority if self._is_chosen_ca(request, anchor) else CaChoice()
        settings = self.use(NewClusterSettings).missing_settings(
            cluster, authority=authority, hosts=hosts.to_list, inherited=inherited
        )
        return replace(plan, confirmed_by=confirmed_by, settings=settings).with_waivers(reasons)

    def planned_cluster(self, new: NewCluster) -> Cluster:
        """Return the cluster that these options will make; a restored one has the certificate of its original."""
        subnets = self.use(AwsClusterPlacement).subnets(new.subnets)
        cluster = planned_cluster(self.account.region, {subnet.zone: subnet.subnet_id for subnet in subnets})
        vpc_id = next((subnet.vpc_id for subnet in subnets), "")
        cluster = replace(cluster, tags=new.tags, hsm_type=new.hsm_type, vpc_id=vpc_id)
        if not new.backup:
            return cluster
        if original := self._find_listed_original(new.backup):
            cluster = replace(cluster, certificates=Certificates(cluster=original.certificates.cluster))
        return replace(cluster, source_backup_id=new.backup)

    def _unapplied_option_warnings(self, cluster: Cluster, new: NewCluster) -> tuple[str, ...]:
        """Name the options for creating a cluster that are no defaults, and that this existing one does not match."""
        differs = {
            "--subnet": {*new.subnets} not in (set(), {*self.context.subnets.values()}, {*cluster.subnets.values()}),
            "--type": new.hsm_type not in (HSM_TYPE, cluster.hsm_type),
            "--network-type": new.network_type not in ("", cluster.network_type.upper()),
            "--retention": new.retention_days not in (None, cluster.backup_retention_days),
            "--tag": not new.tags.items() <= cluster.tags.items(),
        }
        if options := [option for option in differs if differs[option]]:
            return (f"{cluster.cluster_id} exists with other values, so these are not applied: {', '.join(options)}",)
        return ()

    def _apply_creation_defaults(self, request: UpRequest) -> NewCluster:
        """Fill in the options' defaults: a restored cluster has the backup's mode, and the original's subnets."""
        new = replace(request.new, tags={**request.new.tags, "Name": request.name})
        if not new.backup:
            return replace(new, mode=new.mode or "FIPS")
        if not new.subnets and (original := self._find_listed_original(new.backup)):
            new = replace(new, subnets=tuple(original.subnets.values()))
        return replace(new, mode=new.mode or self.use(Clusters).backup(new.backup).mode or "FIPS")

    def _find_listed_original(self, backup: str) -> Cluster | None:
        """Return the cluster that a backup was taken of, if AWS still lists it here."""
        original_id = self.use(Clusters).backup(backup).cluster_id
        return next(
            (cluster for cluster in self.account.describe_clusters() if cluster.cluster_id == original_id), None
        )

    def _build_target(
        self, cluster: Cluster, request: UpRequest, new: NewCluster, hosts: ChosenHosts, anchor: str | None
    ) -> UpTarget:
        """Describe what the cluster is to become, with every default resolved, as the input of `up_steps`.

        A host `is_configured` if it has the cluster's addresses and CA already. The main host is set up all the same if
        the context's `customer_ca` file is missing, because that step writes it.
        """
        ca_file = self.connection.context_of(cluster).customer_ca
        lacks_ca_file = ca_file is not None and not ca_file.exists()
        if ca_file is not None and lacks_ca_file:
            check_outputs((ca_file, CA_FILE))
        peers = self._peers_to_admit(cluster, request, hosts)
        admin, users = self._plan_users(cluster, request, hosts.main, awaits_admission=bool(peers))
        gets_new_addresses = request.hsms > len(existing_hsms(cluster))
        other_hosts = [host for host in hosts.others if gets_new_addresses or not host.is_configured]
        return UpTarget(
            hsms=request.hsms,
            new=new,
            authority=request.authority,
            authority_words=self._signed_by(cluster) or self.use(NamedAuthorities).describe(request.authority),
            identity=request.identity,
            admin=admin,
            users=users,
            client=self._client_inputs(cluster, request, hosts.main, anchor),
            client_is_ready=hosts.main.is_configured and not lacks_ca_file,
            other_clients=tuple(self._client_inputs(cluster, request, host, anchor) for host in other_hosts),
            old_addresses=self.use(Hsms).old_addresses(cluster) if cluster.cluster_id else {},
            avoided_zones=self.use(HsmZones).doubts(cluster).avoided,
            peers=peers,
            ending=Ending(
                request=request.digest,
                host=hosts.main.name,
                csr_out=request.csr_out,
                allow_unreachable=request.allow_unreachable or None,
            ),
            later=self._later_options(cluster, request),
        )

    def _later_options(self, cluster: Cluster, request: UpRequest) -> LaterOptions:
        """Return the options that a plan which stops for an offline CA stores for its continuation.

        They become the options of the command that hsmctl suggests for continuing. So a sink is stored only if it was
        given as an option, and not if it comes from the settings. The second admin's name is stored if its password has
        a place from either, because only then is that admin created.
        """
        passwords = self.use(Passwords)
        later = LaterOptions(hsms=request.hsms, trust_anchor=request.authority.anchor or None)
        if request.sink:
            later = replace(later, sink=passwords.admin_place(FIRST_ADMIN, request.sink, cluster))
        if second_sink := passwords.admin_place(request.second_admin, request.second_sink, cluster):
            later = replace(later, second_admin=request.second_admin)
        if request.second_sink:
            later = replace(later, second_sink=second_sink)
        return later

    def _mtls_proofs(self, cluster: Cluster, hosts: ChosenHosts, backup_id: str) -> Proofs:
        """Check that mutual TLS accepts the hosts of a restore, and those that come from another cluster."""
        guard = self.use(MtlsGuard)
        all_hosts = (hosts.main, *hosts.others)
        checks: list[Precondition] = []
        if cluster.cluster_id:
            for host in all_hosts:
                if (host.use or host.is_orphaned) and not host.is_configured:
                    checks += guard.check_host(cluster, host.state)
        elif backup_id:
            checks += guard.check_restore(self.use(Clusters).backup(backup_id), [host.state for host in all_hosts])
        return Proofs(tuple(map(allow_unreachable_waiver, checks)))

    def _host_proofs(
        self, cluster: Cluster, hosts: ChosenHosts, target: UpTarget, steps: Sequence[Step], anchor: str | None
    ) -> Proofs:
        """Check that the main client host can do the work."""
        host_proofs = self.use(HostProofs)
        zones = new_zones(steps)
        proofs = Proofs()
        # A plan that pauses for an offline CA sets the client up only when it is continued.
        if needs_signature(cluster) or any(step.action == UpAction.SET_UP_CLIENT for step in steps):
            advice = self.use(UpHosts).busy_host_advice(hosts.main, cluster)
            ca_files = self.use(UpHosts).outdated_ca_files(hosts.main.state, cluster, anchor)
            proofs += Proofs((*change_checks(hosts.main, advice), *ca_file_checks(hosts.main.state, cluster, ca_files)))
        proofs += host_proofs.check_cli(hosts.main.name, cluster)
        may_be_shut_out = not hosts.main.is_configured and self._missing_peers(cluster, hosts.main)
        if zones or needs_activation(cluster) or may_be_shut_out:
            pauses = steps[-1].action == UpAction.EXPORT_CSR
            proofs += host_proofs.check_network(hosts.main.name, cluster, zones, target.peers, pauses=pauses)
        return proofs

    def _network_warnings(
        self, cluster: Cluster, hosts: ChosenHosts, target: UpTarget, steps: Sequence[Step]
    ) -> Iterator[str]:
        """Name the further hosts that will not reach the HSMs. Doubts count only for those that the plan sets up."""
        planned_names = [client.host for client in target.other_clients]
        names = [host.name for host in hosts.others if host.name in planned_names or self._missing_peers(cluster, host)]
        read_network = partial(
            self.use(HostProofs).check_network, cluster=cluster, new_zones=new_zones(steps), peers=target.peers
        )
        outcomes = dict(fan_out(names, read_network, clock=self.clock))
        for name in names:
            outcome = outcomes[name]
            if isinstance(outcome, Failed):
                yield f"the network path of {name} was not checked: {outcome.error}"
                continue
            add_host = Command("client add", name, cluster=cluster.cluster_id or cluster.name)
            for check in outcome.value.preconditions:
                if not check.holds:
                    yield f"{check.refusal}: {check.why}; to connect it: " + add_host
            if name in planned_names:
                yield from outcome.value.warnings

    def _password_proofs(self, cluster: Cluster, request: UpRequest) -> Proofs:
        """For a restore, check that the crypto users' passwords are stored.

        A restored cluster has the users of its backup, so hsmctl cannot generate their passwords.
        """
        if not request.new.backup:
            return Proofs()
        context = self.connection.context_of(cluster)
        section = new_section(self.context, cluster)
        alternative = "name its place: " + section.command({"password": PASSWORD_SOURCE})
        checks = [*self._stored_password_checks(context.user, context.password, alternative)]
        for user in further_users(context):
            alternative = "name its place: " + section.command({f"passwords.{user}": PASSWORD_SOURCE})
            checks += self._stored_password_checks(user, context.passwords.get(user), alternative)
        return Proofs(tuple(checks))

    def _stored_password_checks(self, user: str, source: Source | None, alternative: str) -> Iterator[Precondition]:
        """Yield the check that the user's password is stored, if the settings name a place for it.

        There is no check for a password that is typed (an empty place), or that comes from a source which cannot be
        written to, such as a command (`FROM_CONTEXT`).

        Args:
            alternative: A second fix to offer besides storing the password.
        """
        passwords = self.use(Passwords)
        place = passwords.place_of(source, user)
        if place not in ("", FROM_CONTEXT):
            yield Precondition(
                what=f"a password of {user} is stored",
                problem=f"no password of {user} is stored",
                holds=passwords.storage(place, user).read() is not None,
                why=passwords.describe_place(place, user),
                fix="store the password that it had when the backup was made there, or " + alternative,
            )

    def _quota_proofs(self, added_hsms: int, total: int) -> Proofs:
        """Check the account's quota, and the documented size of a cluster that ends with `total` HSMs."""
        if added_hsms <= 0:
            return Proofs()
        fewer_hsms = OptionAdvice("ask for fewer with --hsms", in_window="ask for fewer in the form")
        preconditions, warnings = self.use(HsmQuota).check(added_hsms, fewer_hsms)
        proofs = Proofs(preconditions=preconditions, warnings=warnings)
        if total > DOCUMENTED_MAX_HSMS:
            proofs += Proofs(
                warnings=(f"AWS documents a maximum of {DOCUMENTED_MAX_HSMS} HSMs for a cluster and may refuse more",)
            )
        return proofs

    def _client_inputs(self, cluster: Cluster, request: UpRequest, host: UpHost, anchor: str | None) -> ClientInputs:
        """Return the inputs of the step that sets up a host; `host.use` is true if it serves another cluster."""
        inputs = ClientInputs(host=host.name)
        has_side_use = not host.is_configured and foreign_side_entries(host.state, cluster)
        if request.switch_client and (host.use or has_side_use):
            inputs = replace(inputs, switch=request.switch_client)
        if anchor:
            inputs = replace(inputs, anchor_sha256=self.use(CertificateChecker).fingerprint(anchor))
        if needs_signature(cluster):  # the step takes the CA that the signature stores
            return inputs
        return replace(inputs, pem=anchor)

    def _signed_by(self, cluster: Cluster) -> str:
        """Return a description of the CA that has already signed the cluster's CSR; empty if none has."""
        if cluster.cluster_id:
            return self.connection.initializations.load(cluster.cluster_id).signed_by
        return ""

    def _find_trust_anchor(self, cluster: Cluster, request: UpRequest, hosts: ChosenHosts) -> str | None:
        """Return the certificate of the cluster's CA, PEM; None for a CA that the plan creates.

        A renewed certificate of that CA is preferred, unless only a host has it.

        Raises UsageError if a CA must sign and none is given.

        Raises Conflict if none of those certificates fits.
        """
        choice = request.authority
        authorities = self.use(NamedAuthorities)
        stored_anchor = None
        if self._signed_by(cluster):
            stored_anchor = self.connection.initializations.document(cluster.cluster_id, ANCHOR)
        if needs_signature(cluster):
            _require_ca(choice)
            if stored_anchor:
                return stored_anchor
            if choice.ca is CaKind.NEW:
                return None
            return authorities.open(choice).certificate()
        candidates = (
            stored_anchor,
            authorities.known_certificate(choice),
            *self._cas_of_original(request),
            self._context_ca(cluster),
        )
        host_cas = (pem for host in (hosts.main, *hosts.others) for pem in host.state.ca_files.values())
        fitting = [pem for pem in (*candidates, *host_cas) if pem and self.use(UpHosts).is_cluster_ca(pem, cluster)]
        if fitting:
            renewals = (pem for pem in fitting if pem in candidates and _ca_key(pem) == _ca_key(fitting[0]))
            return max((fitting[0], *renewals), key=lambda pem: self.use(CustomerCas).expires_at(pem, cluster))
        if authorities.known_certificate(choice):
            why = f"it did not issue the certificate of {cluster.cluster_id or request.name}"
            fix = "give the certificate with which the cluster was initialized; its clients have it as customerCA.crt"
            raise Conflict(f"{_ca_file(request)} is the wrong CA", why, fix)
        why = "neither the context nor a client host has the certificate of the CA that signed it"
        raise Conflict(f"the CA of {cluster.cluster_id or request.name} is unknown", why, "--trust-anchor FILE")

    def _is_chosen_ca(self, request: UpRequest, anchor: str | None) -> bool:
        """Return whether the CA in the options is the cluster's CA; another may already have signed the CSR."""
        choice = request.authority
        if anchor is None:
            return True
        if choice.ca is CaKind.NEW and Path(choice.certificate).exists():  # an earlier run has created it
            choice = replace(choice, ca=CaKind.FILE)
        chosen_certificate = self.use(NamedAuthorities).known_certificate(choice)
        return chosen_certificate is not None and chosen_certificate.split() == anchor.split()

    def _cas_of_original(self, request: UpRequest) -> Iterator[str | None]:
        """Yield the CA certificates that the state folder and the context have for the backup's cluster."""
        if original := self._backed_up_cluster(request.new.backup):
            yield self.connection.initializations.document(original.cluster_id, ANCHOR)
            yield self._context_ca(original)

    def _backed_up_cluster(self, backup_id: str) -> Cluster | None:
        """Return a backup's cluster; one that is gone or in another region is described from the backup."""
        if not backup_id:
            return None
        try:
            backup = self.use(Clusters).backup(backup_id)
        except Conflict:  # it was deleted after the restore
            return None
        original_id = backup.source_cluster or backup.cluster_id
        if not original_id:
            return None
        planned = planned_cluster(self.account.region, {})
        return self._find_listed_original(backup_id) or replace(planned, cluster_id=original_id, tags=backup.tags)

    def _context_ca(self, cluster: Cluster) -> str | None:
        path = self.connection.context_of(cluster).customer_ca
        if path and path.exists():
            return CustomerCas(path).read_local_ca()
        return None

    def _plan_users(
        self, cluster: Cluster, request: UpRequest, host: UpHost, *, awaits_admission: bool
    ) -> tuple[PlannedUser, tuple[PlannedUser, ...]]:
        """Return the first admin, and the other users that the cluster may lack; a restore creates none.

        For an activated cluster, the users that exist are left out if the host is configured and can list them.
        Otherwise all are planned, because their steps skip a user that exists.

        Args:
            awaits_admission: Whether the plan has yet to allow the host in the security group. An unreachable HSM is
                then no error.
        """
        users = self._wanted_users(cluster, request, host.name)
        _check_distinct(users)
        if request.new.backup:
            return users[0], ()
        existing: dict[str, HsmUser] = {}
        if needs_activation(cluster):
            users = [replace(user, kept=self._describe_password_step(user.name, user.sink, cluster)) for user in users]
        elif host.is_configured and cluster.active_hsms:
            try:
                existing = {user.name: user for user in self.use(UserAccounts).list(cluster, host.name).users}
            except Unreachable:
                if not awaits_admission:
                    raise
        admin, *others = users
        for user in others:
            if user.name in existing and existing[user.name].coverage != UNKNOWN:
                user.check_existing(existing[user.name])
        missing_users = tuple(user for user in others if user.name not in existing)
        if existing:
            for user in missing_users:
                self._describe_password_step(
                    user.name, user.sink, cluster
                )  # raises if that password cannot be set or saved
        return admin, missing_users

    def _wanted_users(self, cluster: Cluster, request: UpRequest, host: str) -> list[PlannedUser]:
        """Return the first admin, a second one if its password has a place, and the context's crypto user."""
        passwords = self.use(Passwords)
        context = self.connection.context_of(cluster)
        self._require_crypto_user(cluster)
        crypto_user = check_name(context.user)
        second_admin = check_name(request.second_admin)
        planned_user = partial(PlannedUser, host=host, cluster=cluster.cluster_id or request.name)
        users = [planned_user(name=FIRST_ADMIN, role=Role.ADMIN, sink=self._admin_sink(cluster, request))]
        second_sink = passwords.admin_place(second_admin, request.second_sink, cluster)
        is_left_out = self._second_admin_has_left(cluster, request) or self._needs_second_sink(cluster, request)
        if second_sink and not is_left_out:
            users.append(planned_user(name=second_admin, role=Role.ADMIN, sink=second_sink))
        user_sink = passwords.place_of(context.password, crypto_user)
        users.append(planned_user(name=crypto_user, role=Role.CRYPTO_USER, sink=user_sink))
        return users

    def _require_crypto_user(self, cluster: Cluster) -> None:
        context = self.connection.context_of(cluster)
        if not context.user or context.password is None:
            why = f"context {context.name} has no crypto user with a password"
            fix = self.use(PasswordPlaces).missing_login_hint(cluster.cluster_id or cluster.name)
            raise UsageError("no crypto user", why, fix + "; to type its password instead, give prompt as the place")

    def _second_admin_has_left(self, cluster: Cluster, request: UpRequest) -> bool:
        """Return whether only the settings ask for a second admin whom the journal shows as deleted.

        Its stored password is still the one that the person who left knows.
        """
        name = check_name(request.second_admin)
        if request.second_sink or not self.use(Passwords).place(name, "", cluster):
            return False
        actions = [record.step.action for record in self._user_records(cluster, name) if record.changed]
        return actions[-1:] == [AccessAction.DELETE_USER]

    def _needs_second_sink(self, cluster: Cluster, request: UpRequest) -> bool:
        """Return whether only the settings ask for a second admin with a typed password, on a cluster in use.

        No run asks for that password, unless an earlier one has planned the admin and stopped before it.
        """
        name = check_name(request.second_admin)
        if request.second_sink or needs_activation(cluster):
            return False
        if self.use(Passwords).admin_place(name, "", cluster) != TYPED:
            return False
        records = self._user_records(cluster, name)
        return not records or any(record.state is StepState.DONE for record in records)

    def _user_records(self, cluster: Cluster, name: str) -> list[StepRecord]:
        """Return the journal's steps that create or delete a user, whether or not they have run."""
        actions = (AccessAction.DELETE_USER, AccessAction.CREATE_USER, UpAction.ADD_USER, ClusterAction.CREATE_ADMIN)
        return [
            record
            for operation in self.connection.operations.all()
            if operation.target == cluster.cluster_id
            for record in operation.steps
            if record.step.action in actions and StepUser.of(record.step.inputs).name == name
        ]

    def _lacks_user(self, cluster: Cluster, host: str, name: str) -> bool:
        """Return whether a host's listing shows that a cluster lacks a user."""
        with suppress(HsmctlError):
            return all(user.name != name for user in self.use(UserAccounts).list(cluster, host).users)
        return False

    def _admin_sink(self, cluster: Cluster, request: UpRequest) -> str:
        """Return the place of the first admin's password; it can be empty only for a cluster that is activated.

        It is `--sink`, or else the place in the context's settings. The lab (`own_secrets`) falls back on a file in its
        own folder.
        """
        passwords = self.use(Passwords)
        sink = passwords.admin_place(FIRST_ADMIN, request.sink, cluster)
        if not sink and self.context.conveniences.own_secrets:
            lab_file = Source(SourceKind.FILE, (str(self.connection.settings.lab_home / "secrets" / FIRST_ADMIN),))
            sink = passwords.place_of(lab_file, FIRST_ADMIN)
        if not sink and needs_activation(cluster):
            name_place = self.use(PasswordPlaces).missing_place_command(cluster.cluster_id or cluster.name, FIRST_ADMIN)
            fix = "--sink secretsmanager:hsm/admin, or --sink prompt to type it and save nothing, or " + name_place
            raise UsageError("nowhere to save the admin's password", "hsmctl saves the password before it sets it", fix)
        return sink

    def _describe_password_step(self, user: str, sink: str, cluster: Cluster) -> str:
        """Return the plan's line on where the user's password comes from, unless it is typed."""
        if is_typed(sink):
            return ""
        passwords = self.use(Passwords)
        if passwords.has(sink, user, cluster):
            return f"use the password of {user} that is in {passwords.describe_place(sink, user)}"
        return f"save a new password of {user} in {passwords.describe_place(sink, user)}"

    def _peers_to_admit(self, cluster: Cluster, request: UpRequest, hosts: ChosenHosts) -> tuple[str, ...]:
        """Return the groups and prefixes that the cluster's security group must still allow.

        These are the values of `--admit` or, for a cluster that `cluster up` creates, the addresses of its client
        hosts, and later those of added hosts. None are needed if a new group allows the hosts from the start
        (`joins_groups`), as it does by default in the lab.
        """
        groups = self.use(AwsClusterGroups)
        if request.peers:
            return groups.peers_without_rule(cluster, request.peers)
        if self.context.conveniences.joins_groups:
            return ()
        if not self._is_being_made(cluster):
            return self._peers_of_added_hosts(cluster, hosts)
        names = {host.name for host in (hosts.main, *hosts.others)}
        sources = [entry.source for entry in self.context.clients if entry.name in names and entry.source]
        prefixes = [prefix for source in sources for prefix in groups.prefixes(source, self.account.region)]
        return groups.peers_without_rule(cluster, prefixes)

    def _peers_of_added_hosts(self, cluster: Cluster, hosts: ChosenHosts) -> tuple[str, ...]:
        """Return the peers that `client add` would allow for the hosts that are new to the cluster.

        A host that has served it may have lost its rule on purpose. A group without any rule of hsmctl is managed by
        somebody else, such as Terraform.
        """
        added_hosts = [host for host in (hosts.main, *hosts.others) if is_newly_installed(host.state)]
        peers = dict.fromkeys(peer for host in added_hosts for peer in self._missing_peers(cluster, host))
        if peers and any(rule.is_own for rule in self.use(AwsClusterGroups).inbound_rules(cluster)):
            return tuple(peers)
        return ()

    def _missing_peers(self, cluster: Cluster, host: UpHost) -> tuple[str, ...]:
        """Return the peers that an existing cluster's group is known to lack for a host."""
        if cluster.cluster_id:
            with suppress(Denied, Unreachable, UsageError):
                return self.use(Admissions).missing_peers(cluster, host.name) or ()
        return ()

    def _is_being_made(self, cluster: Cluster) -> bool:
        """Return whether this plan creates the cluster, or an earlier one did and stopped before admitting hosts.

        An operation that creates a cluster has no id in its plan, and the new cluster's id as its `target`.
        """
        if not cluster.cluster_id:
            return True
        for operation in self.connection.operations.all():
            creates_cluster = operation.plan.noun == NOUN and operation.plan.cluster_id is None
            if creates_cluster and operation.target == cluster.cluster_id:
                return any(record.step.action == UpAction.ADMIT_CLIENT for record in operation.left)
        return False

    def _ca_checks(self, cluster: Cluster, request: UpRequest, anchor: str | None) -> Iterator[Precondition]:
        """Yield the CA's fingerprint for the operator to compare, and a failure if the context names another CA.

        If the CSR is still to be signed, this also raises an error for anything that is known to prevent that.
        """
        checker = self.use(CertificateChecker)
        context_ca = self._context_ca(cluster)
        if anchor:
            ca = checker.describe(anchor)
            yield Precondition.to_compare(f"the CA is {ca.subject}", ca.sha256)
        # The certificate of an initialized cluster's CA may have been renewed since.
        identify: Callable[[str], object] = checker.fingerprint if needs_signature(cluster) else _ca_key
        if context_ca and not (anchor and identify(context_ca) == identify(anchor)):
            yield Precondition(
                what="the context's customer_ca is this CA",
                problem="the context's customer_ca is a different CA",
                holds=False,
                why=str(self.connection.context_of(cluster).customer_ca),
                fix="name a file that does not exist yet, to which the CA's certificate is written: "
                + new_section(self.context, cluster).command({"customer_ca": FILE}),
            )
        if needs_signature(cluster):
            self.use(Initializations).check_may_sign(cluster, request.authority, request.identity, anchor)

    def _context_checks(self, cluster: Cluster) -> Iterator[Precondition]:
        if self.context.clusters and cluster.cluster_id not in self.context.clusters:
            yield Precondition(
                what="the context includes the cluster",
                problem="the context would not include the cluster",
                holds=False,
                why=f"it is limited to {', '.join(self.context.clusters)}",
                fix="use a context without a clusters setting",
            )

    def _warnings(self, cluster: Cluster, request: UpRequest, target: UpTarget, anchor: str | None) -> Iterator[str]:
        """Yield the warnings about the request itself."""
        if not cluster.cluster_id:
            for other in filter(needs_activation, self.account.describe_clusters()):
                options = {"--confirm": other.cluster_id, "--from-backup": ""}
                finish = Command("cluster up", other.cluster_id, cluster=None, options=options, repeats=True)
                yield f"{other.cluster_id} is {other.state}; to finish it instead: " + finish
        given_ca = self.use(NamedAuthorities).known_certificate(request.authority)
        if given_ca and _ca_key(given_ca) != _ca_key(anchor or ""):
            yield f"{_ca_file(request)} is the wrong CA and is not used: another has signed the cluster's certificate"
        if needs_signature(cluster):
            if not anchor:
                yield "the plan creates the CA, so its fingerprint is not known yet; keep its key offline afterwards"
            if request.identity.skip:
                yield "the hardware is not verified: the cluster stays marked UNVERIFIED"
        if needs_activation(cluster) and all(user.role is not Role.ADMIN for user in target.users):
            in_window = "the form can add a second admin"
            second_admin = OptionAdvice("--second-sink WHERE adds a second admin", in_window=in_window)
            yield "AWS cannot recover a lost admin password; " + second_admin
        if self._second_admin_has_left(cluster, request):
            yield f"{request.second_admin} was deleted and is not created again; the context still names its password"
        elif (
            cluster.active_hsms
            and self._needs_second_sink(cluster, request)
            and self._lacks_user(cluster, target.admin.host, check_name(request.second_admin))
        ):
            yield f"{request.second_admin} is not created; to type its password, add --second-sink prompt"
        users = target.users
        if needs_activation(cluster):
            users = (target.admin, *users)
            context = self.connection.context_of(cluster)
            if absent := absent_users(context, [user.name for user in users]):
                yield absent_users_warning(context, cluster, absent)
            yield from unsaved_warnings((user.name, user.sink) for user in users)
        for user in users:
            if not is_typed(user.sink):
                yield from self.use(PasswordPlaces).reuse_warnings(cluster, user.name, user.sink)
        hsm_count = len(existing_hsms(cluster))
        if request.hsms < hsm_count:
            command = Command("cluster scale", cluster=cluster.cluster_id, options={"--to": str(request.hsms)})
            yield f"its {hsm_count} HSMs are all kept; to remove some: " + command
        elif request.hsms == 1:
            yield "with one HSM, clients cannot create or use keys unless the key availability check is disabled"

    def _cost(self, added_hsms: int) -> str:
        if added_hsms <= 0:
            return ""
        if (price := self.context.price_per_hour) is None:
            return f"{pluralize(added_hsms, 'HSM')}, billed by the hour; " + SET_PRICE
        return f"{added_hsms * price:+.2f} USD per hour"


def _require_ca(choice: CaChoice) -> None:
    if choice.ca is None:
        raise UsageError("no CA given", "a CA is needed to sign the CSR", _CA_HINT)


def _check_distinct(users: Sequence[PlannedUser]) -> None:
    """Refuse two users with one name, or with one place for their passwords."""
    names = [user.name for user in users]
    # Only a sink such as `file:PATH` is a place; typed passwords and those from a command cannot clash.
    sinks = [user.sink for user in users if ":" in user.sink]
    if len(set(names)) < len(names) or len(set(sinks)) < len(sinks):
        why = ", ".join(f"{user.name}: {user.sink or 'typed'}" for user in users)
        raise UsageError(
            "each user needs its own name and its own place for the password", why, Command("config show", cluster=None)
        )


def _cluster_checks(cluster: Cluster, new: NewCluster) -> Iterator[Precondition]:
    """Yield a failed precondition for each way in which an existing cluster cannot match the options."""
    cluster_id = cluster.cluster_id
    mode = new.mode
    # A backup may be named by its ARN, which ends with the id.
    backup_id = new.backup.rpartition("/")[2]
    if backup_id and backup_id != (cluster.source_backup_id or "").rpartition("/")[2]:
        yield Precondition(
            what=f"{cluster_id} was restored from {backup_id}",
            problem=f"{cluster_id} has this name, and was not restored from {backup_id}",
            holds=False,
            why="a backup can be restored only into a new cluster",
            fix="choose another name",
        )
    if mode and cluster.mode and cluster.mode.upper() != mode:
        fix = "omit --mode, or choose another name for a new cluster"
        yield Precondition(
            what=f"{cluster_id} is {mode}",
            problem=f"{cluster_id} is not {mode}",
            holds=False,
            why=f"it is {cluster.mode}, which cannot be changed",
            fix=fix,
        )
    for hsm in cluster.hsms:
        if hsm.state is HsmState.DEGRADED:
            what = f"{hsm.hsm_id} is healthy"
            problem = f"{hsm.hsm_id} is DEGRADED"
            yield Precondition(
                what=what, problem=problem, holds=False, why=hsm.message, fix=Command("status", cluster=cluster_id)
            )


def _ca_file(request: UpRequest) -> str:
    """Return the file with the CA's certificate that the options name."""
    return request.authority.anchor or request.authority.certificate


def _ca_key(pem: str) -> object:
    """Return the public key of a CA, which stays when its certificate is renewed; None without a certificate."""
    return next((certificate.public_key() for certificate in parse_certificates(pem)), None)
