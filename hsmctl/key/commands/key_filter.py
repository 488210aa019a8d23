"""Applies the --filter option of key commands to the objects of a token.

A filter has plain text terms, which are matched against a key's columns, and conditions such as `owner:`, `shared:` or
`age:`. Owners and sharing come from the *reports* of cloudhsm-cli, and ages from stored records; both are read only if
a term needs them. A key for which a needed value is unknown is left out with a warning.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import cached_property
from typing import TYPE_CHECKING

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.row_filter import Filter, searchable_text
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.commands.key_table import COLUMNS, RANDOM_COLUMNS, filter_cells, key_row
from hsmctl.key.commands.token_options import TokenChoice
from hsmctl.key.rules.key_conditions import (
    AGE,
    PROPERTIES,
    REPORTED,
    KeyAge,
    KeyFacts,
    parse_condition,
    unknown_conditions,
    unreported_attributes,
    with_sharing_of_pairs,
)
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.key.rules.lint_rules import Doubt
    from hsmctl.key.rules.sharing import Reports

_WHY_UNKNOWN = {
    AGE: "keys carry no creation date, and this machine's records do not decide it",
    **dict.fromkeys(REPORTED, "cloudhsm-cli does not report it, or the HSMs disagree"),
}


@dataclass(frozen=True, slots=True)
class Matches:
    """The result of a filter."""

    keys: Sequence[Key]
    """The matching keys, in their original order."""
    warnings: tuple[str, ...]
    """Warnings about keys that were left out because a value that the filter needs is unknown."""


class KeyFilter:
    """A parsed filter. An invalid one raises UsageError before anything is read.

    For example, `db-* class:secret owner:app` has two text terms, of which the second names a column, and one
    condition. A leading `!` negates a term.

    With `for_change`, the filter selects keys to change or delete and is stricter. Every term needs a value, and a key
    never matches because a value is missing. Ids and fingerprints (`RANDOM_COLUMNS`) match only if their column is
    named, because text could match their random hex by accident.
    """

    def __init__(self, choice: TokenChoice, query: str, *, for_change: bool) -> None:
        self._choice = choice
        self._query = query
        self._for_change = for_change
        self._filter = Filter.parse(query, COLUMNS, PROPERTIES)
        self._conditions = [parse_condition(condition) for condition in self._filter.conditions]
        if not self._filter:
            raise UsageError(f"--filter {query}", "it has no search terms", "--filter 'db-* class:secret'")
        if for_change and self._filter.unfinished:
            term = self._filter.unfinished[0]
            raise UsageError(f"invalid filter {term}", "it has no value", "add the value, or omit the term")

    @property
    def owners(self) -> tuple[str, ...]:
        """The names or patterns of the `owner:` terms that are not negated."""
        return tuple(term.value for term in self._filter.conditions if term.name == "owner" and term.wanted)

    @property
    def needs_reports(self) -> bool:
        """Whether a term is about something that only cloudhsm-cli knows."""
        return any(condition.name in REPORTED for condition in self._conditions)

    def may_select_keys_of(self, user: str) -> bool:
        """Return whether no `owner:` term rules out this user."""
        owner_terms = (term for term in self._filter.conditions if term.name == "owner")
        # `term.wanted` is False for a negated term, which the user must then not match.
        return all(fnmatchcase(user, term.value) is term.wanted for term in owner_terms)

    def matches(
        self, keys: Sequence[Key], replica: Replica | None = None, reported: Reports | Doubt | None = None
    ) -> Matches:
        """Apply the filter to all objects of a token.

        Raises UsageError if a term names an unknown column, or owners on a token that has none.

        Raises Conflict if cloudhsm-cli is needed and cannot be used.

        Args:
            replica: The HSM or token that listed the objects; by default the first that the command selects.
            reported: The reports of cloudhsm-cli, if they were already fetched.
        """
        cells = [filter_cells(key_row(key)) for key in keys]
        texts = [searchable_text(row_cells) for row_cells in cells]
        self._check_columns(texts)
        if self._for_change:
            indexes = [index for index, row in enumerate(cells) if self._filter.selects(row, RANDOM_COLUMNS)]
        else:
            indexes = [index for index, text in enumerate(texts) if self._filter.keeps(text)]
        if not indexes or not (self._conditions or self._for_change):
            return Matches([keys[index] for index in indexes], ())
        reports = self._reports(keys, replica, reported)
        ages = self._ages(keys, replica)
        selected = []
        left_out_by_unknown_name: dict[str, list[Key]] = {}
        for index in indexes:
            key = keys[index]
            unknown_names = unknown_conditions(self._conditions, KeyFacts((key,), reports[index], ages.get(key)))
            # None means that a condition is false, and an empty list that all conditions hold.
            if unknown_names is None:
                continue
            if self._for_change:
                self._check_not_left_out_by_id(key)
                unknown_names += self._unknown_columns(key)
            if unknown_names:
                left_out_by_unknown_name.setdefault(unknown_names[0], []).append(key)
            else:
                selected.append(key)
        return Matches(
            selected, tuple(_left_out_warning(name, keys) for name, keys in left_out_by_unknown_name.items())
        )

    @cached_property
    def _words(self) -> list[str]:
        return self._query.lower().split()

    def _check_columns(self, texts: Sequence[str]) -> None:
        term = self._filter.unknown_column(texts)
        if term is None:
            return
        why = f"filters take {', '.join((*COLUMNS, *REPORTED, AGE))} and attributes such as extractable, with a colon"
        as_text = f'"{term}"'
        fix = "to search for this text: " + shell_line(t"--filter {as_text}")
        raise UsageError(f"unknown column in the filter {term}", why, fix)

    def _check_not_left_out_by_id(self, key: Key) -> None:
        """Refuse the term `!HEX` if it is the id of a key that the change would still select."""
        key_id = key.identity.key_id.hex()
        if key_id and f"!{key_id}" in self._words:
            why = f"it would not leave out {key.identity}: a change matches ids only with id:"
            raise UsageError(f"--filter !{key_id}", why, f"write !id:{key_id}")

    def _unknown_columns(self, key: Key) -> list[str]:
        """Return the name of a missing value that could exclude this key if it were known; empty if none.

        For example, `!attributes:extractable` matches a key whose token does not report that attribute. Each unreported
        attribute is therefore assumed to be true in turn, to see whether the key would still be selected.
        """
        if key.material is None and self._filter.names_column(COLUMNS.index("fingerprint")):
            return ["fingerprint"]
        for attribute in sorted(unreported_attributes(key)):
            with_attribute = replace(key, attributes=key.attributes | {attribute})
            if not self._filter.selects(filter_cells(key_row(with_attribute)), RANDOM_COLUMNS):
                return [attribute]
        return []

    def _reports(
        self, keys: Sequence[Key], replica: Replica | None, reported: Reports | Doubt | None
    ) -> Sequence[ReportedKey | None]:
        """Return cloudhsm-cli's report for each key, in order; all None if no term needs reports.

        CloudHSM never shares a public key itself, so each counts as shared like its private key
        (`with_sharing_of_pairs`).
        """
        names = [condition.name for condition in self._conditions if condition.name in REPORTED]
        if not names:
            return [None] * len(keys)
        from hsmctl.key.finding.cli_reports import ClusterKeys, only_match  # slow to import, and rarely needed
        from hsmctl.key.rules.lint_rules import Doubt

        if isinstance(reported, Doubt):
            raise Conflict(f"cannot filter by {names[0]}", *reported)
        if reported is not None:
            return with_sharing_of_pairs(keys, [only_match(key, reported) for key in keys])
        replica = replica or self._choice.single_token()[0]
        if not replica.cluster_id:
            why = f"only the keys of a cluster have owners, sharing and a quorum, and {replica.name} names no cluster"
            raise UsageError(f"cannot filter by {names[0]}", why, Command("token list", cluster=SAME_CLUSTER))
        try:
            reports = self._choice.session.connection.use(ClusterKeys).reports(replica, keys, self._choice.seconds)
        except HsmctlError as error:
            why = f"only cloudhsm-cli reports it: {error.what}: {error.why}"
            raise Conflict(f"cannot filter by {names[0]}", why, error.hint) from error
        return with_sharing_of_pairs(keys, reports)

    def _ages(self, keys: Sequence[Key], replica: Replica | None) -> dict[Key, KeyAge]:
        if all(condition.name != AGE for condition in self._conditions):
            return {}
        from hsmctl.key.linter import KeyLinter  # slow to import, and rarely needed
        from hsmctl.key.rules.key_age import ages_of
        from hsmctl.key.rules.lint_rules import Doubt

        connection = self._choice.session.connection
        replica = replica or self._choice.single_token()[0]
        names = [replica.name]
        if replica.cluster_id:
            names += [other.name for other in self._choice.replicas() if other.cluster_id == replica.cluster_id]
        origins = connection.use(KeyLinter).origins(replica, names)
        if isinstance(origins, Doubt):
            raise Conflict("cannot filter by age", *origins)
        return ages_of(keys, origins, connection.clock.now())


def _left_out_warning(name: str, keys: Sequence[Key]) -> str:
    labels = list_names(sorted({str(key.identity) for key in keys}))
    why = _WHY_UNKNOWN.get(name, "the PKCS#11 library does not report it")
    return f"{name} is unknown for {pluralize(len(keys), 'key')}, which the filter leaves out ({why}): {labels}"
