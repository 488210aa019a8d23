"""Plans and runs `key copy --replicate`, which copies keys to a clone of their cluster with cloudhsm-cli.

A *clone* is a cluster that was restored from a backup of the source. Replication also moves keys that are not
extractable. The users that own or share the keys are replicated first, then the keys, and a last step compares both
clusters.

One session is logged in to both clusters: as the crypto user for its own keys, and as an admin for users and for the
keys of others. Every step skips what the clone already has, so it can be repeated.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from itertools import batched
from typing import TYPE_CHECKING, ClassVar, override

from hsmctl.base.command import SAME_CLUSTER, Advice, Command, parts_of
from hsmctl.base.errors import Conflict, NotFound, Partial, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Prompt, PromptKind
from hsmctl.base.settings.hints import ADD_CRYPTO_USER
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import REPEAT, Impact, finish_by_sync_check
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import DISCONNECTED_WAIVER
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess, SigningKey
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, Role
from hsmctl.key.admin_login.admins import Admins
from hsmctl.key.creating.labels import (
    LabelChecks,
    keys_with_labels,
)
from hsmctl.key.finding.cli_search import ReportedSource
from hsmctl.key.rules import replication as rules
from hsmctl.key.rules.replication import ClusterContent, key_name
from hsmctl.key.rules.sharing import reports_of
from hsmctl.token.key_search import MOST_SEARCHES, KeySearch
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole
    from hsmctl.host.io.cli_session import CliSession

_KEYS_PER_STEP = 25
"""The number of keys in one step; each step logs in again."""


class CloneAction(StrEnum):
    """The steps of a replication; the journal stores these words."""

    REPLICATE_USERS = "replicate-users"
    REPLICATE_KEYS = "replicate-keys"
    COMPARE_CLONE = "compare-clone"


class KeyLeftOut(Advice):
    """A warning about a key that the clone will still lack, or hold differently."""

    def __init__(self, text: str) -> None:
        self.parts = parts_of(text)


@dataclass(frozen=True, kw_only=True)
class Replication(Inputs):
    """The inputs of a plan or step, called `route` in this file: both cluster ids, the client host and the items."""

    source: str
    clone: str
    host: str
    admin: str
    """The admin who logs in; empty in a step that replicates the crypto user's own keys."""
    crypto_user: str | None = None
    """The crypto user, if the command named one instead of the source's."""
    items: tuple[str, ...] = ()
    """The user names or key references that a step works on; empty in the input of `plan`."""
    labels: tuple[str, ...] | None = None
    """The labels of the keys in `items`, in hex, so that the step can search the clone for conflicts again."""
    allow_duplicate: str | None = None
    """`yes` if a key may get a label that an unrelated key has on the clone."""
    allow_disconnected: str | None = None
    """The operator's reason for replicating to only the connected HSMs of the clone."""


type _ReadKeys = Callable[[CliSession, str], Sequence[ReportedKey]]
"""Reads keys in a session of the cluster with this id."""


class KeyReplication(Service):
    """Plans and runs replications to a clone."""

    def plan(
        self, route: Replication, choose: Callable[[Sequence[Key]], Sequence[Key]] | None, names: Sequence[KeyName] = ()
    ) -> Plan:
        """Plan to replicate keys, and the users that they need.

        Only keys that the source's crypto user sees are considered, and those that every HSM of the clone already has
        are skipped. A key is *blocked* if the source's HSMs disagree about it, if the clone has its reference with
        other properties, or if an unrelated key of the clone has its label. A blocked key that the operator
        chose becomes a failed precondition, which stops the plan. When all keys are replicated, it is only left out
        with a warning.

        Raises Conflict if no key matches, or the client host is not configured for both clusters.

        Args:
            choose: Selects the keys; the public key of a selected private key is added. None selects all keys.
            names: If given, only these keys and those related to them are read from both clusters.
        """
        if route.source == route.clone:
            raise UsageError(
                "cannot replicate", f"--from and --to both mean {route.source}", Command("cluster list", cluster=None)
            )
        source = self.read_cluster(route, route.source, partial(_read_named, names))
        read_clone: _ReadKeys = _read_all
        if names:
            labels = {key.label.encode(errors="surrogateescape") for key in source.keys.values()}
            read_clone = partial(_read_by_reference_or_label, tuple(source.keys), labels)
        clone = self.read_cluster(route, route.clone, read_clone)
        user = self.crypto_user_login(route, route.source).user.lower()
        visible = list(source.keys.values())
        selected = visible
        if choose:
            selected = rules.chosen_keys(visible, choose)
        if choose and not selected:
            raise NotFound(
                "no key to copy", f"no key on {route.source} matches", Command("key list", cluster=SAME_CLUSTER)
            )
        lacking = [key for key in selected if not rules.is_replicated(key, clone)]
        if names and clone.keys.keys() - source.keys.keys():  # the source may have those under other labels
            references = {*source.keys, *clone.keys}
            source = self.read_cluster(route, route.source, partial(_read_by_reference_or_label, references, ()))
        # A failed precondition for each key that cannot be replicated, by key reference.
        blocked = rules.obstacles(lacking, source, clone, allow_duplicate=bool(route.allow_duplicate))
        keys = [key for key in lacking if key.reference not in blocked]
        needed_users = sorted({name for key in keys for name in (user, *key.owners, *key.shared)})
        missing_users = [name for name in needed_users if name not in clone.users]
        foreign_keys = [key for key in keys if user not in key.owners]
        own_keys = [key for key in keys if user in key.owners]
        preconditions = list(rules.check_clusters(source, clone))
        # A plan without steps gets no guard, but still says what the clone has.
        if not keys and (reached := rules.check_reached(clone)) not in preconditions:
            preconditions.append(replace(reached, waiver=DISCONNECTED_WAIVER))
        warnings = []
        if choose:
            preconditions += blocked.values()
        else:
            warnings = _left_out_warnings(blocked, source, user)
        preconditions += self.label_failures(route, keys, source, tuple(clone.keys.values()))
        preconditions += rules.check_users(needed_users, source, clone)
        if missing_users or foreign_keys:
            for content in (source, clone):
                has_key = bool(self.admin_access(route, content.cluster_id).admin_key)
                preconditions.append(rules.check_admin(route.admin, content, has_key=has_key))
        if lacking:
            title = f"replicate {pluralize(len(keys), 'key')} to {route.clone}"
        elif not rules.check_reached(clone).holds:
            title = f"nothing to replicate to the connected HSMs of {route.clone}"
        else:
            title = (
                f"nothing to replicate: {route.clone} already has {pluralize(len(selected), 'key')} of {route.source}"
            )
        return Plan(
            title=title,
            region=self.account.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=route.clone,
            noun="key",
            steps=tuple(_replication_steps(route, missing_users, own_keys, foreign_keys)),
            preconditions=tuple(preconditions),
            warnings=tuple(warnings),
        )

    def label_failures(
        self, route: Replication, keys: Sequence[ReportedKey], source: ClusterContent, on_clone: Sequence[ReportedKey]
    ) -> tuple[Precondition, ...]:
        """Return a failed precondition for each label of `keys` that a partly missing key of the clone already has.

        A search by label can miss a key that is on only some HSMs, so the clone could end up with two keys of one name.

        Args:
            on_clone: What cloudhsm-cli lists on the clone now, including at least the keys with these labels.
        """
        if route.allow_duplicate:
            return ()
        return self.use(LabelChecks).for_replicating(route.clone, keys, on_clone, source.keys)

    def read_cluster(self, route: Replication, cluster_id: str, read_keys: _ReadKeys) -> ClusterContent:
        """Read a cluster's users, the approvals that a change of users needs, and the keys that `read_keys` lists.

        Keys are listed as the crypto user, so a clone that still lacks this user gives none. Session keys, whose
        `token` is false, are dropped.
        """
        cluster = self.account.find_in_any_region(cluster_id)
        login = self.crypto_user_login(route, cluster_id)
        with self.open_console(route, cluster_id) as console:
            users = {user.name: user for user in console.users()}
            keys: Sequence[ReportedKey] = ()
            if cluster_id == route.source or login.user.lower() in users:
                with console.login(login, Role.CRYPTO_USER) as session:
                    keys = read_keys(session, cluster_id)
            return ClusterContent(
                cluster=cluster,
                host=console.host,
                connected=len(console.hsms()),
                users=users,
                user_approvals=console.quorum()[0].get("user", 0),
                keys={key.reference: key for key in keys if key.token},
            )

    def open_console(self, route: Replication, cluster_id: str) -> AbstractContextManager[CliConsole]:
        """Open cloudhsm-cli for one of the two clusters."""
        return self.connection.console.open(cluster_id, route.host)

    @contextmanager
    def log_in_to_both(self, route: Replication) -> Iterator[CliSession]:
        """Open a session that is logged in to both clusters. The passwords can differ."""
        role = Role.ADMIN if route.admin else Role.CRYPTO_USER
        login_to = self.admin_login if route.admin else self.crypto_user_login
        source_login = login_to(route, route.source)
        clone_login = login_to(route, route.clone)
        with (
            self.open_console(route, route.source) as source,
            self.open_console(route, route.clone) as clone,
            source.login(source_login, role, self.mfa_key(route, route.source, source)) as session,
        ):
            clone.join(session, clone_login, role, self.mfa_key(route, route.clone, clone))
            yield session

    def admin_access(self, route: Replication, cluster_id: str) -> AdminAccess:
        """Return how the admin logs in to one of the two clusters."""
        return self.use(Admins).default_access(cluster_id, route.host, route.admin)

    def mfa_key(self, route: Replication, cluster_id: str, console: CliConsole) -> SigningKey | None:
        """Return the key for the login to one cluster; None for the crypto user, and for an admin without MFA."""
        return self.use(Admins).mfa_key(self.admin_access(route, cluster_id), console)

    def admin_login(self, route: Replication, cluster_id: str) -> Login:
        """Return the admin's login to one of the two clusters.

        The settings can name a source of the admin's password, such as a file or a secret. It is used only if the two
        clusters' settings differ in it. If both name the same source, or none, each cluster's password is prompted for,
        because the clone's password may differ from the source's.
        """
        sources = {
            self.connection.context_of(name).password_source(route.admin) for name in (route.source, route.clone)
        }
        # The stored password is looked up by `owner`. No setting is named "ADMIN on CLUSTER", so that forces a prompt.
        owner = route.admin if len(sources) > 1 else f"{route.admin} on {cluster_id}"
        return Login(
            route.admin, self.connection.logins.secret_for_change(Prompt(PromptKind.PASSWORD, owner), cluster_id)
        )

    def crypto_user_login(self, route: Replication, cluster_id: str) -> Login:
        """Return the login of the source's crypto user for the cluster `cluster_id`, which is the source or the clone.

        The password is this cluster's own if it has one for that user. If it has none, the source's token entry is
        used, since a clone starts with its source's passwords.
        """
        if route.crypto_user:
            return self.connection.logins.get(Replica.through_cli(cluster_id, route.crypto_user))
        tokens = {entry.cluster: entry for entry in reversed(self.context.tokens) if entry.user}
        token_entry = tokens.get(route.source)
        if token_entry:
            user = token_entry.user
        else:
            user = self.connection.context_of(route.source).user
        if not user:
            raise UsageError("cannot list keys", "the context has no crypto user", ADD_CRYPTO_USER)
        if cluster_id in tokens and tokens[cluster_id].user == user:
            token_entry = tokens[cluster_id]
        elif self._has_own_password(route, cluster_id, user):
            token_entry = None
        if token_entry:
            return self.connection.logins.get(Replica(name=token_entry.name, cluster_id=token_entry.cluster))
        return self.connection.logins.get(Replica(name=cluster_id, cluster_id=cluster_id))

    def _has_own_password(self, route: Replication, cluster_id: str, user: str) -> bool:
        """Return whether the cluster's settings name `user`, and not the source's password."""
        context = self.connection.context_of(cluster_id)
        return context.user == user and context.password != self.connection.context_of(route.source).password


@dataclass(frozen=True, kw_only=True)
class _ReplicationStep(Action[KeyReplication]):
    """A step of a replication."""

    impact = Impact.THROUGH_CLI
    is_repeatable = True
    reasons: ClassVar = {DISCONNECTED_WAIVER: "allow_disconnected"}

    route: Replication

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        """Check both clusters again for the keys that are still to be replicated."""
        left = (record.step for record in operation.left)
        routes = [Replication.of(step.inputs) for step in left if step.action == CloneAction.REPLICATE_KEYS]
        if not routes:
            return
        route = routes[0]
        references = [reference for batch in routes for reference in batch.items]
        labels = {bytes.fromhex(label) for batch in routes for label in batch.labels or ()}
        read_keys = partial(_read_by_reference_or_label, references, labels)
        source = self.service.read_cluster(route, route.source, read_keys)
        clone = self.service.read_cluster(route, route.clone, read_keys)
        keys = (source.keys[reference] for reference in references if reference in source.keys)
        lacking = [key for key in keys if not rules.is_replicated(key, clone)]
        yield from rules.check_clusters(source, clone)
        yield from self.service.label_failures(route, lacking, source, tuple(clone.keys.values()))
        yield from rules.obstacles(lacking, source, clone, allow_duplicate=bool(route.allow_duplicate)).values()

    @override
    def uses(self, results: StepResults) -> Uses:
        route = self.route
        tokens = tuple(
            entry.name for entry in self.service.context.tokens if entry.cluster in (route.source, route.clone)
        )
        return Uses(clients=(route.host,), tokens=tokens, settings=("user",))

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        """Yield the step's password for each cluster, so that the terminal UI can ask for it beforehand.

        `read` gets the password, and `test` tries it with one login.
        """
        route = self.route
        role = Role.ADMIN if route.admin else Role.CRYPTO_USER
        login_to = self.service.admin_login if route.admin else self.service.crypto_user_login

        def log_in(cluster_id: str) -> None:
            with (
                self.service.open_console(route, cluster_id) as console,
                console.login(login_to(route, cluster_id), role, self.service.mfa_key(route, cluster_id, console)),
            ):
                pass

        for cluster_id in (route.source, route.clone):
            yield StepSecret(read=partial(login_to, route, cluster_id), test=partial(log_in, cluster_id))
            if route.admin and (access := self.service.admin_access(route, cluster_id)).admin_key:
                yield self.service.use(Admins).mfa_secret(access)

    @override
    def to_finish(self, plan: Plan) -> str:
        return REPEAT


class ReplicateUsers(_ReplicationStep):
    """Replicates the users in `items`, except those that every HSM of the clone has."""

    action = CloneAction.REPLICATE_USERS

    @override
    def to_finish(self, plan: Plan) -> str:
        """Advise a repair first, which a user needs who is on only some HSMs."""
        return "repair the users that " + finish_by_sync_check(plan) + f" reports, and {REPEAT}"

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        route = self.route
        with self.service.open_console(route, route.clone) as console:
            on_clone = {user.name for user in console.users() if user.coverage == FULL}
        if missing := [name for name in route.items if name not in on_clone]:
            with self.service.log_in_to_both(route) as session:
                for name in missing:
                    yield f"replicating {name}"
                    session.replicate_user(name, route.source, route.clone)
        return {"users": ", ".join(route.items)}


class ReplicateKeys(_ReplicationStep):
    """Replicates a batch of keys, except those that every HSM of the clone has.

    The clone may have changed since the plan was made, so it is first searched for the keys and their labels.
    """

    action = CloneAction.REPLICATE_KEYS

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        route = self.route
        labels = {*map(bytes.fromhex, route.labels or ())}
        clone = self.service.read_cluster(route, route.clone, partial(_read_by_reference_or_label, route.items, labels))
        on_clone = clone.keys
        if on_clone:
            references = {*route.items, *on_clone}
            source = self.service.read_cluster(
                route, route.source, partial(_read_by_reference_or_label, references, ())
            )
            keys = [source.keys[name] for name in route.items if name in source.keys]
            blocked = rules.obstacles(keys, source, clone, allow_duplicate=bool(route.allow_duplicate))
            for failure in (
                *self.service.label_failures(route, keys, source, tuple(on_clone.values())),
                *blocked.values(),
            ):
                failure.check()
        if missing := [name for name in route.items if name not in on_clone or on_clone[name].coverage != FULL]:
            with self.service.log_in_to_both(route) as session:
                for reference in missing:
                    yield f"replicating {reference}"
                    try:
                        session.replicate_key(reference, route.source, route.clone)
                    except Partial as error:
                        self._raise_if_conflict(route, reference, error)
                        raise
        return {}

    def _raise_if_conflict(self, route: Replication, reference: str, error: Partial) -> None:
        """Explain a failed `key replicate` if every HSM is connected, because repeating it then cannot help.

        cloudhsm-cli has one message for an outage and for a key-reference that the clone has given to another key. The
        plan cannot see such a key if it is another user's.
        """
        clone = self.service.read_cluster(route, route.clone, partial(_read_by_reference_or_label, [reference], ()))
        if rules.check_reached(clone).holds and not clone.keys:
            why = "every HSM answers, so a key of another crypto user probably has this key-reference there"
            show = Command("key show", reference, cluster=route.clone)
            fix = "abandon the operation, and copy the other keys by name; to see whose key it is: " + show
            raise Partial(f"{route.clone} refused the key {reference}", why, fix) from error


class CompareClone(_ReplicationStep):
    """Compares the replicated keys on both clusters."""

    action = CloneAction.COMPARE_CLONE
    effect = Effect.WAIT
    impact = Impact.NONE

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Read the replicated keys from both clusters again.

        Raises:
            Partial: A key is not on every HSM of the clone as it is on the source.
        """
        route = self.route
        yield "listing the keys of both clusters"
        read_items = partial(_read_by_reference_or_label, route.items, ())
        source = self.service.read_cluster(route, route.source, read_items)
        clone = self.service.read_cluster(route, route.clone, read_items)
        if not route.allow_disconnected:
            rules.check_reached(clone).check()
        keys = [source.keys[name] for name in route.items if name in source.keys]
        if differing := [key_name(key) for key in keys if not rules.is_replicated(key, clone)]:
            why = f"missing on an HSM or different: {list_names(differing)}"
            raise Partial(f"{route.clone} is not in sync", why, "abandon this operation and run key copy again")
        with_check_value = sum(bool(key.check_value and clone.keys[key.reference].check_value) for key in keys)
        hsms = pluralize(clone.connected, "HSM")
        outcome = {
            "replicated": f"{pluralize(len(keys), 'key')} on {hsms} of {route.clone} (reported)",
            "compared": f"references, attributes and sharing of all keys; check values of {with_check_value:,}",
        }
        # `sync diff` needs a token for each cluster: a lab's HSMs (`hsms_are_tokens`), or entries in the settings.
        readable = self.service.context.conveniences.hsms_are_tokens or {route.source, route.clone} <= {
            entry.cluster for entry in self.service.context.tokens
        }
        if readable:
            outcome["next"] = Command("sync diff", route.source, route.clone, cluster=None)
        return outcome


def _left_out_warnings(blocked: Mapping[str, Precondition], source: ClusterContent, user: str) -> list[str]:
    """Return the warnings about the keys that a replication of all keys does not bring to the clone."""
    warnings: list[str] = [
        KeyLeftOut(f"left out {key_name(source.keys[reference])}: {obstacle.why}; " + obstacle.fix)
        for reference, obstacle in blocked.items()
    ]
    crypto_users = {name for name, account in source.users.items() if account.role == Role.CRYPTO_USER}
    if others := sorted(crypto_users - {user}):
        unseen = f"private and secret keys of {list_names(others)} are not visible unless shared with {user}"
        warnings.append(f"{unseen}; repeat with --crypto-user {others[0]}")
    return warnings


def _read_all(session: CliSession, cluster_id: str) -> Sequence[ReportedKey]:
    """Read all keys that the user sees.

    Raises Conflict if cloudhsm-cli lists fewer than the total that it announced.
    """
    keys, total = session.keys()
    if total is not None and total > len(keys):
        why = "its keys have changed since the plan was made"
        raise Conflict(f"cannot list {cluster_id}", why, "run the command again")
    return keys


def _read_named(names: Sequence[KeyName], session: CliSession, cluster_id: str) -> Sequence[ReportedKey]:
    """Read the named keys and those related to them; without names, all."""
    if not names:
        return _read_all(session, cluster_id)
    source = ReportedSource(session)
    # The result is not needed: `source.reports` collects every key that the search reads.
    KeySearch(source).find_candidates(names)
    return list(source.reports.values())


def _read_by_reference_or_label(
    references: Collection[str], labels: Collection[bytes], session: CliSession, cluster_id: str
) -> Sequence[ReportedKey]:
    """Read at least the keys with these key references or labels.

    Each reference takes one search. With more than `MOST_SEARCHES`, listing all keys is faster.
    """
    if len(references) > MOST_SEARCHES:
        return _read_all(session, cluster_id)
    keys = [key for reference in references for key in session.keys({"key-reference": reference})[0]]
    return [*keys, *keys_with_labels(session, set(filter(None, labels)))]


def _replication_steps(
    route: Replication, users: Sequence[str], own_keys: Sequence[ReportedKey], foreign_keys: Sequence[ReportedKey]
) -> Iterator[Step]:
    """Yield the steps that replicate users, the crypto user's own keys and those of others, and then compare."""
    if users:
        says = f"replicate {pluralize(len(users), 'user')} as {route.admin}: {', '.join(users)}"
        yield ReplicateUsers(route=replace(route, items=tuple(users))).step(says, short=says.partition(":")[0])
    for keys, admin in ((own_keys, ""), (foreign_keys, route.admin)):
        for batch in batched(keys, _KEYS_PER_STEP):
            as_admin = f" as {admin}" if admin else ""
            says = f"replicate {pluralize(len(batch), 'key')}{as_admin}: "
            labels = tuple(identity.label.hex() for identity in reports_of(batch))
            inputs = replace(route, admin=admin, items=tuple(key.reference for key in batch), labels=labels)
            yield ReplicateKeys(route=inputs).step(
                says + ", ".join(map(key_name, batch)), short=says.removesuffix(": ")
            )
    if references := tuple(key.reference for key in (*own_keys, *foreign_keys)):
        says = f"compare them with every HSM of {route.clone}"
        yield CompareClone(route=replace(route, admin="", items=references)).step(says)
