"""Plans `cluster up`: chooses the defaults from the context, and checks all it can before an HSM is bought."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from hashlib import sha256
from pathlib import Path

from hsmctl.access.password_sharing import PasswordSharing
from hsmctl.access.passwords import Passwords
from hsmctl.access.user import UserAccounts
from hsmctl.aws.cluster import Cluster, ClusterState, HsmState, called, is_id
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.output_files import check_outputs
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings_hints import ADD_CRYPTO_USER, ALLOW_SUDO, SET_HARDWARE_ROOTS
from hsmctl.base.text_format import counted, shell_word
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import Operation, OperationState, StepState
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.io.cluster_ca import CustomerCas
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.output_kinds import CSR_FILE, NEW_CA_KEY
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.initialization import expiry_warnings
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.safety_checks import Waivers
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.user import Role, check_name
from hsmctl.initialization.initialization import ANCHOR
from hsmctl.initialization.io.activation import CliActivation
from hsmctl.initialization.io.ca_choice import NamedAuthorities
from hsmctl.initialization.io.hardware_identity import HardwareRoots
from hsmctl.initialization.rules.activation_steps import FIRST_ADMIN
from hsmctl.initialization.rules.up_steps import (
    NOUN,
    ClientInputs,
    Ending,
    PlannedUser,
    UpAction,
    UpTarget,
    has_addresses,
    needs_activation,
    needs_signature,
    other_use,
    planned_cluster,
    up_steps,
)

SWITCH_CLIENT = "--switch-client"
_BUYING = (ClusterAction.CREATE_CLUSTER, ClusterAction.WAIT_CLUSTER, ClusterAction.CREATE_HSM, ClusterAction.WAIT_HSM)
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
    authority: Mapping[str, str] = field(default_factory=dict)
    identity: Mapping[str, str] = field(default_factory=dict)
    sink: str = ""
    second_admin: str = "admin2"
    second_sink: str = ""
    peers: tuple[str, ...] = ()
    csr_out: str = ""
    switch_client: str = ""
    waivers: Waivers = field(default_factory=dict)

    @property
    def digest(self) -> str:
        """The same for the same options.

        The journal keeps it, so the text that is hashed is a stored format: its names and their order stay. A new
        option is added to it only when it is given.
        """
        new = self.new
        waivers = ", ".join(f"{_STORED_WAIVERS[check]}: {reason!r}" for check, reason in self.waivers.items())
        text = (
            f"UpRequest(name={self.name!r}, hsms={self.hsms!r}, "
            f"new=NewCluster(subnets={new.subnets!r}, hsm_type={new.hsm_type!r}, mode={new.mode!r}, "
            f"network_type={new.network_type!r}, retention_days={new.retention_days!r}, tags={new.tags!r}, "
            f"backup={new.backup!r}), "
            f"authority={self.authority!r}, identity={self.identity!r}, sink={self.sink!r}, "
            f"second_admin={self.second_admin!r}, second_sink={self.second_sink!r}, peers={self.peers!r}, "
            f"csr_out={self.csr_out!r}, switch_client={self.switch_client!r}, waivers={{{waivers}}})"
        )
        return sha256(text.encode()).hexdigest()[:16]


class ClusterUp(Service):
    """Plans the way from nothing, or from any unfinished cluster, to one that applications can use."""

    def find(self, name: str) -> Cluster | None:
        """The cluster with this name or id, in the whole region; None if the name is free.

        Raises:
            Conflict: several clusters have the name, or none has the id.
        """
        clusters = [cluster for cluster in self.account.described() if cluster.state is not ClusterState.DELETED]
        if is_id(name) or any(cluster.name == name for cluster in clusters):
            return called(name, clusters)
        return None

    def interrupted(self, name: str) -> Operation | None:
        """The open operation of an earlier `cluster up` with this name."""
        wanted = (NOUN, name, self.account.region, self.account.caller().account)
        for operation in self.connection.operations.all():
            plan = operation.plan
            is_same_cluster = (plan.noun, plan.confirmed_by, plan.region, plan.account) == wanted
            if is_same_cluster and operation.state is OperationState.OPEN:
                return operation
        return None

    def plan(self, request: UpRequest) -> Plan:
        """The steps that are left; none if the cluster is complete.

        Raises:
            UsageError: the options or the context lack a CA, a crypto user or a place for a password.
            Conflict: the cluster cannot be completed, or the context has no client host.
        """
        existing = self.find(request.name)
        host = self.use(CliActivation).host(existing or request.name)
        new = replace(request.new, mode=request.new.mode or "FIPS", tags={**request.new.tags, "Name": request.name})
        if existing:
            creation_checks: tuple[Precondition, ...] = ()
            cluster = existing
        else:
            creation_checks = self.use(Clusters).plan_create(new, request.waivers).preconditions
            cluster = self._planned_cluster(new)
        state = self.connection.clients.look(host)
        anchor = self._anchor(cluster, request, state)
        is_configured = self._is_configured(state, cluster)
        ca_file = self.connection.context_of(cluster).customer_ca
        lacks_ca_file = ca_file is not None and not ca_file.exists()
        admin, users = self._users(cluster, request, host, host_is_configured=is_configured)
        client = self._client_inputs(cluster, host, anchor)
        target = UpTarget(
            hsms=request.hsms,
            new=new,
            authority=request.authority,
            authority_words=self._signer(cluster) or self.use(NamedAuthorities).words(request.authority),
            identity=request.identity,
            admin=admin,
            users=users,
            client=client,
            client_is_ready=is_configured and not lacks_ca_file,
            peers=self._peers(cluster, request, host),
            ending=Ending(request=request.digest, host=host, csr_out=request.csr_out),
        )
        steps = up_steps(cluster, target)
        if steps[-1].action == UpAction.EXPORT_CSR:
            check_outputs((Path(request.csr_out), CSR_FILE))
        preconditions = [
            *self._ca_checks(cluster, request, anchor),
            *creation_checks,
            *self._context_checks(cluster),
            *_cluster_checks(cluster, request.new.mode),
        ]
        # A plan that pauses for an offline CA sets the client up only when it is continued.
        if needs_signature(cluster) or any(step.action == UpAction.SET_UP_CLIENT for step in steps):
            preconditions += _client_checks(state, cluster)
        if len(steps) == 1:  # only the sync check, so the cluster is complete
            steps = ()
        plan = self.connection.plan(
            NOUN,
            f"bring up {request.name} with {counted(request.hsms, 'HSM')} in {self.account.region}",
            existing,
            steps,
            tuple(preconditions),
            subject=request.name,
            warnings=tuple(self._warnings(cluster, request, target, anchor)),
            cost=self._cost(request.hsms - len(existing_hsms(cluster))),
        )
        confirmed_by = request.name if plan.steps else ""
        return replace(plan, confirmed_by=confirmed_by).waiving({SWITCH_CLIENT: request.switch_client})

    def _planned_cluster(self, new: NewCluster) -> Cluster:
        subnets = self.use(AwsClusterPlacement).subnets(new.subnets)
        cluster = planned_cluster(self.account.region, {subnet.zone: subnet.subnet_id for subnet in subnets})
        return replace(cluster, tags=new.tags)

    def _is_configured(self, state: ClientState, cluster: Cluster) -> bool:
        """Whether the client host has the addresses and the CA of an initialized cluster."""
        if not has_addresses(state, cluster):
            return False
        trusts_cluster = all(self._issued(pem, cluster) for pem in state.ca_files.values())
        return trusts_cluster and not needs_signature(cluster)

    def _client_inputs(self, cluster: Cluster, host: str, anchor: str | None) -> ClientInputs:
        fingerprint = None
        if anchor:
            fingerprint = self.use(CertificateChecker).fingerprint(anchor)
        if needs_signature(cluster):  # the step takes the CA that the signature stores
            return ClientInputs(host=host, anchor_sha256=fingerprint)
        return ClientInputs(host=host, pem=anchor, anchor_sha256=fingerprint)

    def _signer(self, cluster: Cluster) -> str:
        """The CA that has signed the cluster's CSR already, if any."""
        if cluster.cluster_id:
            return self.connection.initializations.load(cluster.cluster_id).signed_by
        return ""

    def _anchor(self, cluster: Cluster, request: UpRequest, state: ClientState) -> str | None:
        """The certificate of the cluster's CA, PEM; None for a CA that the plan creates."""
        choice = request.authority
        authorities = self.use(NamedAuthorities)
        stored_anchor = None
        if self._signer(cluster):
            stored_anchor = self.connection.initializations.document(cluster.cluster_id, ANCHOR)
        if needs_signature(cluster):
            if not choice:
                raise UsageError("no CA given", "a CA is needed to sign the CSR", _CA_HINT)
            if stored_anchor:
                return stored_anchor
            if choice["ca"] == "new":
                return None
            return authorities.open(choice).certificate()
        candidates = (
            stored_anchor,
            authorities.known_certificate(choice),
            self._context_ca(cluster),
            *state.ca_files.values(),
        )
        for pem in candidates:
            if pem and self._issued(pem, cluster):
                return pem
        why = "neither the context nor the client host has the certificate of the CA that signed it"
        raise Conflict(f"the CA of {cluster.cluster_id} is unknown", why, "--trust-anchor FILE")

    def _context_ca(self, cluster: Cluster) -> str | None:
        path = self.connection.context_of(cluster).customer_ca
        if path and path.exists():
            return CustomerCas(path).own()
        return None

    def _issued(self, pem: str, cluster: Cluster) -> bool:
        with suppress(Conflict):
            return bool(self.use(CustomerCas).ends(pem, cluster))
        return False

    def _users(
        self, cluster: Cluster, request: UpRequest, host: str, *, host_is_configured: bool
    ) -> tuple[PlannedUser, tuple[PlannedUser, ...]]:
        """The first admin, and the other users that the cluster may lack."""
        users = self._wanted_users(cluster, request, host)
        _check_distinct(users)
        existing_names = set()
        if needs_activation(cluster):
            users = [replace(user, kept=self._password_text(user.name, user.sink, cluster)) for user in users]
        elif host_is_configured and cluster.active_hsms:
            existing_names = {user.name for user in self.use(UserAccounts).list(cluster, host).users}
        admin, *others = users
        missing_users = tuple(user for user in others if user.name not in existing_names)
        if existing_names:
            for user in missing_users:
                self._password_text(user.name, user.sink, cluster)  # raises if that password cannot be set or saved
        return admin, missing_users

    def _wanted_users(self, cluster: Cluster, request: UpRequest, host: str) -> list[PlannedUser]:
        """The first admin, a second one if its password has a place, and the context's crypto user."""
        passwords = self.use(Passwords)
        context = self.connection.context_of(cluster)
        if not context.user or context.password is None:
            why = f"context {context.name} has no crypto user with a password"
            raise UsageError("no crypto user", why, ADD_CRYPTO_USER)
        crypto_user = check_name(context.user)
        second_admin = check_name(request.second_admin)
        planned_user = partial(PlannedUser, host=host, cluster=cluster.cluster_id or request.name)
        users = [planned_user(name=FIRST_ADMIN, role=Role.ADMIN, sink=self._admin_sink(cluster, request))]
        if second_sink := passwords.place(second_admin, request.second_sink, cluster):
            users.append(planned_user(name=second_admin, role=Role.ADMIN, sink=second_sink))
        user_sink = passwords.place_of(context.password, crypto_user)
        users.append(planned_user(name=crypto_user, role=Role.CRYPTO_USER, sink=user_sink))
        return users

    def _admin_sink(self, cluster: Cluster, request: UpRequest) -> str:
        """The place of the first admin's password; it can be empty only for a cluster that is activated."""
        passwords = self.use(Passwords)
        sink = passwords.place(FIRST_ADMIN, request.sink, cluster)
        if not sink and self.context.conveniences.own_secrets:
            lab_file = Source(SourceKind.FILE, (str(self.connection.settings.lab_home / "secrets" / FIRST_ADMIN),))
            sink = passwords.place_of(lab_file, FIRST_ADMIN)
        if not sink and needs_activation(cluster):
            fix = (
                '--sink secretsmanager:hsm/admin, or passwords.admin = { secretsmanager = "hsm/admin" } in the context'
            )
            raise UsageError("nowhere to save the admin's password", "hsmctl saves the password before it sets it", fix)
        return sink

    def _password_text(self, user: str, sink: str, cluster: Cluster) -> str:
        if not sink:
            return f"ask for the new password of {user}"
        passwords = self.use(Passwords)
        if passwords.has(sink, user, cluster):
            return f"use the password of {user} that is in {passwords.says(sink, user)}"
        return f"save a new password of {user} in {passwords.says(sink, user)}"

    def _peers(self, cluster: Cluster, request: UpRequest, host: str) -> tuple[str, ...]:
        """Whom the security group is to allow: those named, else the client host if the plan creates the cluster."""
        if request.peers:
            return self.use(AwsClusterGroups).not_admitted(cluster, request.peers)
        source = ""
        if self.context.clients:
            source = next(entry.source for entry in self.context.clients if entry.name == host)
        if cluster.cluster_id or self.context.conveniences.joins_groups or not source:
            return ()
        return self.use(AwsClusterGroups).prefixes(source, self.account.region)

    def _ca_checks(self, cluster: Cluster, request: UpRequest, anchor: str | None) -> Iterator[Precondition]:
        checker = self.use(CertificateChecker)
        context_ca = self._context_ca(cluster)
        if anchor:
            ca = checker.describe(anchor)
            yield Precondition(what=f"the CA is {ca.subject}", holds=True, why=f"SHA-256 {ca.sha256}")
        if context_ca and not (anchor and checker.fingerprint(context_ca) == checker.fingerprint(anchor)):
            yield Precondition(
                what="the context's customer_ca is this CA",
                problem="the context's customer_ca is a different CA",
                holds=False,
                why=str(self.connection.context_of(cluster).customer_ca),
                fix="set customer_ca to a file that does not exist yet: the CA's certificate is written there",
            )
        if not needs_signature(cluster) or self._signer(cluster):
            return
        if anchor:
            checker.check_anchor(anchor, self.clock.now())
        elif not cluster.cluster_id:
            check_outputs((Path(request.authority["key"]), NEW_CA_KEY))
        if "skip" not in request.identity:
            verifier = self.use(HardwareRoots).verifier(request.identity)
            if verifier is None:
                fix = SET_HARDWARE_ROOTS
                raise UsageError("the hardware cannot be verified", "no root certificates", fix)
            verifier.check_roots()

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
        if not cluster.cluster_id:
            for other in filter(needs_activation, self.account.described()):
                yield f"{other.cluster_id} is {other.state}; to finish it instead: hsmctl cluster up {other.cluster_id}"
        if needs_signature(cluster):
            if anchor:
                yield from expiry_warnings(self.use(CertificateChecker).describe(anchor).expires, self.clock.now())
            else:
                yield "the plan creates the CA, so its fingerprint is not known yet; keep its key offline afterwards"
            if "skip" in request.identity:
                yield "the hardware is not verified: the cluster stays marked UNVERIFIED"
        if needs_activation(cluster):
            if not target.peers and not self.context.conveniences.joins_groups:
                yield f"the cluster's security group must allow {target.client.host}; --admit adds a rule"
            if all(user.role is not Role.ADMIN for user in target.users):
                yield "AWS cannot recover a lost admin password; --second-sink WHERE adds a second admin"
        users = target.users
        if needs_activation(cluster):
            users = (target.admin, *users)
        for user in users:
            yield from self.use(PasswordSharing).reuse_warnings(cluster, user.name, user.sink)
        hsm_count = len(existing_hsms(cluster))
        if request.hsms < hsm_count:
            command = f"hsmctl cluster scale {cluster.cluster_id} --to {request.hsms}"
            yield f"its {hsm_count} HSMs are all kept; to remove some: {command}"
        elif request.hsms == 1:
            yield "with one HSM, clients cannot create or use keys unless the key availability check is disabled"

    def _cost(self, added_hsms: int) -> str:
        if added_hsms <= 0:
            return ""
        if (price := self.context.price_per_hour) is None:
            return (
                f"{counted(added_hsms, 'HSM')}, billed by the hour; set price_per_hour in the context to see the amount"
            )
        return f"{added_hsms * price:+.2f} USD per hour"


def asks_the_same(operation: Operation, request: UpRequest) -> bool:
    """Whether an interrupted operation was started with these options."""
    return Ending.of(operation.plan.steps[-1].inputs).request == request.digest


def may_be_replaced(operation: Operation) -> bool:
    """Whether a new plan can take over: not while AWS may have begun a cluster or an HSM that it does not list yet."""
    if not operation.left:
        return True
    next_record = operation.left[0]
    return next_record.step.action not in _BUYING or next_record.state is StepState.FAILED


def _check_distinct(users: Sequence[PlannedUser]) -> None:
    """Refuse two users with one name, or with one place for their passwords."""
    names = [user.name for user in users]
    sinks = [user.sink for user in users if ":" in user.sink]
    if len(set(names)) < len(names) or len(set(sinks)) < len(sinks):
        why = ", ".join(f"{user.name}: {user.sink or 'typed'}" for user in users)
        raise UsageError("each user needs its own name and its own place for the password", why, "hsmctl config show")


def _cluster_checks(cluster: Cluster, mode: str) -> Iterator[Precondition]:
    """What keeps a cluster that exists from becoming the one that was asked for."""
    name = cluster.cluster_id
    if mode and cluster.mode and cluster.mode.upper() != mode:
        fix = "omit --mode, or choose another name for a new cluster"
        yield Precondition(
            what=f"{name} is {mode}",
            problem=f"{name} is not {mode}",
            holds=False,
            why=f"it is {cluster.mode}, which cannot be changed",
            fix=fix,
        )
    for hsm in cluster.hsms:
        if hsm.state is HsmState.DEGRADED:
            what = f"{hsm.hsm_id} is healthy"
            problem = f"{hsm.hsm_id} is DEGRADED"
            yield Precondition(what=what, problem=problem, holds=False, why=hsm.message, fix=f"hsmctl status {name}")


def _client_checks(state: ClientState, cluster: Cluster) -> Iterator[Precondition]:
    """The client host can be changed, and doing so takes no other cluster away from its applications."""
    host = state.host
    other_ids, other_addresses = other_use(state, cluster)
    yield Precondition(
        what=f"the CloudHSM client of {host} can be changed",
        problem=f"the CloudHSM client of {host} cannot be changed",
        holds=not state.locked,
        why=state.locked,
        fix=ALLOW_SUDO,
    )
    fix = "list another client host first in the context, or under clients in the cluster's table"
    waiver = ""
    if not other_ids:
        fix += f"; if {shell_word(host)} no longer needs these HSMs: {SWITCH_CLIENT} REASON"
        waiver = SWITCH_CLIENT
    yield Precondition(
        what=f"{host} is not configured for another cluster",
        problem=f"{host} is configured for another cluster",
        holds=not other_ids and not other_addresses,
        why=", ".join(other_ids or other_addresses),
        fix=fix,
        waiver=waiver,
    )
