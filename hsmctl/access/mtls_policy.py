"""Finds a cluster's mutual TLS policy, and judges a client host's certificates against it.

The *policy* is the cluster's trust anchors (the CAs of client certificates) and whether mTLS is enforced. `MtlsGuard`
and `client check` use it to predict whether a host can connect.

The policy is read through a host that connects. If none does, as for a cluster that has yet to be restored, it is
derived from the original cluster and from the changes that hsmctl's journal records.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from hsmctl.access.actions import AccessAction
from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.errors import Conflict, Denied, Unreachable, UsageError
from hsmctl.change.rules.inputs import Inputs
from hsmctl.cluster.clusters import Clusters
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.mtls import NO_CERTIFICATE, HostTrust, MtlsEnforcement, MtlsPolicy
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.token.rules.hsm_types import type_named

_READ_ERRORS = (Conflict, Denied, Unreachable, UsageError)


@dataclass(frozen=True, kw_only=True)
class _PolicyInputs(Inputs):
    """The trust anchor or the enforcement that any step about mutual TLS has stored."""

    certificate: str = ""
    level: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class _PolicyChange:
    """A change of mutual TLS in the journal."""

    at: datetime
    action: str
    value: str
    """The trust anchor in PEM, or the level of enforcement."""


class MtlsPolicies(Service):
    """Reads the policies of clusters and the certificates of client hosts. It changes nothing."""

    def current(self, cluster: Cluster) -> MtlsPolicy | None:
        """Return a cluster's present policy, or None if it is unknown.

        No login is used, so `is_enforced` may be None; `with_enforcement` fills it in.
        """
        if not type_named(cluster.hsm_type).has_mtls:
            return MtlsPolicy(anchors=(), is_enforced=False)
        if policy := self.account.read_once(("trust anchors", cluster.cluster_id), partial(self._read_policy, cluster)):
            return policy
        earlier = None
        if cluster.source_backup_id:
            earlier = self._policy_of_backup_id(cluster.source_backup_id)
        return _apply_changes(earlier, list(self._journal_changes(cluster.cluster_id)))

    def with_enforcement(self, cluster: Cluster, policy: MtlsPolicy) -> MtlsPolicy:
        """Add whether mTLS is enforced, unless the policy says so already."""
        if policy.is_enforced is not None:
            return policy
        return replace(policy, is_enforced=self.is_enforced(cluster))

    def is_enforced(self, cluster: Cluster) -> bool | None:
        """Return whether mTLS is enforced, read with a crypto user's stored password; None if that fails."""
        read = partial(self.use(EvidenceChecks).policies, cluster)
        level = self.account.read_once(("mTLS enforcement", cluster.cluster_id), read).enforcement
        if level not in tuple(MtlsEnforcement):
            return None
        return level == MtlsEnforcement.CLUSTER

    def policy_of_backup(self, backup: Backup) -> MtlsPolicy | None:
        """Return the policy that a cluster restored from a backup has; None if it is unknown.

        If the original cluster's policy can still be read, the journal's changes since the backup are undone in it.
        Otherwise the policy is built from the journal's changes up to the backup alone.
        """
        original_id = backup.source_cluster or backup.cluster_id
        taken_at = backup.created or self.clock.now()
        changes = list(self._journal_changes(original_id))
        earlier_changes = [change for change in changes if change.at <= taken_at]
        later_changes = [change for change in changes if change.at > taken_at]
        originals = [cluster for cluster in self.account.describe_clusters() if cluster.cluster_id == original_id]
        current_policy = self._read_policy(originals[0]) if originals else None
        if current_policy is None:
            return _apply_changes(None, earlier_changes)
        return _undo_changes(self.with_enforcement(originals[0], current_policy), later_changes, earlier_changes)

    def has_changed_since(self, backup: Backup) -> bool:
        """Return whether the journal has a change of mutual TLS that the backup lacks."""
        taken_at = backup.created or self.clock.now()
        return any(change.at > taken_at for change in self._journal_changes(backup.source_cluster or backup.cluster_id))

    def restore_doubt(self, backup: Backup, state: ClientState) -> str:
        """Say why a backup may reject a host's certificate; empty without one, or if the journal shows it trusted."""
        original_id = backup.source_cluster or backup.cluster_id
        if not any(certificate_paths(state, original_id).values()):
            return ""

        def is_trusted_after(changes: Sequence[_PolicyChange]) -> bool:
            policy = _apply_changes(None, changes)
            trust = self.judge_certificates(state, original_id, policy.anchors if policy else ())
            return not trust.unread and set(trust.problems.values()) <= {NO_CERTIFICATE}

        taken_at = backup.created or self.clock.now()
        changes = list(self._journal_changes(original_id))
        if is_trusted_after([change for change in changes if change.at <= taken_at]):
            return ""
        if is_trusted_after(changes):
            return "its client certificate may be rejected, because its trust anchor was registered after the backup"
        return "hsmctl cannot tell whether the backup has the trust anchor of its client certificate"

    def should_have_readable_anchors(self, cluster_id: str) -> bool:
        """Return whether a cluster can have trust anchors, and has an HSM from which to read them."""
        originals = [cluster for cluster in self.account.describe_clusters() if cluster.cluster_id == cluster_id]
        return any(cluster.active_hsms and type_named(cluster.hsm_type).has_mtls for cluster in originals)

    def judge_certificates(
        self, state: ClientState, cluster_id: str, anchors: Sequence[str] | None, new_path: str = ""
    ) -> HostTrust:
        """Judge the certificate of each SDK component of a host, because each has its own configuration.

        The result's `problems` say by component why an HSM would reject it: its certificate is not configured, missing,
        invalid, expired or not vouched for by an anchor. A file that cannot be read is no such problem; the last error
        of that kind is in `unread`.

        Args:
            state: The SDK configuration that was read from the host. `state.missing` has the paths that do not exist.
            anchors: The trust anchors in PEM; None if they are unknown, so that only the certificates themselves are
                judged.
            new_path: The path of a certificate on the host that is to replace those of all components.
        """
        from hsmctl.access.io.client_certificate import ClientCertificates  # loads cryptography

        paths = certificate_paths(state, cluster_id)
        if new_path:
            paths = dict.fromkeys(paths, new_path)
        problems_by_path = {"": NO_CERTIFICATE}
        unread = ""
        for path in sorted(set(paths.values()) - {""}):
            if path in state.missing:
                problems_by_path[path] = f"its client certificate {path} does not exist"
                continue
            try:
                pem = self.connection.clients.read(state.host, path)
            except _READ_ERRORS as error:
                unread = str(error)
            else:
                problems_by_path[path] = ClientCertificates().rejection_reason(pem, anchors, self.clock.now())
        problems = {
            component: problems_by_path[path] for component, path in paths.items() if problems_by_path.get(path)
        }
        return HostTrust(host=state.host, problems=problems, unread=unread)

    def _read_policy(self, cluster: Cluster) -> MtlsPolicy | None:
        """Read the trust anchors through any client host; return None if that is not possible.

        If that host connects without a certificate, or there are no anchors, mTLS is evidently not enforced.
        """
        if not cluster.active_hsms:
            return None
        try:
            with self.connection.console.open(cluster.cluster_id) as console:
                anchors = tuple(anchor.certificate for anchor in console.anchors())
                certificate_path = console.configuration().certificate_of(cluster.cluster_id)
        except _READ_ERRORS:
            return None
        if anchors and certificate_path:
            return MtlsPolicy(anchors=anchors)
        return MtlsPolicy(anchors=anchors, is_enforced=False)

    def _policy_of_backup_id(self, backup_id: str) -> MtlsPolicy | None:
        try:
            backup = self.use(Clusters).backup(backup_id)
        except _READ_ERRORS:  # it has expired
            return None
        return self.policy_of_backup(backup)

    def _journal_changes(self, cluster_id: str) -> Iterator[_PolicyChange]:
        """Yield what the journal has of a cluster's trust anchors and enforcement, oldest first."""
        for operation in self.connection.operations.current():
            if operation.plan.noun != "mtls" or operation.target != cluster_id:
                continue
            for record in operation.steps:
                inputs = _PolicyInputs.of(record.step.inputs)
                value = inputs.certificate or inputs.level
                if record.changed and value:
                    changed_at = operation.updated_at or operation.plan.made_at
                    yield _PolicyChange(at=changed_at, action=record.step.action, value=value.strip())


def certificate_paths(state: ClientState, cluster_id: str) -> dict[str, str]:
    """Return by component the path of the certificate that it would present to a cluster; empty if it has none.

    A component with one cluster keeps its certificate when it is switched to another.
    """
    paths = {}
    for component in state.components:
        entries = component.configuration.clusters if component.configuration else ()
        for entry in entries:
            if len(entries) == 1 or entry.cluster_id == cluster_id:
                paths[component.name] = entry.client_certificate
    return paths


def _apply_changes(policy: MtlsPolicy | None, changes: Sequence[_PolicyChange]) -> MtlsPolicy | None:
    """Apply changes to a policy. Return None if the policy is unknown and the changes leave no anchor."""
    anchors = [anchor.strip() for anchor in policy.anchors] if policy else []
    is_enforced = policy.is_enforced if policy else None
    for change in changes:
        if change.action == AccessAction.SET_ENFORCEMENT:
            is_enforced = change.value == MtlsEnforcement.CLUSTER
            continue
        anchors = [anchor for anchor in anchors if anchor != change.value]
        if change.action == AccessAction.REGISTER_ANCHOR:
            anchors.append(change.value)
    if policy is None and not anchors:
        return None
    return MtlsPolicy(anchors=tuple(anchors), is_enforced=is_enforced, is_derived=True)


def _undo_changes(
    current_policy: MtlsPolicy, later_changes: Sequence[_PolicyChange], earlier_changes: Sequence[_PolicyChange]
) -> MtlsPolicy:
    """Return the policy of an earlier time, by undoing the later changes in the current policy.

    A later change may only have repeated an earlier one, so the earlier changes of the same anchor, or of enforcement,
    are then applied again.
    """
    undoing_changes = []
    for change in reversed(later_changes):
        if change.action == AccessAction.REGISTER_ANCHOR:
            undoing_changes.append(replace(change, action=AccessAction.DEREGISTER_ANCHOR))
        elif change.action == AccessAction.DEREGISTER_ANCHOR:
            undoing_changes.append(replace(change, action=AccessAction.REGISTER_ANCHOR))
        elif change.value == MtlsEnforcement.CLUSTER:
            undoing_changes.append(replace(change, value=MtlsEnforcement.NONE))
        else:
            undoing_changes.append(replace(change, value=MtlsEnforcement.CLUSTER))
    changed_values = {change.value for change in later_changes}
    if not changed_values.isdisjoint(MtlsEnforcement):
        changed_values.update(MtlsEnforcement)
    repeated_changes = [change for change in earlier_changes if change.value in changed_values]
    return _apply_changes(current_policy, [*undoing_changes, *repeated_changes]) or current_policy
