"""Plans that create, connect, disconnect, repair and delete key stores.

KMS checks its requirements itself, so one that hsmctl cannot read is a warning: it must not delay the end of an outage.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.key_store_errors import KEY_STORE_ERRORS
from hsmctl.aws.metric_values import KeyStore
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.text_format import instant
from hsmctl.change.plan_builder import PlanBuilder
from hsmctl.change.ports import Journal
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.host.change_preconditions import AdminAccess, ChangeEffects, ChangePreconditions
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.kms import store_steps as steps
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules import preflight
from hsmctl.kms.rules.key import KmsKeyState
from hsmctl.kms.rules.store import (
    CONNECTED,
    CONNECTING,
    DISCONNECTED,
    FAILED,
    NEEDS_CLUSTER,
    NEEDS_PASSWORD,
    KmsPassword,
    cause,
    check_store_name,
    has_state,
    store_command,
)
from hsmctl.kms.store_checks import StoreChecks

_BY_HAND = ("INTERNAL_ERROR", "NETWORK_ERRORS", "USER_LOGGED_IN")
"""Causes that hsmctl can neither see nor remove."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StorePlans:
    """Makes plans for key stores."""

    drafts: PlanBuilder
    journal: Journal
    checks: StoreChecks
    keys: KmsKeyReader
    readiness: ChangePreconditions

    def create(self, name: str, cluster: Cluster, access: AdminAccess, password: KmsPassword, ca: str) -> Plan:
        """Create a key store, and its user unless the password is typed.

        Raises:
            UsageError: KMS does not accept the name.
            Conflict: a key store has this name.
        """
        check_store_name(name)
        if taken := [store for store in self.checks.stores.all() if store.name == name]:
            raise Conflict(
                f"key store {name} exists", f"it uses {taken[0].cluster_id}", store_command("show", taken[0])
            )
        facts = self.checks.facts(cluster, access.host)
        anchor, fits = self.checks.trust_anchor(cluster, ca)
        typed = password is KmsPassword.ASK
        login = (preflight.user_can_log_in(facts, "leave out --ask-password"),) if typed else ()
        required = _waivable((*preflight.cluster_requirements(facts, 2), *login))
        setting = () if typed else (self._set_password(access),)
        access = replace(access, host=setting[0].inputs["host"]) if setting else access
        planned = (*setting, steps.create_step(name, anchor, access, typed=typed))
        return self._plan(
            f"create key store {name}", cluster.cluster_id, planned, (*self.checks.of_new_store(facts), *required, fits)
        )

    def connect(self, store: KeyStore, host: str | None) -> Plan:
        """Connect a key store and wait for the result.

        Raises:
            Conflict: it is connected, or it has failed, or its password was refused and has not been replaced.
        """
        has_state(store, DISCONNECTED, CONNECTING).check()
        if steps.last_error(store, self.journal) == "INVALID_CREDENTIALS":
            why = "the cluster refused the password that KMS has, and five attempts lock kmsuser"
            raise Conflict(f"cannot connect {store.name}", why, store_command("repair", store))
        required = _waivable(self.checks.of_store(store, host, zones=1))
        return self._plan(f"connect key store {store.name}", store.cluster_id, steps.connect_steps(store), required)

    def disconnect(self, store: KeyStore) -> Plan:
        """Disconnect a key store; raises Conflict if it is disconnected."""
        has_state(store, CONNECTED, CONNECTING, FAILED, fix="hsmctl kms store list").check()
        title = f"disconnect key store {store.name}"
        return self._plan(title, store.cluster_id, steps.disconnect_steps(store), (), self._no_outage(store))

    def repair(self, store: KeyStore, access: AdminAccess, password: KmsPassword | None, to: Cluster | None) -> Plan:
        """Disconnect a key store, remove the cause of its failure or move it to a clone, and connect it again.

        Raises:
            Conflict: there is nothing to repair, or its cluster cannot be used and no other is given.
            UsageError: the other cluster is its own.
        """
        code = steps.last_error(store, self.journal)
        cluster = self._cluster_after_repair(store, code, to, asked=password is KmsPassword.NEW)
        facts = self.checks.facts(cluster, access.host)
        login = preflight.user_can_log_in(facts, "leave out --ask-password")
        if password is None and (code in NEEDS_PASSWORD or not (login.holds or login.unknown)):
            password = KmsPassword.NEW
        required = (*preflight.cluster_requirements(facts, 2 if to else 1), preflight.user_suits(facts))
        required += () if password is KmsPassword.NEW else (login,)
        planned = tuple(self._repair_steps(store, access, password))
        safety = (*self._no_outage(store), *(self._can_move(store, to) if to else ()))
        plan = self._plan(f"repair key store {store.name}", cluster.cluster_id, planned, _waivable(required), safety)
        return replace(plan, warnings=(*_repair_warnings(code, to), *plan.warnings))

    def delete(self, store: KeyStore) -> Plan:
        """Delete a disconnected key store without keys; the cluster stays."""
        empty = self.keys.none_in(store, "the key store has no KMS keys, not even pending deletion", lambda _: True)
        empty = replace(empty, way_out="hsmctl kms key delete KEY for each, then wait until KMS has deleted them")
        stays = f"{store.cluster_id}, its HSMs, its backups and the user kmsuser stay"
        plan = self._plan(f"delete key store {store.name}", None, (steps.delete_step(store),), (empty,))
        return replace(plan, subject=store.store_id, warnings=(*plan.warnings, stays))

    def _repair_steps(self, store: KeyStore, access: AdminAccess, password: KmsPassword | None) -> Iterator[Step]:
        setting = (self._set_password(access),) if password is KmsPassword.NEW else ()
        access = replace(access, host=setting[0].inputs["host"]) if setting else access
        if store.state == CONNECTED and setting:
            yield steps.login_step(access)
        if store.state != DISCONNECTED:
            yield from steps.disconnect_steps(store)
        if access.cluster_id != store.cluster_id:
            yield steps.move_step(store, access.cluster_id)
        yield from setting
        if password is not None:
            yield steps.give_password_step(store, access, typed=password is KmsPassword.ASK)
        yield from steps.connect_steps(store)

    def _cluster_after_repair(self, store: KeyStore, code: str, to: Cluster | None, *, asked: bool) -> Cluster:
        has_state(store, FAILED, DISCONNECTED, *((CONNECTED,) if asked or to else ())).check()
        if to is not None and to.cluster_id == store.cluster_id:
            raise UsageError(f"--to-cluster {to.cluster_id}", "the key store already uses it", "leave the option out")
        cluster = to or (None if code in NEEDS_CLUSTER else self.checks.cluster(store))
        if cluster is None:
            unmet = self.checks.needs_other_cluster(store, cause(code if code in NEEDS_CLUSTER else NEEDS_CLUSTER[0]))
            raise Conflict(unmet.refusal, unmet.why, unmet.way_out)
        return cluster

    def _set_password(self, access: AdminAccess) -> Step:
        """The step that sets the password. If the client host cannot be asked, an unmet requirement says why."""
        try:
            ready = self.readiness.preconditions(access, ChangeEffects(service=QuorumTopic.USER))
        except HsmctlError as error:
            fix = f"{error.hint}; or set the password yourself and add --ask-password"
            ready = (Precondition(what="a client host can change kmsuser", holds=False, why=str(error), way_out=fix),)
        return steps.set_password_step(replace(access, host=ready[0].inputs.get("host", access.host)), ready)

    def _no_outage(self, store: KeyStore) -> tuple[Precondition, ...]:
        if store.state != CONNECTED:
            return ()
        what = "no enabled KMS key stops working"
        unused = self.keys.none_in(store, what, lambda key: key.state == KmsKeyState.ENABLED)
        fix = "disable the keys first, or add --allow-outage REASON"
        return (replace(unused, problem="enabled KMS keys would stop working", way_out=fix, waiver="--allow-outage"),)

    def _can_move(self, store: KeyStore, to: Cluster) -> Iterator[Precondition]:
        """The new cluster is a clone of the old one, and its backup is younger than all keys, as far as both exist."""
        if old := self.checks.cluster(store):
            what, fix = f"{to.cluster_id} is a clone of {old.cluster_id}", f"hsmctl backup list {old.cluster_id}"
            yield Precondition(what=what, holds=preflight.same_history(old, to), way_out=fix)
        backups = (each for each in self.checks.plane.backups() if each.backup_id == to.source_backup_id)
        if made := next((backup.created for backup in backups), None):
            what = f"no KMS key is newer than {to.source_backup_id} of {instant(made)}"
            complete = self.keys.none_in(store, what, lambda key: key.created > made)
            fix = "restore a newer backup; with --allow-old-backup REASON these keys stop working"
            yield replace(complete, way_out=fix, waiver="--allow-old-backup")

    def _plan(
        self,
        title: str,
        cluster_id: str | None,
        planned: tuple[Step, ...],
        required: Sequence[Precondition],
        safety: Sequence[Precondition] = (),
    ) -> Plan:
        """A plan; `required` is what KMS checks too, `safety` what only hsmctl checks."""
        warnings = tuple(f"UNKNOWN whether {each.what}: {each.why}" for each in required if each.unknown)
        known = tuple(each for each in required if not each.unknown)
        plan = self.drafts.plan(title, None, planned, (*known, *safety), warnings=warnings)
        return replace(plan, cluster_id=cluster_id)


def _waivable(required: Sequence[Precondition]) -> tuple[Precondition, ...]:
    """The requirements, which the operator can leave for KMS to judge."""
    return tuple(replace(each, waiver="--allow-failure") for each in required)


def _repair_warnings(code: str, to: Cluster | None) -> Iterator[str]:
    if code:
        advice = f"; first {KEY_STORE_ERRORS[code].repair}" if code in _BY_HAND else ""
        yield f"the last connection failed with {cause(code)}{advice}"
    if to:
        yield f"only keys that {to.cluster_id} holds will work; afterwards run: hsmctl kms key list --compare"
