"""Decides which keys and users a clone of a cluster lacks, and what prevents replicating them.

A key has the same key reference on a cluster and its clones, and a key that the clone holds is never replaced. See the
user guide on key replicate and user replicate.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, ClusterState, next_command
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, join_text
from hsmctl.base.settings.hints import FILE, config_set
from hsmctl.base.text_format import printable, short_label
from hsmctl.change.rules.plan import Precondition
from hsmctl.host.rules.quorum import approvals
from hsmctl.host.rules.reported import ReportedKey, connected_hsms
from hsmctl.host.rules.user import FULL, INCONSISTENT, HsmUser, Role
from hsmctl.key.rules.labels import unrelated_holders
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.rules.hsm_types import type_named
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_purpose import USES


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterContent:
    """One cluster, as AWS and a client host report it."""

    cluster: Cluster
    host: str
    connected: int
    """The number of HSMs to which the client host is connected."""
    users: Mapping[str, HsmUser]
    user_approvals: int | None
    """The approvals that a change of users needs; None if the HSMs disagree."""
    keys: Mapping[str, ReportedKey]
    """The token keys that the crypto user sees, by reference; empty if the cluster lacks that user."""

    @property
    def cluster_id(self) -> str:
        """The cluster's id."""
        return self.cluster.cluster_id


def key_name(key: ReportedKey) -> str:
    """Return the key's label, or else its reference; a public key is marked, as it can share its pair's label."""
    name = printable(short_label(key.label)) or key.reference
    if _is_public(key):
        return f"{name} (public)"
    return name


def chosen_keys(keys: Sequence[ReportedKey], choose: Callable[[Sequence[Key]], Sequence[Key]]) -> list[ReportedKey]:
    """Return the reports of the keys that `choose` selects, and of the public keys that belong to them.

    Args:
        choose: Applies the operator's selection. It takes PKCS#11 `Key`s, so the reports are converted for it.
    """
    references = {key.reference for key in choose(list(map(as_key, keys)))}
    selected = [key for key in keys if key.reference in references]
    pairs = {_pair_signature(key) for key in selected if key.object_class == ObjectClass.PRIVATE and key.check_value}
    return [key for key in keys if key.reference in references or (_is_public(key) and _pair_signature(key) in pairs)]


def _is_public(key: ReportedKey) -> bool:
    return key.object_class == ObjectClass.PUBLIC


def _pair_signature(key: ReportedKey) -> tuple[str, ...]:
    """Return the values that both halves of a pair share. Pairs from cloudhsm-cli have no id and different labels."""
    return key.key_type, key.check_value, *key.owners


def differences(key: ReportedKey, copy: ReportedKey) -> list[str]:
    """Return the names of the properties in which a key and its copy differ, among those both clusters report."""
    names = [name for name, value in key.attributes.items() if copy.attributes.get(name, value) != value]
    users = {"owner": key.owners.keys() != copy.owners.keys(), "sharing": key.shared.keys() != copy.shared.keys()}
    return [*names, *(name for name, differs in users.items() if differs)]


def is_replicated(key: ReportedKey, clone: ClusterContent) -> bool:
    """Return whether every connected HSM of the clone has an identical copy of the key."""
    copy = clone.keys.get(key.reference)
    return copy is not None and _is_consistent(copy) and not differences(key, copy)


def _is_consistent(key: ReportedKey) -> bool:
    return not key.differing and {key.coverage, *key.shared.values()} == {FULL}


def obstacles(
    keys: Sequence[ReportedKey], source: ClusterContent, clone: ClusterContent, *, allow_duplicate: bool = False
) -> dict[str, Precondition]:
    """Return a failed precondition for each of `keys` that cannot be replicated, by key reference.

    A label that the same keys share on the source is no obstacle, because a clone mirrors its source.
    """
    holders: dict[str, list[Key]] = {}
    for holder in clone.keys.values():
        original = source.keys.get(holder.reference)
        if holder.label and not allow_duplicate and (original is None or original.label != holder.label):
            holders.setdefault(holder.label, []).append(as_key(holder))
    failures = {}
    for key in keys:
        copy = clone.keys.get(key.reference)
        if not _is_consistent(key):
            why = f"it differs between the HSMs of {source.cluster_id}"
            fix: str = Command("sync check", cluster=source.cluster_id)
        elif copy and copy.coverage == FULL and not _is_consistent(copy):
            why = f"it differs between the HSMs of {clone.cluster_id}"
            fix = Command("sync check", cluster=clone.cluster_id, options=_region_option(clone, source))
        elif copy and (differing := differences(key, copy)):
            why = f"{clone.cluster_id} has it with different {', '.join(differing)}"
            fix = "change it on one of the clusters; hsmctl never overwrites a key"
            if commands := join_text("; ", _commands_to_match(key, copy, source, clone)):
                fix = "change it there too: " + commands
        elif not copy and (unrelated := unrelated_holders([as_key(key)], holders.get(key.label, ()))):
            why = f"{clone.cluster_id} has another key with its label"
            renamings = (_rename_command(clone.keys[holder.reference], source, clone) for holder in unrelated)
            fix = "rename that key, and copy again: " + join_text("; ", renamings)
        else:
            continue
        failures[key.reference] = Precondition(
            what=f"{key_name(key)} can be replicated",
            problem=f"cannot replicate {key_name(key)}",
            holds=False,
            why=why,
            fix=fix,
        )
    return failures


def _commands_to_match(
    key: ReportedKey, copy: ReportedKey, source: ClusterContent, clone: ClusterContent
) -> Iterator[Command]:
    """Yield the commands that give a copy the label and uses of its original; none if it is another key."""
    if not _is_same_key(key, copy):
        return
    differing = differences(key, copy)
    if "label" in differing:
        yield _rename_command(copy, source, clone)
    if settings := [f"{use}={str(key.attributes[use]).lower()}" for use in USES if use in differing]:
        options = _owner_options(copy, source, clone)
        yield Command("key set", copy.reference, *settings, cluster=clone.cluster_id, options=options)


def _rename_command(copy: ReportedKey, source: ClusterContent, clone: ClusterContent) -> Command:
    """Return the command that renames a key of the clone, to the label that it has on the source if it is there."""
    label: str = Blank("NEW")
    if (original := source.keys.get(copy.reference)) and _is_same_key(original, copy):
        label = original.label or label
    options = _owner_options(copy, source, clone)
    return Command("key rename", copy.reference, label, cluster=clone.cluster_id, options=options)


def _is_same_key(key: ReportedKey, copy: ReportedKey) -> bool:
    """Return whether one key-reference means one key; since the backup, each cluster may have given it to its own."""
    return (key.object_class, _pair_signature(key)) == (copy.object_class, _pair_signature(copy))


def _owner_options(copy: ReportedKey, source: ClusterContent, clone: ClusterContent) -> dict[str, str]:
    """Return the options with which a command changes a key of the clone."""
    options = {"--crypto-user": copy.owner, "--client": clone.host, **_region_option(clone, source)}
    if approvals(copy.manage_quorum or 0):
        options["--bundle"] = "approve.json"
    return options


def check_clusters(source: ClusterContent, clone: ClusterContent) -> Iterator[Precondition]:
    """Yield the preconditions that the clusters are clones, and that the client host reaches all their HSMs."""
    certificate = source.cluster.certificates.cluster
    related = bool(certificate) and certificate == clone.cluster.certificates.cluster
    certificates = "the same cluster certificate" if related else "different cluster certificates"
    yield Precondition(
        what=f"{clone.cluster_id} and {source.cluster_id} are clones",
        problem=f"{clone.cluster_id} is not a clone of {source.cluster_id}",
        holds=related,
        why=f"they have {certificates}",
        fix="between unrelated clusters, copy extractable keys without --replicate",
    )
    yield check_reached(source, is_source=True)
    if clone.cluster.state is not ClusterState.ACTIVE:
        yield check_reached(clone)


def check_reached(content: ClusterContent, *, is_source: bool = False) -> Precondition:
    """Return the precondition that the client host reaches every HSM; cloudhsm-cli skips those that it does not.

    A DEGRADED HSM of the source need not be reached, so that its failure does not prevent saving the keys.
    """
    cluster = content.cluster
    active = len(cluster.active_hsms)
    needed = active if is_source else cluster.member_count
    ready = cluster.state is ClusterState.ACTIVE
    if ready:
        why = connected_hsms(content.connected, active)
        fix: str = Command("client check", content.host, cluster=SAME_CLUSTER)
        if needed > active:
            why = f"{content.connected} of {needed} ACTIVE or DEGRADED HSMs"
            fix += "; or replace the DEGRADED HSMs first"
    else:
        why = f"it is {cluster.state}"
        fix = next_command(cluster)
    return Precondition(
        what=f"{content.host} reaches every HSM of {cluster.cluster_id}",
        problem=f"{content.host} does not reach every HSM of {cluster.cluster_id}",
        holds=ready and content.connected >= needed,
        why=why,
        fix=fix,
    )


def check_users(needed: Sequence[str], source: ClusterContent, clone: ClusterContent) -> Iterator[Precondition]:
    """Yield failed preconditions for whatever keeps the `needed` crypto users from being on every HSM of the clone.

    No user can be replicated from a newer HSM type to hsm1.medium, or to a clone whose user changes need approvals or
    whose HSMs disagree about that.
    """
    for name in needed:
        holder = clone if name in clone.users else source
        user = holder.users.get(name)
        if user is None:
            why = "there is no such user"
        elif user.role != Role.CRYPTO_USER or user.coverage != FULL or (holder is source and _is_inconsistent(user)):
            why = user.problems or f"its role is {user.role}"
        else:
            continue
        yield Precondition(
            what=f"{name} is a crypto user on every HSM of {holder.cluster_id}",
            problem=f"{name} is not a crypto user on every HSM of {holder.cluster_id}",
            holds=False,
            why=why,
            fix=Command("user list", cluster=holder.cluster_id, options=_region_option(holder, source)),
        )
    missing = [name for name in needed if name not in clone.users]
    clone_type = type_named(clone.cluster.hsm_type)
    older = not clone_type.takes_users_of_other_types and clone_type.name != source.cluster.hsm_type
    if missing and (older or clone.user_approvals != 0):
        options = {"--role": "crypto-user", **_region_option(clone, source)}
        create = Command("user create", missing[0], cluster=clone.cluster_id, options=options)
        if older:
            why = f"it is {clone_type.name}"
            fix = create
        else:
            why = "user changes there require quorum approval, which user replicate does not support"
            fix = create.with_changes(options={"--bundle": "approve.json"})
        yield Precondition(
            what=f"users can be replicated to {clone.cluster_id}",
            problem=f"cannot replicate users to {clone.cluster_id}",
            holds=False,
            why=why,
            fix=fix,
        )


def _is_inconsistent(user: HsmUser) -> bool:
    return INCONSISTENT in (user.locked, user.mfa, user.quorum)


def _region_option(content: ClusterContent, source: ClusterContent) -> dict[str, str]:
    if content.cluster.region == source.cluster.region:
        return {}
    return {"--region": content.cluster.region}


def check_admin(name: str, content: ClusterContent, *, has_key: bool = False) -> Precondition:
    """Check that the admin can log in; `has_key` is whether the context names a key for MFA."""
    admin = content.users.get(name)
    fix = "choose another admin with --admin NAME"
    if admin is None or admin.role != Role.ADMIN:
        why = "there is no such admin"
    elif admin.problems:
        why = admin.problems
    elif admin.mfa and not has_key:
        why = "it uses MFA, and the context does not name its key"
        fix = config_set({f"admin_keys.{name}": FILE})
    else:
        why = ""
    what = f"{name} can log in to {content.cluster_id}"
    return Precondition(
        what=what,
        problem=f"{name} cannot log in to {content.cluster_id}",
        holds=not why,
        why=why,
        fix=fix,
    )
