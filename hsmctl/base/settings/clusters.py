"""Derives the settings of one cluster from those of its context.

A context can differ by cluster in two ways. A TOML table `cluster.ID` or `cluster.NAME` overrides settings for one
cluster, where NAME is its Name tag; `context.cluster` holds these tables by ID or NAME. And the placeholder `{cluster}`
in a password's source or in `customer_ca` stands for each cluster's name. `for_cluster` applies both.

For example, the path `vault/{cluster}/admin` becomes `vault/prod/admin` for the cluster named prod.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry

PLACEHOLDER = "{cluster}"
ID_PREFIX = "cluster-"
_PLAIN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,127}")
"""Matches a name without characters that are special in a path, a command, a secret's name or an IAM policy."""


def for_cluster(context: Context, cluster_id: str, name: str) -> Context:
    """Return the context as it applies to one cluster; the id is empty for a cluster that has yet to be created.

    The table of its id applies; without one, the table of its name.

    Raises:
        UsageError: a setting has `{cluster}`, and the cluster has neither an id nor a plain name.
    """
    if name.startswith(ID_PREFIX):  # a tag must not select the settings of the cluster with that id
        name = ""
    cluster_context = _apply_table(
        context, context.cluster.get(cluster_id) or context.cluster.get(name) or ClusterEntry()
    )
    if not has_placeholder(cluster_context):
        return cluster_context
    return fill_cluster_name(cluster_context, placeholder_value(cluster_id, name))


def placeholder_value(cluster_id: str, name: str) -> str:
    """Return what `{cluster}` stands for: the cluster's name if that is a plain one, else its id.

    Raises:
        UsageError: the cluster has neither.
    """
    if _PLAIN_NAME.fullmatch(name) and not name.startswith(ID_PREFIX):
        return name
    if not _PLAIN_NAME.fullmatch(cluster_id):
        why = f"the name is put in the place of {PLACEHOLDER}"
        raise UsageError(f"cluster name {name!r}", why, "choose a name of letters, digits, - and _")
    return cluster_id


def depends_on_name(context: Context, cluster_id: str) -> bool:
    """Return whether the settings of this cluster can only be known with its Name tag.

    A table by id takes precedence, so with one only a placeholder needs the name. Without one, any table by name may be
    this cluster's.
    """
    if cluster_id in context.cluster:
        return has_placeholder(_apply_table(context, context.cluster[cluster_id]))
    return has_placeholder(context) or any(not key.startswith(ID_PREFIX) for key in context.cluster)


def every_variant(context: Context) -> Iterator[Context]:
    """Yield the context as it applies to a cluster without a table, then with each table applied.

    `{cluster}` is not replaced.
    """
    for entry in (ClusterEntry(), *context.cluster.values()):
        yield _apply_table(context, entry)


def cluster_folder_roots(context: Context) -> Iterator[Path]:
    """Return the folders that hold a password folder for each cluster: `vault` for `vault/{cluster}/admin`."""
    for variant in every_variant(context):
        for source in (variant.password, *variant.passwords.values()):
            if source and source.kind is SourceKind.FILE and PLACEHOLDER in str(Path(source.where[0]).parent):
                yield next(folder for folder in Path(source.where[0]).parents if PLACEHOLDER not in str(folder))


def differs_by_cluster(context: Context) -> bool:
    """Return whether clusters can have different settings in this context."""
    return bool(context.cluster) or has_placeholder(context)


def has_placeholder(context: Context) -> bool:
    """Return whether a setting of the context or of one of its tables has `{cluster}`."""
    return any(PLACEHOLDER in text for text in _template_texts(context))


def is_template(source: Source) -> bool:
    """Return whether a source has `{cluster}`, so that it cannot be read without a cluster."""
    return any(PLACEHOLDER in part for part in source.where)


def fill_cluster_name(context: Context, word: str) -> Context:
    """Return the context with every `{cluster}` replaced by `word`."""
    customer_ca = context.customer_ca and Path(str(context.customer_ca).replace(PLACEHOLDER, word))
    return replace(
        context,
        password=context.password and _fill_placeholder(context.password, word),
        passwords={user: _fill_placeholder(source, word) for user, source in context.passwords.items()},
        customer_ca=customer_ca,
        tokens=tuple(
            replace(token, password=token.password and _fill_placeholder(token.password, word))
            for token in context.tokens
        ),
    )


def _fill_placeholder(source: Source, word: str) -> Source:
    return replace(source, where=tuple(part.replace(PLACEHOLDER, word) for part in source.where))


def _template_texts(context: Context) -> Iterator[str]:
    """Yield every setting's text in which `{cluster}` may occur."""
    sources = [token.password for token in context.tokens]
    tables: list[Context | ClusterEntry] = [context, *context.cluster.values()]
    for table in tables:
        sources += [table.password, *table.passwords.values()]
        yield str(table.customer_ca or "")
    for source in filter(None, sources):
        yield from source.where


def unassigned_clients(context: Context) -> tuple[ClientEntry, ...]:
    """Return the client hosts that no cluster's table lists. They serve the clusters that list none."""
    assigned = {name for entry in context.cluster.values() for name in entry.clients or ()}
    return tuple(client for client in context.clients if client.name not in assigned)


def _apply_table(context: Context, entry: ClusterEntry) -> Context:
    """Return the context with one cluster's table applied to its settings, and all tables removed.

    The result's `password` is the first of these: the table's `password`; the table's `passwords` entry for the user;
    the context's `password` if the user is the same, or else the context's `passwords` entry for that user. One user's
    password is thus never tried for another.

    If that source is a prompt and the table lists the user in `count_only_users`, whose keys a sync check only counts,
    the source is dropped.

    A table without `clients` gets the hosts that no table lists.
    """
    user = entry.user or context.user
    passwords = dict(context.passwords)
    password = context.password
    if user.lower() != context.user.lower():
        password = passwords.get(user.lower())
    if entry.password:
        password = entry.password
        if user.lower() in passwords:  # changes look there first, and must not find another cluster's password
            passwords[user.lower()] = entry.password
    passwords.update(entry.passwords)
    if not entry.password:
        password = entry.passwords.get(user.lower(), password)
    if password == Source(SourceKind.PROMPT) and user.lower() in map(str.lower, entry.count_only_users):
        password = None  # key commands still ask for it; checks do not
        passwords.pop(user.lower(), None)
    clients = unassigned_clients(context)
    if entry.clients is not None:
        by_name = {client.name: client for client in context.clients}
        clients = tuple(by_name[name] for name in dict.fromkeys(entry.clients))
    return replace(
        context,
        cluster={},
        user=user,
        password=password,
        passwords=passwords,
        admin_keys={**context.admin_keys, **entry.admin_keys},
        crypto_users=context.crypto_users if entry.crypto_users is None else entry.crypto_users,
        count_only_users=(*context.count_only_users, *entry.count_only_users),
        retired_users=entry.retired_users,
        customer_ca=entry.customer_ca or context.customer_ca,
        clients=clients,
        count_only=bool(entry.count_only),
        min_hsms=entry.min_hsms,
        min_azs=entry.min_azs,
    )
