"""Decides which cluster, HSM or token a key command works on, from --cluster, --on, --client and --crypto-user.

A *replica* is one PKCS#11 token to open; several are tried in turn. There are three kinds:

1. An *entry* is a token that is configured in the context (`context.tokens`). For example,
`--on softhsm` selects the entry of that name.

2. An *implied* token has no entry. It is a real cluster, which PKCS#11 shows as one token, reached through a client
host. `--cluster` or `--on` selects it by the cluster's name or id.

3. A single HSM (`is_single_hsm`) can be opened only in the lab. A lab's context has
`hsms_are_tokens`.
"""

import functools
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace

import click

from hsmctl.aws.cluster import is_id
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, OptionValue, fill_blank
from hsmctl.base.errors import Conflict, DeviceError, HsmctlError, NotFound, UsageError
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.base.settings.tokens import has_only_tokens, is_cluster_token
from hsmctl.base.text_format import list_names, printable
from hsmctl.base.time_limit import OVERALL_SECONDS, current_limit, seconds_left
from hsmctl.cli.key_tokens import key_replicas, token_or_cluster, use_only_host
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, crypto_user_option, timeout_option
from hsmctl.cli.session import Session
from hsmctl.token.replicas import cluster_tokens, missing_setting, replicas_named, with_crypto_user
from hsmctl.token.rules.cloudhsm import is_cloudhsm
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_name import AmbiguousName, KeyName, NoSuchKey
from hsmctl.token.rules.pkcs11_uri import SCHEME, Uri
from hsmctl.token.rules.replica import Replica

_CLUSTER_LABEL = b"hsm1"
"""The label that CloudHSM's library gives the token of any cluster."""
client_option = click.option(
    "--client",
    "only_host",
    cls=Rare,
    type=Completed("client"),
    metavar="NAME",
    help="Client host to use. Default: the first that reaches the cluster.",
)
allow_duplicate_option = click.option(
    "--allow-duplicate", cls=Rare, is_flag=True, help="Use a label even if an unrelated key has it."
)
break_glass_option = click.option(
    "--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged)."
)

# Unlike the type of a field, an alias is evaluated only when it is read. So help loads neither module.
type _KeyNames = list[KeyName]
type _Replicas = list[Replica]


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenChoice:
    """The cluster, HSM or token that the command line selects, and the keys that it names."""

    session: Session
    cluster: str | None
    name: str | None
    """The value of --on: a cluster, HSM or token, by name or URI. None if it was not given."""
    names: _KeyNames = field(default_factory=list, compare=False)
    """The key names that `key_name` has parsed, kept for error messages."""
    needs_token: bool = True
    """False for a command that cloudhsm-cli can do alone."""
    user: str = ""
    """The crypto user who logs in instead of the configured one; empty for the configured one."""
    client: str | None = None
    """The only client host that may be used."""
    used: _Replicas = field(default_factory=list, compare=False)
    """The tokens to report after the command; empty if there is nothing to report. The list starts empty. `replicas`
    adds its first result if the operator named neither a cluster nor a token, and `_find_replicas` adds an entry that
    overrides --cluster. `note_answer` then adds the token that really answered, and `report_used_token` prints the last
    one."""

    @property
    def seconds(self) -> float:
        """The time left for the command, in seconds.

        It never falls below a sixth of the typed or the default limit, whichever is shorter, so that later steps can
        run after one has used up the time.
        """
        return max(min(current_limit().seconds, OVERALL_SECONDS) / 6, seconds_left())

    def key_name(self, text: str) -> KeyName:
        """Parse the name of a key; a key-reference is looked up with cloudhsm-cli."""
        name = KeyName.parse(text)
        if name.reference:
            from hsmctl.key.finding.key_references import KeyReferences  # slow to import, and rarely needed

            name = self.session.connection.use(KeyReferences).resolve(self.replicas(), name, self.seconds)
        name = replace(name, belong_to_others=functools.partial(self._belong_to_others, name.uri))
        self.names.append(name)
        return name

    def _belong_to_others(self, uri: Uri, keys: Sequence[Key]) -> bool:
        from hsmctl.key.finding.key_references import KeyReferences  # slow to import, and rarely needed

        return self.session.connection.use(KeyReferences).belong_to_others(self.replicas(uri)[0], keys)

    @contextmanager
    def explain_quorum_errors(self) -> Iterator[None]:
        """If the PKCS#11 library refuses a call in the block, add to the error that a named key has a quorum."""
        try:
            yield
        except DeviceError as error:
            from hsmctl.key.finding.cli_reports import QUORUM_REFUSALS, ClusterKeys

            if error.ckr in QUORUM_REFUSALS:
                keys = self.session.connection.use(ClusterKeys)
                for name in self.names:
                    keys.explain_quorum(self.replicas(name.uri), name, error, self.seconds)
            raise

    @contextmanager
    def explain_missing_key(self) -> Iterator[None]:
        """If a named key is not found on a cluster, say which other crypto user has it, or may have it.

        If several keys have the name, give their key-references.
        """
        try:
            yield
        except NoSuchKey as error:
            explained: Conflict = NotFound(error.what, error.why, error.hint)
            with suppress(HsmctlError):
                explained = self._error_naming_owners(error) or explained
            raise explained from error
        except AmbiguousName as error:
            with_references = error
            with suppress(HsmctlError):
                with_references = self._error_with_references(error)
            raise Conflict(error.what, with_references.why, with_references.hint) from error

    def _error_with_references(self, error: AmbiguousName) -> AmbiguousName:
        connection = self.session.connection
        replica = self.single_token(error.name.uri)[0]
        if error.keys[0].reference or not (replica.cluster_id and connection.host_names(replica.cluster_id)):
            return error
        from hsmctl.key.finding.key_references import KeyReferences  # slow to import, and rarely needed

        return AmbiguousName(error.name, connection.use(KeyReferences).add_to(replica, error.keys, self.seconds))

    def _error_naming_owners(self, error: NoSuchKey) -> Conflict | None:
        """Search other users' keys, and return a more helpful error than `error`; None if there is nothing to add."""
        connection = self.session.connection
        replicas = self.replicas(error.name.uri)
        if not replicas or not replicas[0].cluster_id or not connection.host_names(replicas[0].cluster_id):
            return None
        from hsmctl.key.finding.other_owners import KeyOwners  # slow to import, and rarely needed

        owners, not_searched, is_inconsistent = connection.use(KeyOwners).search(replicas[0], error.name, self.seconds)
        if is_inconsistent:
            why = f"{error.why}; but cloudhsm-cli lists a key of this name that is not on every HSM"
            check = Command("sync check", cluster=replicas[0].cluster_id, options={"--via": "login"})
            return Conflict(error.what, why, check)
        if owners:
            user = connection.logins.get(replicas[0]).user
            why = f"it belongs to {printable(owners[0])}, and is not shared with {user}"
            if len(owners) > 1:
                why = f"{list_names(owners)} each have such a key, and none is shared with {user}"
            return Conflict(error.what, why, self.advice_to_act_as(owners))
        if not_searched:
            why = f"{error.why}; the keys of {list_names(not_searched)} were not searched"
            return NotFound(error.what, why, error.hint + "; or, " + self.advice_to_act_as(not_searched))
        return None

    def advice_to_act_as(self, users: Sequence[str]) -> str:
        """Return how to repeat the command as one of these crypto users; of several, the operator must choose.

        This is the typed command line with `--crypto-user` and without `--owner`. Only the option is named if no line
        was typed, or if a form of the terminal UI runs the command (`hand_over`).
        """
        user = users[0] if len(users) == 1 else Blank("USER")
        typed_command = self.session.typed_command
        if typed_command is None or self.session.hand_over:
            return f"add --crypto-user {printable(user)}"
        options: dict[str, OptionValue] = {"--crypto-user": user, "--owner": False}
        return "to act as that user: " + Command(
            typed_command.verb, cluster=SAME_CLUSTER, options=options, repeats=True
        )

    @contextmanager
    def fill_key_in_hints(self) -> Iterator[None]:
        """Replace the placeholder KEY in the hint of an error from the block, if the command names one key."""
        try:
            yield
        except HsmctlError as error:
            if len(self.names) == 1:
                error.hint = fill_blank(error.hint, "KEY", self.names[0].text)
            raise

    @contextmanager
    def report_used_token(self) -> Iterator[None]:
        """After the block, print on standard error which cluster or token was used, if hsmctl chose it.

        Nothing is printed for an HSM of the lab, or if a form of the terminal UI runs the command (`hand_over`).
        """
        yield
        context = self.session.connection.context
        if not self.used or self.used[-1].is_single_hsm or self.session.hand_over:
            return
        token = self.used[-1]
        line = f"Used token {token.name}"
        if token.name == token.cluster_id:
            line = f"Used {token.cluster_id}"
        elif token.cluster_id:
            line = f"Used {token.cluster_id} through {token.name}"
        elif not (has_only_tokens(context) or is_cloudhsm(token)):
            line += ", which belongs to no cluster"
        self.session.out.flush()
        self.session.out.say(line)

    def note_answer(self, replica: Replica) -> None:
        """Record which token has answered, for `report_used_token`."""
        if self.used:
            self.used.append(replica)

    def narrow_to_uri(self, uri: Uri) -> TokenChoice:
        """Return the choice with the token that a key's PKCS#11 URI names, if it names one.

        Without --on, the URI selects the token. With --on, the choice stays as it is, and the URI is only checked. It
        passes if it matches the selected entry, or if nothing shows that it means another token.
        """
        context = self.session.connection.context
        if not uri.names_token or self._means_any_cluster(uri):
            return self
        if self.name is None:
            return replace(self, name=str(uri))
        selected_name = token_name(context, self.name)
        entry = next((entry for entry in context.tokens if entry.name == selected_name), None)
        if entry and _uri_matches_entry(uri, entry):
            return self
        labels_differ = entry and entry.label and uri.token
        if labels_differ or _matching_entries(context, uri):
            raise UsageError(
                "cannot choose a cluster or token",
                f"{uri} is not on {selected_name}",
                "name keys of one cluster or token only",
            )
        return self

    def replicas(self, uri: Uri | None = None) -> tuple[Replica, ...]:
        """Return the replicas to read keys from, limited to --client and logging in as --crypto-user.

        Raises Conflict if the named token does not exist.

        Args:
            uri: The PKCS#11 URI by which the operator named a key, if any.
        """
        selected_name = self.name
        if uri:
            selected_name = self.narrow_to_uri(uri).name
        if selected_name and selected_name.startswith(SCHEME) and self._means_any_cluster(Uri.parse(selected_name)):
            selected_name = None
        if selected_name is not None:
            return with_crypto_user(self._limit_to_client(self._find_replicas(selected_name)), self.user)
        replicas = self._limit_to_client(
            self._cli_only_replicas() or key_replicas(self.session, self.cluster, self.user)
        )
        if self.cluster is None and not self.used:
            self.used.extend(replicas[:1])
        return with_crypto_user(replicas, self.user)

    def _limit_to_client(self, replicas: tuple[Replica, ...]) -> tuple[Replica, ...]:
        """Narrow the replicas to the host of --client."""
        if self.client is None or not replicas:
            return replicas
        on_host = use_only_host(self.session, self.client, replicas, self.user)
        if self.name == replicas[0].name and replicas[0] not in on_host:
            raise UsageError(f"cannot use --client {self.client}", f"{self.name} is not on that host", "leave out --on")
        return on_host

    def _means_any_cluster(self, uri: Uri) -> bool:
        """Return whether a URI selects nothing, because it has only the label that all clusters share.

        For example, `pkcs11:token=hsm1;object=db` fits every cluster, so the other options must choose one.
        """
        context = self.session.connection.context
        if (
            context.conveniences.hsms_are_tokens
            or (context.tokens and not self.cluster)
            or _matching_entries(context, uri)
        ):
            return False
        return uri.token == _CLUSTER_LABEL and uri.serial is None and uri.slot_id is None

    def _find_replicas(self, name_or_uri: str) -> tuple[Replica, ...]:
        """Return the replicas of the token, HSM or cluster with this name or URI.

        `NAME=ADDRESS` stands for a token that the context does not list.
        """
        session = self.session
        context = session.connection.context
        name = token_name(context, name_or_uri)
        if context.conveniences.hsms_are_tokens and "=" not in name:
            # A lab's context may have tokens in addition to its HSMs; both can be named.
            return session.connection.replicas.find(self.cluster, [name])
        entry = next((entry for entry in context.tokens if entry.name == name), None)
        if entry and not is_cluster_token(entry):
            token = session.connection.replicas.token(name)
            if self.cluster:
                self.used.append(token)
            return (token,)
        if entry:
            return replicas_named(session.connection.replicas.find(self.cluster), [name])
        name = token_or_cluster(session, name)
        if not is_id(name) and any(client.name == name for client in context.clients):
            raise NotFound(
                f"no HSM or token {name}", f"{name} is a client host", f"use --client {name} instead of --on"
            )
        if is_id(name) and self.cluster in (None, name):
            return key_replicas(session, name, self.user)
        return replicas_named(key_replicas(session, self.cluster, self.user), [name])

    def _cli_only_replicas(self) -> tuple[Replica, ...]:
        """Return the cluster as reached through cloudhsm-cli alone, for a command that needs no PKCS#11 token.

        An empty result means that the usual replicas apply.
        """
        connection = self.session.connection
        context = connection.context
        has_entry = bool(context.tokens)
        if self.cluster:
            has_entry = bool(cluster_tokens(context, self.cluster))
        if self.needs_token or ((has_entry or context.conveniences.hsms_are_tokens) and not self.user):
            return ()
        cluster = connection.account.cluster_or_only(self.cluster)
        user = self.user or connection.context_of(cluster).user.lower()
        if not user:
            return ()
        return (Replica.through_cli(cluster.cluster_id, user),)

    def all(self) -> tuple[Replica, ...]:
        """Return the tokens that `token list` shows.

        These are normally `replicas()`. If nothing is selected, a lab's token entries are added, and a context without
        entries gives the implied token of each cluster.
        """
        connection = self.session.connection
        context = connection.context
        if self.name is None and context.conveniences.hsms_are_tokens and context.tokens:
            return (*connection.replicas.tokens(), *self.replicas())
        implied = []
        is_selected = self.name or self.cluster or context.tokens or context.conveniences.hsms_are_tokens
        if context.clients and not (is_selected or self.client):
            for cluster in self.session.account().clusters():
                missing = missing_setting(connection.context_of(cluster), self.user)
                if cluster.state.in_service and not missing:
                    implied.append(Replica.implied(cluster.cluster_id))
        # The copy has its own `used`, so that `token list` does not report one token as chosen.
        return with_crypto_user(implied, self.user) or replace(self, used=[]).replicas()

    def whole_cluster(self, uri: Uri | None = None) -> tuple[Replica, ...]:
        """Return `single_token` and then the cluster's other HSMs, for changes that every HSM must show.

        Replicas are added only if --on picked one out of a cluster's several. Without --on the selection has them all,
        --client restricts it on purpose, and an implied token already stands for its whole cluster.

        Raises UsageError if the context has several unrelated tokens and none was selected.
        """
        selected = self.single_token(uri)
        # Only the HSMs of one cluster hold the same keys; the tokens of a context are unrelated.
        if self.name is None or self.client or not selected[0].cluster_id or selected[0].is_implied:
            return selected
        cluster_id = selected[0].cluster_id
        cluster = cluster_id if self.session.connection.context.conveniences.hsms_are_tokens else self.cluster
        replicas = self.session.connection.replicas.find(cluster)
        cluster_replicas = [replica for replica in replicas if replica.cluster_id == cluster_id]
        others = [replica for replica in with_crypto_user(cluster_replicas, self.user) if replica not in selected]
        return (*selected, *others)

    def single_token(self, uri: Uri | None = None) -> tuple[Replica, ...]:
        """Return the replicas on which to change or use a key; all belong to one cluster or token.

        Raises UsageError if the context has several unrelated tokens and none was selected.
        """
        replicas = self.replicas(uri)
        if len({replica.cluster_id or replica.name for replica in replicas}) > 1:
            names = ", ".join(replica.name for replica in replicas)
            raise UsageError("cannot choose a cluster or token", f"the context has several: {names}", "--on NAME")
        return replicas

    def label(self, replica: Replica) -> str:
        """Return the token's label for URIs; empty if it is unknown."""
        entries = self.session.connection.context.tokens
        return next((entry.label for entry in entries if entry.name == replica.name), "")


def token_name(context: Context, text: str) -> str:
    """Return the name of the token or HSM, given by that name or by a PKCS#11 URI."""
    if not text.startswith(SCHEME):
        return text
    uri = Uri.parse(text)
    if not uri.names_token:
        raise UsageError(
            f"cannot find a token by {text}",
            "the URI has no token attribute",
            "pkcs11:token=LABEL, or a name from: " + Command("token list", cluster=SAME_CLUSTER),
        )
    entries = _matching_entries(context, uri)
    if len({entry.cluster or entry.name for entry in entries}) > 1:
        raise UsageError(
            "cannot choose a cluster or token",
            f"{uri} matches {', '.join(entry.name for entry in entries)}",
            "--on NAME",
        )
    if entries:
        return entries[0].name
    label = (uri.token or b"").decode(errors="surrogateescape")
    if is_id(label) or (context.conveniences.hsms_are_tokens and uri.token is not None):
        return label  # the labels of a lab's HSMs are their ids
    labels = ", ".join(entry.label or entry.name for entry in context.tokens) or "none"
    raise Conflict(f"unknown token {uri}", f"the context has {labels}", Command("token list", cluster=SAME_CLUSTER))


def _matching_entries(context: Context, uri: Uri) -> list[TokenEntry]:
    return [entry for entry in context.tokens if _uri_matches_entry(uri, entry)]


def _uri_matches_entry(uri: Uri, entry: TokenEntry) -> bool:
    """Return whether a URI matches a token of the context, in all attributes that both have."""
    label = (uri.token or b"").decode(errors="surrogateescape")
    serial = (uri.serial or b"").decode(errors="surrogateescape")
    compared = []
    if uri.token is not None:
        compared.append(label in (entry.label, entry.name))
    if uri.serial is not None and entry.serial:
        compared.append(serial == entry.serial)
    if uri.slot_id is not None and entry.slot is not None:
        compared.append(uri.slot_id == entry.slot)
    return bool(compared) and all(compared)


def with_token_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options that select a token; the command gets them as `choice`."""

    @functools.wraps(function)
    def call(
        session: Session,
        *,
        cluster: str | None,
        on: str | None,
        only_host: str | None,
        crypto_user: str,
        **typed: object,
    ) -> int:
        choice = TokenChoice(session=session, cluster=cluster, name=on, client=only_host, user=crypto_user)
        with (
            choice.fill_key_in_hints(),
            choice.explain_missing_key(),
            choice.explain_quorum_errors(),
            choice.report_used_token(),
        ):
            return function(session, choice=choice, **typed)

    for option in (
        timeout_option(),
        crypto_user_option,
        client_option,
        click.option(
            "--on",
            type=Completed("replica"),
            metavar="HSM",
            help="Cluster, HSM or token to use, by name or URI. Default: the first that answers.",
        ),
        click.option(
            "--cluster", type=CLUSTER_NAME, metavar="ID", help="Cluster id or name, if the context has several."
        ),
    ):
        option(call)
    return call
