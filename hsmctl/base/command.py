"""Commands that hsmctl suggests in its messages. They stay structured data until they are printed.

A hint is written as `"add an HSM first: " + Command("hsm add", cluster=cluster_id)`. The result is a subclass of `str`,
so it fits every hint, document and stored record, but it still knows which of its parts are commands. When it is
printed, `in_context` adds the --context, --profile and --region of the current run, so that the command can be pasted
into a shell. The terminal UI opens the command as a form instead.

Combine such texts only with `+` or `join_text`. An f-string makes a plain string, whose commands can no longer get
those options. A *verb* is the name of a command, such as `hsm add`.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import dropwhile, groupby, takewhile
from string.templatelib import Template
from typing import Self

from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import shell_word

type OptionValue = str | bool | tuple[str, ...]
"""True for a flag, a tuple for a repeated option; an option whose value is False or empty is left out."""

SAME_CLUSTER = ""
"""The `cluster` of a command whose author does not know the cluster. It is filled in later: with that of the row or
plan that holds the command, or else with the one that the operator typed."""


CLUSTER_AS_ARGUMENT = frozenset(
    {
        *("backup drill", "backup list", "cluster activate", "cluster delete", "cluster init csr", "cluster init run"),
        *("cluster init sign", "cluster init status", "cluster init submit", "cluster init verify", "cluster modify"),
        *("cluster scale", "cluster show", "cluster tag", "cluster wait", "hsm add", "hsm list", "hsm wait"),
        *("key list", "kms store preflight", "mtls status", "net collect", "net explain", "net exposure", "net probe"),
        *("posture check", "quorum status", "recovery manifest", "recovery report", "status", "sync check"),
        *("sync evidence", "sync hold release", "sync hold set", "timeline", "user list"),
    }
)
"""The verbs that are suggested with the cluster as their first argument. All others get `--cluster ID`, which every
verb with a cluster takes, so a new verb needs no entry."""
READING_VERBS = frozenset(
    {
        *("backup list", "client check", "client list", "cluster init status", "cluster show", "cluster wait"),
        *("hsm list", "hsm wait", "key cert list", "key find", "key lint", "key list", "key show"),
        *("kms store preflight", "mtls status", "net explain", "net exposure", "net links", "net probe"),
        *("posture check", "quorum status", "recovery report", "status", "sync check", "sync evidence"),
        *("sync history", "timeline", "user list"),
    }
)
"""The verbs that may be suggested with the cluster's name. A change keeps the id, because a name can move to another
cluster, such as a restored one."""
ADMIN_VERBS = frozenset(
    {
        *("user create", "user delete", "user change-password", "user unlock", "user repair", "user replicate"),
        *("user mfa enrol", "user mfa remove", "quorum set", "quorum delete", "mtls register", "mtls deregister"),
        *("kms store create", "kms store repair"),
    }
)
"""The changes that any admin can make, who is chosen with --admin."""
_CONTEXT_OPTIONS = ("--context", "--region")
"""The options for which a suggested command's own value overrides that of the current run."""
_TOKEN_OPTIONS = ("--on", "--crypto-user")
_CONFIRM = "--confirm"
_NEXT_CLAUSE = re.compile(r"[,;] (?=(?:or|if|then|else)\b)")
"""Matches the start of a clause after a command, such as `, then` or `; or`."""
_REMARK = re.compile(r"[,;.]? (?=[A-Za-z(])|, ")
"""Matches what separates a command from words that directly follow it."""
_CAUTION = re.compile(r"  # ")
"""Matches the start of a caution, which is written behind its command as a comment. Only JSON prints it so, because zsh
takes no comments at its prompt."""
_SHELL_OPENING = re.compile(r"\w+=\$\($")
"""Matches the start of an assignment that takes the output of a command."""
_SHELL_SYNTAX = re.compile(rf"{_SHELL_OPENING.pattern}|\)? (&&|\||>)")
"""Matches a text between or after commands that still belongs to their shell line."""


class Blank(str):
    """A placeholder that the operator must replace, such as FILE. A form asks for its value."""

    __slots__ = ()


PROGRAM_FOLLOWS = Blank("--")
"""The `--` among a command's arguments, after which another program's command line follows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShellContext:
    """The options with which a suggested command reaches the context, account and region of this run."""

    options: Mapping[str, OptionValue] = field(default_factory=dict)
    """The options to add to commands of hsmctl."""
    aws_options: Mapping[str, OptionValue] = field(default_factory=dict)
    """The options to add to commands of the AWS CLI, which does not know hsmctl's contexts."""
    profiles_by_account: Mapping[str, str] = field(default_factory=dict)
    """The AWS profiles of other accounts."""
    typed: Command | None = None
    """The running command, as the operator typed it."""
    cluster_names: ClusterNames = field(default_factory=ClusterNames)
    """The cluster names that may replace ids in suggested commands."""


class Advice(str):
    """A string that remembers which of its parts are commands."""

    parts: tuple[str, ...] = ()
    """The plain strings and commands that make up the text; empty if it is a single piece."""

    def __add__(self, other: str) -> str:
        return join_text("", (self, other))

    def __radd__(self, other: str) -> str:
        return join_text("", (other, self))

    def __str__(self) -> str:
        return self

    def __deepcopy__(self, _: object) -> Self:
        return self


class Command(Advice):
    """A suggested command of hsmctl. As a string, it is the quoted command line.

    `cluster` has no default, so that it cannot be forgotten; it is None if the verb takes no cluster. With `repeats`,
    the command keeps the arguments and options that the operator typed, if the running command has the same verb.
    """

    verb: str
    arguments: tuple[str, ...]
    cluster: str | None
    options: Mapping[str, OptionValue]
    words: tuple[str, ...]
    """What follows `hsmctl`, unquoted."""
    repeats: bool
    context: ShellContext | None

    def __new__(
        cls,
        verb: str,
        *arguments: str,
        cluster: str | None,
        options: Mapping[str, OptionValue] | None = None,
        repeats: bool = False,
        context: ShellContext | None = None,
    ) -> Self:
        """Make the command and its text."""
        options = options or {}
        words = _words(verb, arguments, cluster, options, context)
        command = super().__new__(cls, " ".join(("hsmctl", verb, *map(_quote_word, words))))
        command.verb = verb
        command.arguments = arguments
        command.cluster = cluster
        command.options = options
        command.words = (*verb.split(), *words)
        command.repeats = repeats
        command.context = context
        return command

    def with_changes(
        self,
        *arguments: str,
        cluster: str | None = None,
        options: Mapping[str, OptionValue] | None = None,
        context: ShellContext | None = None,
    ) -> Command:
        """Return a copy with these options added, and with other arguments, cluster or context if given."""
        return Command(
            self.verb,
            *(arguments or self.arguments),
            cluster=cluster or self.cluster,
            options={**self.options, **(options or {})},
            repeats=self.repeats,
            context=context or self.context,
        )

    def in_context(self, context: ShellContext) -> Command:
        """Return the command with the options of this context, unless it already has another context."""
        if self.context is not None and self.context.options == context.options:
            return self.with_changes(context=context)  # which may know the cluster's name by now
        if self.context is not None:
            return self
        typed = context.typed
        if self.repeats and typed is not None and typed.verb == self.verb:
            return self._repeat(typed, context)
        if typed is not None and typed.takes_token and self.takes_token:
            token_options = {option: typed.options[option] for option in _TOKEN_OPTIONS if option in typed.options}
            return self.with_changes(options={**token_options, **self.options}, context=context)
        if typed is not None and self.verb in ADMIN_VERBS and "--admin" not in self.options:
            admins = option_values(typed.options.get("--admin", ""))
            if admins and admins[0].lower() not in map(str.lower, self.arguments):  # no admin can unlock itself
                return self.with_changes(options={"--admin": admins[0]}, context=context)
        return self.with_changes(context=context)

    def _repeat(self, typed: Command, context: ShellContext) -> Command:
        """Return the command that the operator typed, with this command's arguments and options applied.

        --confirm carries a word that confirms a change of one particular object, so it needs three cases.

        If the operator typed no --confirm, this command's own is dropped: a suggestion must not confirm what the
        operator has not.

        If only the operator's command has one, the typed arguments stay, because the confirmation is for them.

        If both have one, the suggestion is about another object, and its arguments and its --confirm replace the typed
        ones.
        """
        arguments = self.arguments
        options = dict(self.options)
        if _CONFIRM not in typed.options:
            options.pop(_CONFIRM, None)
        elif _CONFIRM not in options:
            arguments = typed.arguments or arguments
        return typed.with_changes(*arguments, cluster=self.cluster, options=options, context=context)

    @property
    def takes_token(self) -> bool:
        """Whether the command works on one token, which --on chooses."""
        return self.verb.startswith(("key ", "token ")) and self.verb not in ("key copy", "token list")

    @property
    def known_words(self) -> list[str]:
        """The words after the verb that prefill a form: without context options and placeholders."""
        arguments = tuple(takewhile(_is_known, self.arguments))
        options = {option: value for option, value in self.options.items() if all(map(_is_known, option_values(value)))}
        cluster = self.cluster if _is_known(self.cluster) else None
        return _words(self.verb, arguments, cluster, options, None)


class AwsCommand(Advice):
    """A suggested command of the AWS CLI. `call` is what follows `aws`; its values are quoted by `shell_line`.

    Without a `region`, it runs in the context's region. With `other_account`, it gets the profile that is configured
    for that account, never the context's own profile.
    """

    call: Template
    region: str
    other_account: str
    context: ShellContext | None

    def __new__(
        cls, call: Template, *, region: str = "", other_account: str = "", context: ShellContext | None = None
    ) -> Self:
        """Make the command and its text."""
        options = dict(context.aws_options) if context else {}
        if region:
            options["--region"] = region
        if context and other_account:
            options["--profile"] = context.profiles_by_account.get(other_account, "")
        command = super().__new__(cls, " ".join(("aws", shell_line(call), *map(_quote_word, _option_words(options)))))
        command.call = call
        command.region = region
        command.other_account = other_account
        command.context = context
        return command

    def in_context(self, context: ShellContext) -> AwsCommand:
        """Return the command with the options of this context, unless it already has a context."""
        if self.context is not None:
            return self
        return AwsCommand(self.call, region=self.region, other_account=self.other_account, context=context)


class LiteralAwsCommand(AwsCommand):
    """A command of the AWS CLI that does not get the context's profile and region, such as a sign-in or a help page."""

    def in_context(self, _: ShellContext) -> AwsCommand:
        """Return the command as it is."""
        return self


class ShellCommand(Advice):
    """A suggested command of another program, such as ssh. It gets no context, and ends its line."""

    def __new__(cls, line: Template) -> Self:
        """Make the command, with its values quoted by `shell_line`."""
        return super().__new__(cls, shell_line(line))


class OptionAdvice(Advice):
    """Advice to add or change a command-line option.

    `in_window` is the same advice for the terminal UI, whose forms have fields instead of options.
    """

    in_window: str

    def __new__(cls, text: str, *, in_window: str) -> Self:
        """Make the advice, whose text is that for the command line."""
        advice = super().__new__(cls, text)
        advice.in_window = in_window
        return advice


def waive(option: str, lead: str = "") -> OptionAdvice:
    """Return the advice to waive a check with this option.

    Args:
        lead: The word before the option: `add`, `with`, or empty.
    """
    in_window = "with a waiver" if lead == "with" else "waive it with a reason"
    return OptionAdvice(f"{lead} {option} REASON".lstrip(), in_window=in_window)


def parts_of(text: str) -> tuple[str, ...]:
    """Return the pieces of plain text and the commands that a text is made of."""
    if isinstance(text, Advice) and text.parts:
        return text.parts
    return (text,)


def commands_in(text: str) -> list[Command]:
    """Return the commands of hsmctl that a text suggests."""
    return [part for part in parts_of(text) if isinstance(part, Command)]


def first_command(text: str) -> str:
    """Return the first command in a text, with the shell line that it is part of; empty if there is none."""
    from_first = dropwhile(lambda part: not _is_shell(part, _SHELL_OPENING), parts_of(text))
    return join_text("", takewhile(lambda part: _is_shell(part, _SHELL_SYNTAX), from_first))


def _is_shell(part: str, syntax: re.Pattern[str]) -> bool:
    return _is_command(part) or syntax.match(part) is not None


def _is_command(part: str) -> bool:
    return isinstance(part, Command | AwsCommand)


def _ends_line(part: str) -> bool:
    return _is_command(part) or isinstance(part, ShellCommand)


def begins_with_aws(text: str) -> bool:
    """Return whether a text begins with a command of the AWS CLI."""
    return isinstance(parts_of(text)[0], AwsCommand)


def join_text(separator: str, texts: Iterable[str]) -> str:
    """Join the non-empty texts like `str.join`, but keep track of the commands in them."""
    parts: list[str] = []
    for text in filter(None, texts):
        if parts and separator:
            parts.append(separator)
        parts += parts_of(text)
    if len(parts) == 1:
        return parts[0]
    if not any(isinstance(part, Advice) for part in parts):
        return "".join(parts)
    advice = Advice("".join(parts))
    advice.parts = tuple(parts)
    return advice


def advice_lines(label: str, text: str) -> list[str]:
    """Format advice behind a label such as `hint: `. A command ends its line, so that it can be pasted alone.

    For example, "COMMAND, then wait" gives the lines "COMMAND" and "then wait", the second one indented. Empty
    advice gives no line.
    """
    if not text:
        return []
    lines = [label]
    has_command = False
    for is_command, parts in groupby(parts_of(text), key=_ends_line):
        piece = join_text("", parts)
        if is_command:
            has_command = True
        elif has_command and (end := _REMARK.match(piece) or _CAUTION.search(piece) or _NEXT_CLAUSE.search(piece)):
            lines[-1] += piece[: end.start()]
            lines.append(" " * len(label) + piece[end.end() :])
            has_command = False
            continue
        lines[-1] += piece
    return lines


def caution_first(text: str) -> str:
    """Return advice with its caution before the command, for a place that cannot give it a line of its own."""
    *command, last = parts_of(text)
    if not any(map(_is_command, command)) or not (mark := _CAUTION.search(last)):
        return text
    return join_text("", (last[mark.end() :], ": ", *command, last[: mark.start()]))


def advice_for_json(text: str) -> str:
    """Return advice as JSON documents it: a clause after a command becomes a shell comment."""
    parts: list[str] = []
    for part in parts_of(text):
        if parts and _is_command(parts[-1]) and (clause := _NEXT_CLAUSE.match(part)):
            parts.append(" # " + part[clause.end() :])
        else:
            parts.append(part)
    return join_text("", parts)


def without_alternatives(text: str) -> str:
    """Return advice up to the first clause that follows a command, for a format that has only one line."""
    parts: list[str] = []
    for part in parts_of(caution_first(text)):
        if parts and _is_command(parts[-1]) and _NEXT_CLAUSE.match(part):
            break
        parts.append(part)
    return join_text("", parts)


def change_commands(text: str, change: Callable[[Command], str]) -> str:
    """Return the text with each of its commands of hsmctl changed."""
    return join_text("", (change(part) if isinstance(part, Command) else part for part in parts_of(text)))


def for_cluster(text: str, cluster: str | None) -> str:
    """Return the text with this cluster filled into the commands that have `SAME_CLUSTER`."""

    def name_cluster(command: Command) -> Command:
        if command.cluster == SAME_CLUSTER:
            return command.with_changes(cluster=cluster)
        return command

    return change_commands(text, name_cluster)


def fill_blank(text: str, blank: str, value: str) -> str:
    """Return the text with `value` in place of the placeholder `blank` in its commands' arguments."""

    def fill(command: Command) -> Command:
        return command.with_changes(
            *(value if isinstance(word, Blank) and word == blank else word for word in command.arguments)
        )

    return change_commands(text, fill)


def in_context(text: str, context: ShellContext) -> str:
    """Return the text with commands that can be pasted into a shell; those that have a context keep it."""
    parts = (part.in_context(context) if isinstance(part, Command | AwsCommand) else part for part in parts_of(text))
    return join_text("", parts)


def _words(
    verb: str,
    arguments: tuple[str, ...],
    cluster: str | None,
    options: Mapping[str, OptionValue],
    context: ShellContext | None,
) -> list[str]:
    """Return the words after the verb, unquoted.

    The cluster's id is not replaced by its name if the command names its own context or region, where the name may mean
    another cluster.
    """
    all_options = {option: value for option, value in options.items() if option not in _CONTEXT_OPTIONS}
    is_elsewhere = any(map(options.get, _CONTEXT_OPTIONS))
    allows_name = verb in READING_VERBS
    if cluster and context and allows_name and _is_known(cluster) and not is_elsewhere:
        cluster = context.cluster_names.argument(cluster)
    if cluster and verb in CLUSTER_AS_ARGUMENT:
        arguments = (cluster, *arguments)
    elif cluster:
        all_options["--cluster"] = cluster
    if context is not None and not verb.startswith("lab "):
        all_options.update(context.options)
    all_options.update({option: options[option] for option in _CONTEXT_OPTIONS if options.get(option)})
    if options.get("--context"):
        all_options["--lab"] = False
    for index, argument in enumerate(arguments):
        if argument is PROGRAM_FOLLOWS:
            return [*arguments[:index], *_option_words(all_options), *arguments[index:]]
    if any(map(_looks_like_option, arguments)):
        return [*_option_words(all_options), "--", *arguments]
    return [*arguments, *_option_words(all_options)]


def option_values(value: OptionValue) -> tuple[str, ...]:
    """Return the values that follow an option; none for a flag."""
    if isinstance(value, bool) or not value:
        return ()
    if isinstance(value, tuple):
        return value
    return (value,)


def _option_words(options: Mapping[str, OptionValue]) -> list[str]:
    words = []
    for option, value in options.items():
        if value is True:
            words.append(option)
        for word in option_values(value):
            words += [f"{option}={word}"] if _looks_like_option(word) else [option, word]
    return words


def _looks_like_option(word: str) -> bool:
    return word.startswith("-") and word != "-"


def _is_known(word: str | None) -> bool:
    """Return whether a word is a real value and not a placeholder."""
    return not isinstance(word, Blank)


def _quote_word(word: str) -> str:
    if isinstance(word, Blank):
        return word
    return shell_word(word)
