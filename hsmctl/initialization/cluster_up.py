"""Plans `cluster up`: chooses the defaults from the context, and checks all it can before an HSM is bought."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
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
        clusters = [each for each in self.account.described() if each.state is not ClusterState.DELETED]
        return called(name, clusters) if is_id(name) or any(each.name == name for each in clusters) else None

    def interrupted(self, name: str) -> Operation | None:
        """The open operation of an earlier `cluster up` with this name."""
        where = NOUN, name, self.account.region, self.account.caller().account
        for operation in self.connection.operations.all():
            plan = operation.plan
            if (
                operation.state is OperationState.OPEN
                and (plan.noun, plan.confirmed_by, plan.region, plan.account) == where
            ):
                return operation
        return None

    def plan(self, request: UpRequest) -> Plan:
        """The steps that are left; none if the cluster is complete.

        Raises:
            UsageError: the options or the context lack a CA, a crypto user or a place for a password.
            Conflict: the cluster cannot be completed, or the context has no client host.
        """
        found = self.find(request.name)
        host = self.use(CliActivation).host(found or request.name)
        new = replace(request.new, mode=request.new.mode or "FIPS", tags={**request.new.tags, "Name": request.name})
        creation = () if found else self.use(Clusters).plan_create(new, request.waivers).preconditions
        subnets = () if found else self.use(AwsClusterPlacement).subnets(new.subnets)
        cluster = found or planned_cluster(self.account.region, {each.zone: each.subnet_id for each in subnets})
        if not found:
            cluster = replace(cluster, tags=new.tags)
        state = self.connection.clients.look(host)
        anchor = self._anchor(cluster, request, state)
        ready = has_addresses(state, cluster) and all(self._issued(pem, cluster) for pem in state.ca_files.values())
        ready = ready and not needs_signature(cluster)
        ca_file = self.connection.context_of(cluster).customer_ca
        lacks_ca = ca_file is not None and not ca_file.exists()
        admin, users = self._users(cluster, request, host, ready=ready)
        fingerprint = self.use(CertificateChecker).fingerprint(anchor) if anchor else None
        target = UpTarget(
            hsms=request.hsms,
            new=new,
            authority=request.authority,
            authority_words=self._signer(cluster) or self.use(NamedAuthorities).words(request.authority),
            identity=request.identity,
            admin=admin,
            users=users,
            client=ClientInputs(host=host, pem=None if needs_signature(cluster) else anchor, anchor_sha256=fingerprint),
            client_is_ready=ready and not lacks_ca,
            peers=self._peers(cluster, request, host),
            ending=Ending(request=request.digest, host=host, csr_out=request.csr_out),
        )
        steps = up_steps(cluster, target)
        if steps[-1].action == UpAction.EXPORT_CSR:
            check_outputs((Path(request.csr_out), CSR_FILE))
        changes_client = any(step.action == UpAction.SET_UP_CLIENT for step in steps) or needs_signature(cluster)
        preconditions = (
            *self._ca_checks(cluster, request, anchor),
            *creation,
            *self._context_checks(cluster),
            *_cluster_checks(cluster, request.new.mode),
            *(_client_checks(state, cluster) if changes_client else ()),
        )
        plan = self.connection.plan(
            NOUN,
            f"bring up {request.name} with {counted(request.hsms, 'HSM')} in {self.account.region}",
            found,
            steps if len(steps) > 1 else (),
            preconditions,
            subject=request.name,
            warnings=tuple(self._warnings(cluster, request, target, anchor)),
            cost=self._cost(request.hsms - len(existing_hsms(cluster))),
        )
        return replace(plan, confirmed_by=request.name if plan.steps else "").waiving(
            {SWITCH_CLIENT: request.switch_client}
        )

    def _signer(self, cluster: Cluster) -> str:
        """The CA that has signed the cluster's CSR already, if any."""
        return self.connection.initializations.load(cluster.cluster_id).signed_by if cluster.cluster_id else ""

    def _anchor(self, cluster: Cluster, request: UpRequest, state: ClientState) -> str | None:
        """The certificate of the cluster's CA, PEM; None for a CA that the plan creates."""
        named, authorities = request.authority, self.use(NamedAuthorities)
        stored = self.connection.initializations.document(cluster.cluster_id, ANCHOR) if self._signer(cluster) else None
        if needs_signature(cluster):
            if not named:
                raise UsageError("no CA given", "a CA is needed to sign the CSR", _CA_HINT)
            return stored or (None if named["ca"] == "new" else authorities.open(named).certificate())
        for pem in (stored, authorities.known_certificate(named), self._context_ca(cluster), *state.ca_files.values()):
            if pem and self._issued(pem, cluster):
                return pem
        why = "neither the context nor the client host has the certificate of the CA that signed it"
        raise Conflict(f"the CA of {cluster.cluster_id} is unknown", why, "--trust-anchor FILE")

    def _context_ca(self, cluster: Cluster) -> str | None:
        path = self.connection.context_of(cluster).customer_ca
        return CustomerCas(path).own() if path and path.exists() else None

    def _issued(self, pem: str, cluster: Cluster) -> bool:
        with suppress(Conflict):
            return bool(self.use(CustomerCas).ends(pem, cluster))
        return False

    def _users(
        self, cluster: Cluster, request: UpRequest, host: str, *, ready: bool
    ) -> tuple[PlannedUser, tuple[PlannedUser, ...]]:
        """The first admin, and the other users that the cluster may lack."""
        passwords = self.use(Passwords)
        context = self.connection.context_of(cluster)
        fresh = needs_activation(cluster)
        if not context.user or context.password is None:
            fix = ADD_CRYPTO_USER
            raise UsageError("no crypto user", f"context {context.name} has no crypto user with a password", fix)
        name, second = check_name(context.user), check_name(request.second_admin)
        first = passwords.place(FIRST_ADMIN, request.sink, cluster)
        if not first and self.connection.in_lab:
            beside = Source(SourceKind.FILE, (str(self.connection.settings.lab_home / "secrets" / FIRST_ADMIN),))
            first = passwords.place_of(beside, FIRST_ADMIN)
        if fresh and not first:
            fix = (
                '--sink secretsmanager:hsm/admin, or passwords.admin = { secretsmanager = "hsm/admin" } in the context'
            )
            raise UsageError("nowhere to save the admin's password", "hsmctl saves the password before it sets it", fix)
        wanted = [(FIRST_ADMIN, Role.ADMIN, first)]
        if place := passwords.place(second, request.second_sink, cluster):
            wanted.append((second, Role.ADMIN, place))
        wanted.append((name, Role.CRYPTO_USER, passwords.place_of(context.password, name)))
        places = [place for _, _, place in wanted if ":" in place]
        if len({name for name, _, _ in wanted}) < len(wanted) or len(set(places)) < len(places):
            why = ", ".join(f"{name}: {place or 'typed'}" for name, _, place in wanted)
            raise UsageError(
                "each user needs its own name and its own place for the password", why, "hsmctl config show"
            )
        known = self.use(UserAccounts).list(cluster, host).users if ready and cluster.active_hsms and not fresh else ()
        admin, *others = (
            PlannedUser(
                name=name,
                role=role,
                sink=place,
                host=host,
                cluster=cluster.cluster_id or request.name,
                kept=self._kept(name, place, cluster) if fresh else "",
            )
            for name, role, place in wanted
        )
        return admin, tuple(user for user in others if user.name not in {each.name for each in known})

    def _kept(self, user: str, place: str, cluster: Cluster) -> str:
        if not place:
            return f"ask for the new password of {user}"
        passwords = self.use(Passwords)
        if passwords.has(place, user, cluster):
            return f"use the password of {user} that is in {passwords.says(place, user)}"
        return f"save a new password of {user} in {passwords.says(place, user)}"

    def _peers(self, cluster: Cluster, request: UpRequest, host: str) -> tuple[str, ...]:
        """Whom the security group is to allow: those named, else the client host if the plan creates the cluster.

        The lab puts its client host into the group of every cluster.
        """
        if request.peers:
            return self.use(AwsClusterGroups).not_admitted(cluster, request.peers)
        source = (
            next(entry.source for entry in self.context.clients if entry.name == host) if self.context.clients else ""
        )
        if cluster.cluster_id or self.connection.in_lab or not source:
            return ()
        return self.use(AwsClusterGroups).prefixes(source, self.account.region)

    def _ca_checks(self, cluster: Cluster, request: UpRequest, anchor: str | None) -> Iterator[Precondition]:
        checker, own = self.use(CertificateChecker), self._context_ca(cluster)
        if anchor:
            ca = checker.describe(anchor)
            yield Precondition(what=f"the CA is {ca.subject}", holds=True, why=f"SHA-256 {ca.sha256}")
        if own and not (anchor and checker.fingerprint(own) == checker.fingerprint(anchor)):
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
            if request.identity or not self.connection.in_lab:  # the lab makes its roots with its first HSM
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
            if not target.peers and not self.connection.in_lab:
                yield f"the cluster's security group must allow {target.client.host}; --admit adds a rule"
            if all(user.role is not Role.ADMIN for user in target.users):
                yield "AWS cannot recover a lost admin password; --second-sink WHERE adds a second admin"
        for user in (target.admin, *target.users) if needs_activation(cluster) else target.users:
            yield from self.use(PasswordSharing).reuse_warnings(cluster, user.name, user.sink)
        if request.hsms < (had := len(existing_hsms(cluster))):
            yield (
                f"its {had} HSMs are all kept; to remove some: hsmctl cluster scale {cluster.cluster_id} --to "
                f"{request.hsms}"
            )
        elif request.hsms == 1:
            yield "with one HSM, clients cannot create or use keys unless the key availability check is disabled"

    def _cost(self, more: int) -> str:
        if more <= 0:
            return ""
        if (price := self.context.price_per_hour) is None:
            return f"{counted(more, 'HSM')}, billed by the hour; set price_per_hour in the context to see the amount"
        return f"{more * price:+.2f} USD per hour"


def asks_the_same(operation: Operation, request: UpRequest) -> bool:
    """Whether an interrupted operation was started with these options."""
    return Ending.of(operation.plan.steps[-1].inputs).request == request.digest


def may_be_replaced(operation: Operation) -> bool:
    """Whether a new plan can take over: not while AWS may have begun a cluster or an HSM that it does not list yet."""
    return all(each.step.action not in _BUYING or each.state is StepState.FAILED for each in operation.left[:1])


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
            what, problem = f"{hsm.hsm_id} is healthy", f"{hsm.hsm_id} is DEGRADED"
            yield Precondition(what=what, problem=problem, holds=False, why=hsm.message, fix=f"hsmctl status {name}")


def _client_checks(state: ClientState, cluster: Cluster) -> Iterator[Precondition]:
    """The client host can be changed, and doing so takes no other cluster away from its applications."""
    host, (ids, addresses) = state.host, other_use(state, cluster)
    yield Precondition(
        what=f"the CloudHSM client of {host} can be changed",
        problem=f"the CloudHSM client of {host} cannot be changed",
        holds=not state.locked,
        why=state.locked,
        fix=ALLOW_SUDO,
    )
    other = "list another client host first in the context, or under clients in the cluster's table"
    yield Precondition(
        what=f"{host} is not configured for another cluster",
        problem=f"{host} is configured for another cluster",
        holds=not ids and not addresses,
        why=", ".join(ids or addresses),
        fix=other if ids else f"{other}; if {shell_word(host)} no longer needs these HSMs: {SWITCH_CLIENT} REASON",
        waiver="" if ids else SWITCH_CLIENT,
    )
