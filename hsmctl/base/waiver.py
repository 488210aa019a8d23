"""Findings of `posture check` and `key lint` that the configuration accepts."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from datetime import date
from fnmatch import fnmatchcase


@dataclass(frozen=True, slots=True, kw_only=True)
class Waiver:
    """A finding of an audit that is accepted until a date."""

    rule: str
    """The id of a rule, with `*` and `?`."""
    reason: str
    until: date
    about: str = "*"
    """What it covers: a cluster's name; or its id, a key's label, a user, role or address, with `*` and `?`."""

    @property
    def is_for_keys(self) -> bool:
        """Return whether it names only rules for keys."""
        return self.rule.upper().startswith("KY")

    @property
    def terms(self) -> str:
        """Return why the finding is accepted, and until when."""
        return f"{self.reason}, until {self.until:%Y-%m-%d}"

    @property
    def unmatched_warning(self) -> str:
        """Return what is said if its `about` matches nothing."""
        no_effect = f"the waiver of {self.rule} has no effect: {self.about} matches no finding"
        if self.is_for_keys:
            return f"{no_effect} of this check; to cover all keys of a cluster, set about to its id"
        return f"{no_effect} or cluster of this check"

    def is_for(self, rule_id: str) -> bool:
        """Return whether it names this rule."""
        return fnmatchcase(rule_id, self.rule)

    def covers(self, names: Iterable[str], places: Collection[str] = ()) -> bool:
        """Return whether it is about something that has one of these names, or about a whole cluster, token or account.

        A pattern that was written for keys may match the id of a place by chance, so there it counts only in full.
        """
        if self.about == "*" or self.about in places:
            return True
        if not self.is_for_keys:
            names = (*names, *places)
        return any(fnmatchcase(name, self.about) for name in names if name)

    def for_cluster(self, cluster_id: str, name: str, subjects: Iterable[str]) -> Waiver:
        """Return it with the id if it names this cluster, and none of the `subjects`, such as its keys or users.

        Neither a pattern nor a waiver for keys names a cluster: once the keys that it was written for are gone, it
        would accept every finding.
        """
        if self.about == name and not self.is_for_keys and not self.covers(subjects):
            return replace(self, about=cluster_id)
        return self


def longest_waiver(
    waivers: Iterable[Waiver], rule_id: str, names: Collection[str], places: Collection[str]
) -> Waiver | None:
    """Return the waiver that ends last among those that cover a finding, as in `covers`; it may have expired."""
    covering = (waiver for waiver in waivers if waiver.is_for(rule_id) and waiver.covers(names, places))
    return max(covering, key=lambda waiver: waiver.until, default=None)


def unknown_rule_warnings(waivers: Iterable[Waiver], rule_ids: Collection[str]) -> list[str]:
    """Return a warning for each waiver that names none of these rules."""
    return [
        f"the waiver of {waiver.rule} has no effect: it matches no rule; hsmctl help posture lists the rules"
        for waiver in waivers
        if not any(map(waiver.is_for, rule_ids))
    ]
