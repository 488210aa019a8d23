"""Matches the waivers of the configuration against the findings of `posture check` and `key lint`.

A waiver accepts the findings of one audit rule until a date, for a stated reason. Its `about` narrows it to certain
keys, users or clusters. The ids of the rules for keys begin with `KY`.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from datetime import date
from fnmatch import fnmatchcase

_KEY_RULE_PREFIX = "KY"


@dataclass(frozen=True, slots=True, kw_only=True)
class Waiver:
    """A finding of an audit that is accepted until a date."""

    rule: str
    """The id of a rule, which may contain the wildcards `*` and `?`."""
    reason: str
    until: date
    about: str = "*"
    """What the waiver covers: a cluster's name, or a pattern with `*` and `?` for a cluster's id, a key's label, a
    user, a role or an address."""

    @property
    def is_for_keys(self) -> bool:
        """Whether the waiver applies only to rules for keys."""
        return self.rule.upper().startswith(_KEY_RULE_PREFIX)

    @property
    def terms(self) -> str:
        """The reason and the end date, as text."""
        return f"{self.reason}, until {self.until:%Y-%m-%d}"

    @property
    def unmatched_warning(self) -> str:
        """The warning to show if `about` matches nothing."""
        no_effect = f"the waiver of {self.rule} has no effect: {self.about} matches no finding"
        if self.is_for_keys:
            return f"{no_effect} of this check; to cover all keys of a cluster, set about to its id"
        return f"{no_effect} or cluster of this check"

    def is_for(self, rule_id: str) -> bool:
        """Return whether the waiver applies to this rule."""
        return fnmatchcase(rule_id, self.rule)

    def covers(self, names: Iterable[str], places: Collection[str] = (), rule_id: str = "") -> bool:
        """Return whether `about` matches a finding.

        It does if it is `*`, is exactly one of `places`, or matches one of `names` as a pattern. A pattern may also
        match one of `places`, unless the waiver's rule or the finding's rule is about keys. The reason is that a
        pattern written for labels can match an id by chance: `c*` is meant for the key `ca-root`, and must not waive
        every key of `cluster-abc`.

        Args:
            names: The names of what the finding is about, such as a key's label or a user.
            places: The ids of the cluster, token or account in which it was found.
            rule_id: The finding's rule. It shows that the finding is about keys even if the waiver's `rule` is `*`.
        """
        if self.about == "*" or self.about in places:
            return True
        if not (self.is_for_keys or rule_id.startswith(_KEY_RULE_PREFIX)):
            names = (*names, *places)
        return any(fnmatchcase(name, self.about) for name in names if name)

    def for_cluster(self, cluster_id: str, name: str, subjects: Iterable[str]) -> Waiver:
        """Return the waiver with the cluster's id in `about`, if `about` is that cluster's name.

        It stays unchanged if `about` also matches one of `subjects`, the names of the cluster's keys or users. A
        pattern or a waiver for keys is never taken to mean a cluster: once the keys that it was written for are gone,
        it would accept every finding.
        """
        if self.about == name and not self.is_for_keys and not self.covers(subjects):
            return replace(self, about=cluster_id)
        return self


def longest_waiver(
    waivers: Iterable[Waiver], rule_id: str, names: Collection[str], places: Collection[str]
) -> Waiver | None:
    """Return the waiver that ends last among those that cover a finding. It may have expired.

    `names` and `places` describe the finding as in `Waiver.covers`.
    """
    covering = (waiver for waiver in waivers if waiver.is_for(rule_id) and waiver.covers(names, places, rule_id))
    return max(covering, key=lambda waiver: waiver.until, default=None)


def unknown_rule_warnings(waivers: Iterable[Waiver], rule_ids: Collection[str]) -> list[str]:
    """Return a warning for each waiver that names none of these rules."""
    return [
        f"the waiver of {waiver.rule} has no effect: it matches no rule; hsmctl help posture lists the rules"
        for waiver in waivers
        if not any(map(waiver.is_for, rule_ids))
    ]
