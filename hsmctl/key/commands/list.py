"""The commands `key list`, `key find` and `key show`.

A PKCS#11 login sees only one crypto user's keys, and on a cluster only those of the one HSM that answers. These
commands therefore also say what a list may lack: its *scope* tells whose keys were listed, and warnings name keys that
are not on every HSM.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

import click

from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import SAME_CLUSTER, Command, join_text
from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, TimedOut, Unreachable, UsageError
from hsmctl.base.progress import current_activity
from hsmctl.base.settings.clusters import ID_PREFIX
from hsmctl.base.settings.tokens import names_aws
from hsmctl.base.text_format import list_names, pluralize, printable, shell_word
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, crypto_user_option, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import View
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.commands.key_table import KeyRow, KeySharing, key_row, key_rows
from hsmctl.key.commands.list_output import FOUND, LIST, SHOWN, KeyList, KeyShown, ListResult
from hsmctl.key.commands.token_options import TokenChoice, client_option, with_token_options
from hsmctl.key.finding.listing import Keys
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.sharing import reports_of
from hsmctl.key.rules.token_scope import token_scope
from hsmctl.state.io.key_names import store_key_names
from hsmctl.sync.rules.listing.key_scope import UnlistedReason, UnlistedUser
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.replicas import NoLibrary
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import exact_uris

if TYPE_CHECKING:
    from hsmctl.key.commands.key_filter import KeyFilter
    from hsmctl.key.finding.sync_problems import KeyProblems
    from hsmctl.key.rules.sharing import Reports
    from hsmctl.sync.rules.listing.key_scope import KeyScope
    from hsmctl.token.rules.replica import Inventory, Replica

_MOST_LISTED_TWICE = 500
"""The most keys that cloudhsm-cli lists unasked, for their key-references."""
_SORTS: Mapping[str, Callable[[Key], tuple[object, ...]]] = {
    "label": lambda key: (key.identity.label, key.identity),
    "type": lambda key: (key.key_type, key.bits or 0, key.curve or "", key.identity.label),
    "class": lambda key: (key.identity.object_class, key.identity.label, key.identity.key_id),
    "id": lambda key: (key.identity.key_id, key.identity),
}
_all_users_option = click.option(
    "--all-users", is_flag=True, help="List the keys of every crypto user whose password is stored, with their owners."
)


type _CliReports = Reports | Doubt  # as an alias, so that help loads neither module


class _UnfilteredListing(NamedTuple):
    """The keys as they were read, before filter and limit, with what is known to be missing."""

    replica: Replica
    inventory: Inventory
    scope: KeyScope | None
    reports: _CliReports | None = None
    """None if cloudhsm-cli was not asked."""
    gap: str = ""
    """A warning about keys that were asked for and are missing."""
    has_failed: bool = False
    """Whether the gap was caused by a failure, such as a refused login."""
    count_warnings: tuple[str, ...] = ()
    """Warnings that, by AWS's key counts, the answering HSM may lack keys."""


@verb(
    "list",
    "hsmctl key list",
    "hsmctl key list --all-users",
    "hsmctl key list --filter 'db-* class:secret' --sort type --limit 20",
    "hsmctl key list --filter 'extractable:true shared:true'",
    "hsmctl key list --on hsm-aaaaaaaaaaa -o wide",
    "hsmctl key list -o jsonl",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--on",
    type=Completed("replica"),
    metavar="HSM",
    help="Cluster, HSM or token to use. Default: the first that answers.",
)
@click.option(
    "--filter",
    "terms",
    metavar="TERMS",
    default="",
    help="Show only matching keys: text, !text, te*t, column:value, sign:true, owner:USER, shared:USER, age:>90d.",
)
@_all_users_option
@click.option("--sort", type=click.Choice(list(_SORTS)), default="label", show_default=True, help="Sort order.")
@click.option("--limit", type=click.IntRange(1), metavar="N", help="Maximum number of keys.")
@click.option(
    "--sharing",
    cls=Rare,
    is_flag=True,
    help="Ask cloudhsm-cli for key-references, owners, sharing and quorum values, as -o wide does.",
)
@client_option
@crypto_user_option
@timeout_option()
def list_keys(
    session: Session,
    cluster: str | None,
    on: str | None,
    only_host: str | None,
    crypto_user: str,
    terms: str,
    sort: str,
    limit: int | None,
    *,
    sharing: bool,
    all_users: bool,
) -> int:
    """List the keys that the context's crypto user can see, or those of all users.

    A filter with owner:USER also searches the keys of all users. Exit code 6 if a login failed.
    For the details of one key use `key show`, for totals by type `key inventory`.
    """
    choice = TokenChoice(session=session, cluster=cluster, name=on, client=only_host, user=crypto_user)
    with choice.report_used_token():
        try:
            document, warnings, has_failed = _build_list(
                choice, terms, sort, limit, sharing=sharing, all_users=all_users
            )
        except TimedOut as error:
            return _show_first_pages(choice, error, terms, sort, limit)
    # The complete list of a cluster, whose id has this prefix, is saved for the shell's completion.
    if not terms and limit is None and document.replica.startswith(ID_PREFIX):
        store_key_names(session.connection.settings, document.replica, (key.label for key in document.keys))
    view = LIST
    code = ExitCode.PARTIAL if has_failed else ExitCode.OK
    # The warnings are about missing or undecided keys, so an empty list does not prove that there are none.
    if warnings and not document.keys:
        view = replace(LIST, nothing="no key is known to match the filter" if terms else "no key was listed")
        code = ExitCode.PARTIAL
    elif document.seen:
        view = replace(LIST, nothing=_no_match_message(document, terms))
    return _show_list(choice, view, document, warnings, code)


@verb("find", "hsmctl key find 'pin-*'", "hsmctl key find type:rsa attributes:extractable -o name", rare=True)
@click.argument("terms", nargs=-1, required=True)
@_all_users_option
@with_token_options
def find_keys(_session: Session, choice: TokenChoice, terms: tuple[str, ...], *, all_users: bool) -> int:
    """List the keys that match all terms. Exit code 1 if there are none, 6 if that is unknown.

    `key list --filter` also searches, and can sort and limit the result.
    """
    document, warnings, _ = _build_list(choice, " ".join(terms), "label", None, sharing=False, all_users=all_users)
    if warnings and not document.keys:
        view = replace(FOUND, nothing="no key is known to match")
        return _show_list(choice, view, document, warnings, ExitCode.PARTIAL)
    return _show_list(choice, FOUND, document, warnings, ExitCode.OK if document.keys else ExitCode.NO)


def _show_first_pages(choice: TokenChoice, error: TimedOut, query: str, sort: str, limit: int | None) -> int:
    """Show the keys that were read before a listing timed out.

    Raises `error` again if no key was read, or if there is a filter, which needs the whole list.
    """
    from hsmctl.key.finding.partial_listing import keys_so_far  # slow to import, and rarely needed

    keys = sorted(keys_so_far(current_activity()), key=_SORTS[sort])
    if not keys or query.strip():
        raise error
    connection = choice.session.connection
    replica = choice.replicas()[0]
    rows = key_rows(keys, choice.label(replica))
    document = KeyList(
        replica=replica.cluster_id or replica.name,
        user=connection.logins.get(replica).user,
        taken_at=connection.clock.now(),
        total=None,
        keys=tuple(rows[:limit]),
        seen=len(rows),
    )
    warning = f"the list is incomplete: {error}; " + error.hint
    return choice.session.show(LIST, document, warnings=(warning,), code=ExitCode.UNKNOWN)


def _show_list(
    choice: TokenChoice, view: View[KeyList], document: KeyList, warnings: tuple[str, ...], code: int
) -> int:
    """Print the list, and note on standard error whose keys it lacks, unless the output already says so.

    A scope that `is_enough` lacks only keys that are not required: those of kmsuser and of the users in the setting
    `count_only_users`.
    """
    session = choice.session
    code = session.show(view, document, warnings=warnings, code=code)
    scope = document.key_scope
    if scope is None or scope.complete:
        return code
    session.out.flush()
    has_scope_line = document.all_users and document.keys and session.out.format in (Format.TABLE, Format.WIDE)
    if scope.is_enough and not has_scope_line:
        session.out.say(scope.line)
    elif not document.all_users:
        options = {"--all-users": True, "--crypto-user": False}
        command = Command(view.name.replace(".", " "), cluster=SAME_CLUSTER, options=options, repeats=True)
        session.out.say(f"{scope.line} For all users: " + command)
    return code


@verb(
    "show",
    "hsmctl key show db-kek-001",
    "hsmctl key show 'pkcs11:object=tls;type=public' -o json",
    "hsmctl key show 0x00000000001a2b3c",
    "hsmctl key show id:0a01 --on hsm-aaaaaaaaaaa",
)
@click.argument("key", type=Completed("key"))
@with_token_options
def show_key(session: Session, choice: TokenChoice, key: str) -> int:
    """Show one key with its attributes and public values; on a cluster also its owner, sharing and quorum values.

    It also shows what sync checks have found about the key, even if the HSM that answers lacks it.
    """
    parsed_name = KeyName.parse(key)
    try:
        name = choice.key_name(key)
        with session.connection.use(Keys).share_cli_process(choice.replicas(name.uri)):
            replica, matched, document = _describe_key(choice, name)
    except Conflict as error:
        # Mostly no key was found. If a sync check has reported it, other HSMs may have it, so warn against a duplicate.
        replicas = choice.replicas(parsed_name.uri)
        if replicas and (
            problems := _open_problems(session, replicas[0], parsed_name.uri.label or b"", parsed_name.reference)
        ):
            check = Command("sync check", cluster=replicas[0].known_cluster_id)
            raise Conflict(str(error), "; ".join(problems), "do not create it again; see " + check) from error
        raise
    problems = _open_problems(session, replica, matched.identity.label) or document.problems
    return session.show(SHOWN, replace(document, problems=problems))


def _open_problems(session: Session, replica: Replica, label: bytes, reference: str = "") -> tuple[str, ...]:
    """Return the open findings of earlier sync checks about the key with this label or key reference."""
    return _recall_or_warn(
        session, replica, lambda problems: problems.describe_problems(replica.known_cluster_id, label, reference)
    )


def _recall_or_warn(
    session: Session, replica: Replica, read: Callable[[KeyProblems], tuple[str, ...]]
) -> tuple[str, ...]:
    """Read what earlier checks found. An unreadable history is only a warning, so that keys are still shown."""
    if not replica.known_cluster_id:
        return ()
    from hsmctl.key.finding.sync_problems import KeyProblems  # slow to import; a token does not need it

    try:
        return read(session.connection.use(KeyProblems))
    except (Unreachable, Conflict) as error:
        session.out.say(f"warning: the results of sync checks are unknown: {error}")
        return ()


def _describe_key(choice: TokenChoice, name: KeyName) -> tuple[Replica, Key, KeyShown]:
    """Find the named key, and return the replica that answered, the key, and the output of `key show`."""

    def describe_on_token(replica: Replica, token: Token) -> tuple[Replica, Key, KeyShown]:
        search = KeySearch.for_token(token)
        matched = _find_key_or_pair(search, name, replica.name)
        row = key_row(matched, choice.label(replica), name.uri.fingerprint)
        document = KeyShown(replica=replica.name, key=row, values=token.objects.values(matched))
        return replica, matched, _add_other_parts(document, matched, search)

    replicas = choice.replicas(name.uri)
    try:
        replica, matched, document = choice.session.connection.token_opener.read(
            replicas, choice.seconds, describe_on_token
        )
    except NoLibrary:
        return replicas[0], *_describe_through_cli(choice, replicas[0], name)
    choice.note_answer(replica)
    if replica.cluster_id and matched.key_type:
        from hsmctl.key.finding.cli_reports import ClusterKeys  # slow to import; a token does not need it

        try:
            (report,) = choice.session.connection.use(ClusterKeys).reports(replica, [matched], choice.seconds)
        except HsmctlError as error:
            return replica, matched, replace(document, sharing_unknown=f"{error.what}: {error.why}")
        document = _add_report(document, report)
    return replica, matched, document


def _add_report(document: KeyShown, report: ReportedKey | None) -> KeyShown:
    if report is None:
        return replace(document, sharing_unknown="cloudhsm-cli lists no key or several keys that match it")
    problems = ("not on every HSM, as cloudhsm-cli reports",) if report.is_on_some_hsms else ()
    return replace(document, sharing=KeySharing.of(report), problems=problems)


def _find_key_or_pair(search: KeySearch, name: KeyName, where: str) -> Key:
    """Return the object that `key show` describes for a name: a key before a certificate, and of a pair the private."""
    return name.twin or search.find_part(name, tuple(ObjectClass), where)


def _describe_through_cli(choice: TokenChoice, replica: Replica, name: KeyName) -> tuple[Key, KeyShown]:
    """Describe a key of a cluster whose client hosts have no PKCS#11 library."""
    from hsmctl.key.finding.cli_reports import ClusterKeys, public_values

    with choice.session.connection.use(ClusterKeys).source(replica, choice.seconds) as source:
        search = KeySearch(source)
        matched = _find_key_or_pair(search, name, replica.name)
        report = source.report_of(matched)
        row = key_row(matched, "", name.uri.fingerprint)
        document = _add_report(KeyShown(replica=replica.name, key=row, values=public_values(report)), report)
        return matched, _add_other_parts(document, matched, search)


def _add_other_parts(document: KeyShown, key: Key, search: KeySearch) -> KeyShown:
    """Add the URIs of the key's certificates and, if there is exactly one, of its other half."""
    if key.identity.object_class not in (ObjectClass.PRIVATE, ObjectClass.PUBLIC):
        return document
    private, public, joined_by, certificates = search.find_whole(key)
    keys = search.keys
    document = replace(document, certificates=tuple(map(exact_uris(keys), certificates)))
    others = [private] if key in public else public
    if len(others) == 1:
        return replace(document, other_half=exact_uris(keys)(others[0]), joined_by=joined_by)
    return document


def _add_sync_and_sharing(
    list_result: ListResult, listed: _UnfilteredListing, rows: Sequence[tuple[Key, KeyRow]], *, sharing: bool
) -> ListResult:
    """Add to the result which of its keys are not on every HSM and, with `sharing`, their owners and users.

    Args:
        rows: All keys with their rows, before filter and limit.
    """
    document = list_result.document
    reports = listed.reports
    sharing = sharing and bool(document.keys)
    if isinstance(reports, Doubt) and sharing:
        return list_result._replace(document=replace(document, sharing_unknown=reports.why))
    if reports is None or isinstance(reports, Doubt):
        return list_result
    # slow to import
    from hsmctl.key.finding.cli_reports import keys_on_some_hsms, missing_on_hsm_warnings, only_match, with_references

    shown_uris = {row.uri for row in document.keys}
    uris = {key: row.uri for key, row in rows if row.uri in shown_uris}
    not_on_every_hsm = keys_on_some_hsms(tuple(uris), reports)
    document = replace(document, not_on_every_hsm=tuple(uri for key, uri in uris.items() if key in not_on_every_hsm))
    if sharing:
        referenced_keys = with_references([key for key, _ in rows], reports)
        for key, (_, row) in zip(referenced_keys, rows, strict=True):
            row.reference = key.reference or None
        uri_counts = Counter(row.uri for _, row in rows)  # two owners can have the same key under the same name
        matches = {uri: only_match(key, reports) for key, uri in uris.items() if uri_counts[uri] == 1}
        document = replace(document, sharing={uri: KeySharing.of(report) for uri, report in matches.items() if report})
    warnings = list_result.warnings + missing_on_hsm_warnings(not_on_every_hsm, listed.replica.cluster_id)
    return list_result._replace(document=document, warnings=warnings)


def _no_match_message(document: KeyList, terms: str) -> str:
    objects = pluralize(document.seen, "object")
    return f"none of the {objects} on {document.replica} matches the filter " + shell_word(terms)


def _build_list(
    choice: TokenChoice, query: str, sort: str, limit: int | None, *, sharing: bool, all_users: bool
) -> ListResult:
    """List the keys, sort and filter them, and collect the warnings; shared by `key list` and `key find`.

    Keys that a sync check knows to be missing are named in a warning; without any, the vaguer warnings from AWS's key
    counts are used.

    Args:
        query: The terms of the filter; empty for all keys.
        sharing: Whether to add owners, sharing and quorum values, as `-o wide` also does.
    """
    if all_users and choice.user:
        raise UsageError(
            "--all-users with --crypto-user", "one lists all users, the other only one", "give one of them"
        )
    key_filter = None
    if query.strip():
        from hsmctl.key.commands.key_filter import KeyFilter  # a plain list does not need it

        key_filter = KeyFilter(choice, query, for_change=False)
        all_users = all_users or bool(key_filter.owners and not choice.user)
    sharing = sharing or choice.session.out.format is Format.WIDE
    needs_reports = sharing or (key_filter is not None and key_filter.needs_reports)
    with choice.session.connection.use(Keys).share_cli_process(choice.replicas()):
        listed = _keys_of_all_users(choice, key_filter) if all_users else _keys_of_one_user(choice)
        if _needs_references(choice, listed):
            if listed.reports is not None or len(listed.inventory.keys) <= _MOST_LISTED_TWICE:
                sharing = True
            elif not sharing:
                choice.session.out.say(
                    "note: some keys have no name of their own; --sharing shows their key-references"
                )
        if (needs_reports or sharing) and listed.replica.cluster_id and listed.reports is None:
            listed = _add_cli_reports(choice, listed)
    replica = listed.replica
    inventory = listed.inventory
    choice.note_answer(replica)
    keys = sorted(inventory.keys, key=_SORTS[sort])
    rows = key_rows(keys, choice.label(replica))
    matching = rows
    warnings: tuple[str, ...] = ()
    if key_filter:
        matches = key_filter.matches(keys, replica, listed.reports)
        matched = set(matches.keys)
        matching = [row for key, row in zip(keys, rows, strict=True) if key in matched]
        warnings = matches.warnings
    if listed.gap:
        warnings += ("the list is incomplete: " + listed.gap,)
    warnings += _missing_key_warnings(choice.session, listed) or listed.count_warnings
    document = KeyList(
        replica=replica.name,
        user=inventory.user,
        taken_at=inventory.taken_at,
        total=inventory.total,
        keys=tuple(matching[:limit]),
        seen=len(rows),
        unreadable=len(inventory.unreadable),
        all_users=all_users,
        key_scope=listed.scope,
    )
    list_result = ListResult(document, warnings, listed.has_failed)
    return _add_sync_and_sharing(list_result, listed, tuple(zip(keys, rows, strict=True)), sharing=sharing)


def _needs_references(choice: TokenChoice, listed: _UnfilteredListing) -> bool:
    """Return whether the table of a cluster would have keys that neither their label nor their id identifies."""
    cluster_id = listed.replica.cluster_id
    session = choice.session
    if session.out.format is not Format.TABLE or not (cluster_id and session.connection.host_names(cluster_id)):
        return False
    names = [(key.identity, key.owner) for key in listed.inventory.keys if key.key_type]
    return len(set(names)) < len(names) or not all(identity.label or identity.key_id for identity, _ in names)


def _add_cli_reports(choice: TokenChoice, listed: _UnfilteredListing) -> _UnfilteredListing:
    """Add the reports of cloudhsm-cli to the listing.

    Keys that the answering HSM lacks are added too, unless the operator asked for that HSM with --on.
    """
    from hsmctl.key.finding.cli_reports import ClusterKeys  # slow to import; a plain list does not need it

    try:
        reported = choice.session.connection.use(ClusterKeys).list_with_reports(listed.replica, choice.seconds)
    except HsmctlError as error:
        return listed._replace(reports=Doubt(f"{error.what}: {error.why}", error.hint))
    listed = listed._replace(reports=reports_of(report for _, report in reported))
    if choice.name and listed.replica.is_single_hsm:
        return listed
    identities = {key.identity for key in listed.inventory.keys}
    left_out = [key for key, report in reported if report.is_on_some_hsms and key.identity not in identities]
    inventory = replace(listed.inventory, keys=(*listed.inventory.keys, *left_out))
    return listed._replace(inventory=inventory, count_warnings=())


def _missing_key_warnings(session: Session, listed: _UnfilteredListing) -> tuple[str, ...]:
    """Warn about keys that a sync check found on only some HSMs and that this listing lacks.

    The PKCS#11 library lists the keys of only one HSM.
    """
    cluster_id = listed.replica.known_cluster_id
    users = listed.scope.listed_by if listed.scope else (listed.inventory.user,)
    labels = _recall_or_warn(
        session,
        listed.replica,
        lambda problems: problems.labels_missing_from_listing(cluster_id, users, listed.inventory.keys),
    )
    if not labels:
        return ()
    check = Command("sync check", cluster=cluster_id)
    return (
        f"the list lacks {printable(list_names(labels))}, which a sync check did not find on every HSM; see " + check,
    )


def _keys_of_one_user(choice: TokenChoice) -> _UnfilteredListing:
    """List one user's keys. AWS's counts, and on a client host the other users' names, are read at the same time."""
    connection = choice.session.connection
    replicas = choice.replicas()
    read_users = None
    # An implied token is a cluster that is reached through a client host, without an entry in the settings.
    if replicas and replicas[0].is_implied:
        from hsmctl.key.finding.other_owners import (
            KeyOwners,  # slow to import, and a token of this machine does not need it
        )

        connection.logins.get(replicas[0])  # prompt for the password before the other thread can print
        read_users = connection.use(KeyOwners).prefetch_users(replicas[0].cluster_id)
    read_counts = None
    # `names_aws`: the context names a cluster, account, region or profile, so AWS can be asked.
    if replicas and replicas[0].cluster_id and (replicas[0].is_implied or names_aws(connection.context)):
        from hsmctl.key.finding.count_gap import CountGapWarnings  # slow to import, and a token does not need it

        read_counts = connection.use(CountGapWarnings).read_ahead(replicas[0].cluster_id)
    listing = connection.use(Keys).list_or_ask_cli(replicas, seconds=choice.seconds, skip_unreadable=True)
    if listing.no_library:
        _say_listed_by_cli(choice, listing.no_library.why)
    inventory = listing.inventory
    scope = None
    if listing.replica.cluster_id:
        scope = token_scope(inventory, _other_users(choice, listing.replica, read_users() if read_users else None))
    listed = _UnfilteredListing(
        listing.replica, inventory, scope, gap=inventory.gap, has_failed=bool(inventory.unreadable)
    )
    if listing.reports is not None:
        return listed._replace(reports=reports_of(listing.reports))
    if read_counts and listing.replica.cluster_id == replicas[0].cluster_id:
        return listed._replace(count_warnings=read_counts())
    return listed


def _other_users(choice: TokenChoice, replica: Replica, users: Sequence[str] | None) -> Sequence[UnlistedUser] | None:
    """Describe the other crypto users as not listed; None if their names are unknown."""
    if users is None:
        return None
    from hsmctl.sync.listing.key_listing import (
        KeyListings,  # slow to import, and a token of this machine does not need it
    )

    listing = choice.session.connection.use(KeyListings).empty_listing(replica.cluster_id)
    why = "only the keys of one user were to be listed"
    for user in users:
        listing = listing.with_unlisted(UnlistedUser(user=user, reason=UnlistedReason.NOT_ASKED, why=why))
    return listing.unlisted


def _keys_of_all_users(choice: TokenChoice, key_filter: KeyFilter | None) -> _UnfilteredListing:
    """List the keys of all users. An unlisted user counts as a gap only if that user's keys are needed.

    A *gap* is a warning that needed keys are missing. It also counts as a failure, which makes the exit code 6, unless
    all objects were readable and no needed user's listing failed. A user whose password is not stored was never tried,
    and so is a gap but no failure.
    """
    from hsmctl.key.finding.all_users import AllKeyListings  # slow to import, and a plain list does not need it

    listings = choice.session.connection.use(AllKeyListings)
    with asking(Asking.CHECK):
        all_keys = listings.list(choice.replicas(), seconds=choice.seconds)
    if all_keys.token_failure:
        _say_listed_by_cli(choice, all_keys.token_failure)
    scope = all_keys.scope
    listed = _UnfilteredListing(all_keys.replica, all_keys.inventory, scope, all_keys.reports)
    if scope and scope.unlisted and key_filter:
        scope = replace(scope, unlisted=tuple(_accept_if_filtered_out(other, key_filter) for other in scope.unlisted))
    gap = replace(all_keys, scope=scope).gap
    if gap is None:
        return listed
    has_failed = True
    if scope and scope.unlisted and not all_keys.inventory.gap:
        has_failed = scope.has_failed
    return listed._replace(gap=join_text("; ", gap), has_failed=has_failed)


def _accept_if_filtered_out(unlisted: UnlistedUser, key_filter: KeyFilter) -> UnlistedUser:
    """Mark an unlisted user as accepted if the filter rules out its keys, and as needed if it asks for them.

    `accepted` means that the list may lack this user's keys without a warning. By default that holds for kmsuser and
    the users in the setting `count_only_users`; a filter that says nothing about the user keeps that default.
    """
    if not key_filter.may_select_keys_of(unlisted.user):
        return replace(unlisted, accepted=True)
    if key_filter.owners:
        return replace(unlisted, accepted=False)
    return unlisted


def _say_listed_by_cli(choice: TokenChoice, why: str) -> None:
    choice.session.out.say("Listed with cloudhsm-cli, without certificates: " + why)


verbs = (list_keys, find_keys, show_key)
