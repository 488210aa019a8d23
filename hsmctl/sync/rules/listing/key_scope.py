"""Says which of a cluster's keys a result covers, and words that for the operator.

A crypto user sees only its own keys, shared keys and public keys, and hsmctl may lack some users' passwords. So checks,
audits and guards attach a `KeyScope` to their result. It is complete if every crypto user listed its keys, or if
CloudWatch counts no more keys than were listed.

For example, `app` lists 380 keys and the password of `billing` is unknown. If CloudWatch counts 380, the scope is
complete. If it counts 412, the result covers "380 of 412 keys".
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.text_format import pluralize, printable

_MOST_NAMED = 5
"""The most users that a sentence names."""


class UnlistedReason(StrEnum):
    """Why the keys of a crypto user were not listed; scripts read these words."""

    NO_PASSWORD = "no-password"  # noqa: S105
    KMS = "kms"
    """KMS changes the password of its user, so a login could lock it."""
    NOT_ASKED = "not-asked"
    """The command was to list other users only."""
    UNREADABLE_PASSWORD = "unreadable-password"  # noqa: S105
    FAILED = "failed"
    """The login or the listing failed."""
    PARTLY_LISTED = "partly-listed"


@dataclass(frozen=True, slots=True, kw_only=True)
class UnlistedUser:
    """A crypto user of the cluster whose keys were not listed, or not all of them."""

    user: str
    reason: UnlistedReason
    why: str
    """The reason in words."""
    fix: str = ""
    accepted: bool = False
    """Whether a result may pass without these keys: those of kmsuser and of the setting `count_only_users`."""

    @property
    def has_failed(self) -> bool:
        """Whether hsmctl tried to list the keys and failed, as opposed to not trying."""
        return self.reason not in (UnlistedReason.NO_PASSWORD, UnlistedReason.KMS, UnlistedReason.NOT_ASKED)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyScope:
    """Whose keys a result covers, and whose it leaves out."""

    complete: bool
    """Whether it covers every key: all crypto users were listed, or AWS counts no key beyond those listed."""
    listed_keys: int
    unseen_keys: int | None
    """How many more token keys AWS counts on the fullest HSM; null if unknown."""
    listed_by: tuple[str, ...]
    """The crypto users that listed keys."""
    unlisted: tuple[UnlistedUser, ...] | None
    """The other crypto users of the cluster; null if its users could not be read."""

    @classmethod
    def of(
        cls,
        listed_keys: int,
        listed_by: Sequence[str],
        unlisted: Iterable[UnlistedUser] | None,
        counted_keys: int | None,
    ) -> KeyScope:
        """Build the scope of a listing. A count below the number of listed keys is outdated, and is ignored.

        Args:
            unlisted: The cluster's other crypto users; None if its users could not be read.
            counted_keys: The number of token keys that AWS or the HSM counts; None if unknown.
        """
        unseen_keys = None
        if counted_keys is not None and counted_keys >= listed_keys:
            unseen_keys = counted_keys - listed_keys
        if unlisted is not None:
            unlisted = tuple(sorted(unlisted, key=lambda unlisted_user: unlisted_user.user))
        is_partial = any(unlisted_user.reason is UnlistedReason.PARTLY_LISTED for unlisted_user in unlisted or ())
        return cls(
            complete=unlisted == () or (unseen_keys == 0 and not is_partial),
            listed_keys=listed_keys,
            unseen_keys=unseen_keys,
            listed_by=tuple(listed_by),
            unlisted=unlisted,
        )

    @property
    def unlisted_users(self) -> tuple[str, ...]:
        """Return the names of the users in `unlisted`."""
        return tuple(other.user for other in self.unlisted or ())

    @property
    def rests_on_count(self) -> bool:
        """Whether the scope is complete only because AWS's count leaves no keys for the unlisted users."""
        return self.complete and self.unlisted != ()

    @property
    def open_users(self) -> tuple[str, ...]:
        """Return the unlisted users who may have keys that are not covered."""
        return () if self.complete else self.unlisted_users

    @property
    def missing(self) -> tuple[UnlistedUser, ...]:
        """The unlisted users who may have keys, and whom the settings do not exempt."""
        if self.complete:
            return ()
        return tuple(other for other in self.unlisted or () if not other.accepted)

    @property
    def only_missing_user(self) -> str:
        """The name of the only `missing` user, by which an audit's waiver can accept it; else empty."""
        return self.missing[0].user if len(self.missing) == 1 else ""

    @property
    def is_enough(self) -> bool:
        """Whether a check or an audit may pass with this listing. The guard of a change demands `complete`.

        A listing that is not complete is still enough if the cluster's users are known, and every unlisted one is
        `accepted`.
        """
        return self.complete or (self.unlisted is not None and not self.missing)

    @property
    def has_failed(self) -> bool:
        """Whether the listing failed for a user whose keys are required."""
        return any(other.has_failed and not other.accepted for other in self.unlisted or ())

    @property
    def keys(self) -> str:
        """Say which keys are covered: `all 412 keys of 3 crypto users`, `380 of 412 keys`, `380 keys of billing`."""
        owners = ""
        if len(self.listed_by) > 1:
            owners = f" of {len(self.listed_by)} crypto users"
        elif self.listed_by:
            owners = f" of {printable(self.listed_by[0])}"
        if self.complete and self.listed_keys > 1:
            return f"all {pluralize(self.listed_keys, 'key')}{owners}"
        if self.unseen_keys and not self.complete:
            return f"{self.listed_keys:,} of {pluralize(self.listed_keys + self.unseen_keys, 'key')}"
        return pluralize(self.listed_keys, "key") + owners

    @property
    def compared_keys(self) -> str:
        """Name the keys in which no difference was found. "In 9 of 10 keys" would suggest one in the tenth."""
        if self.unseen_keys and not self.complete:
            return f"the {pluralize(self.listed_keys, 'listed key')}"
        return self.keys

    def uncovered_sentence(self, fate: str = "not listed") -> str:
        """Return a sentence about the keys that are left out; empty if there are none.

        It also mentions certificates: AWS does not say whether its count includes stored certificates, which no listing
        of keys has.

        Args:
            fate: What happened to those keys, to follow "were", such as "only counted".
        """
        if self.complete:
            return ""
        owners = _join_names(self.unlisted_users, "or") or "other crypto users"
        if self.unseen_keys:
            verb = "was" if self.unseen_keys == 1 else "were"
            return f"{pluralize(self.unseen_keys, 'key')} of {owners} {verb} {fate} (certificates may count as keys)."
        if self.unlisted is None:
            return f"Any keys of other crypto users were {fate}."
        if any(other.reason is UnlistedReason.PARTLY_LISTED for other in self.unlisted):
            return f"Further keys of {owners} were {fate}."
        return f"The keys of {_join_names(self.unlisted_users, 'and')} were {fate}."

    @property
    def line(self) -> str:
        """Return the one line that says what a result covers."""
        return f"Covers {self.keys}. {self.uncovered_sentence()}".rstrip()

    @property
    def failures(self) -> tuple[str, ...]:
        """A line for each user whose listing failed, with the reason."""
        return tuple(f"{other.user}: {other.why}" for other in self.unlisted or () if other.has_failed)

    @property
    def line_with_failures(self) -> str:
        """Return what a result covers and which logins have failed, without a final period."""
        return "; ".join((self.line.removesuffix("."), *self.failures))

    @property
    def fix(self) -> str:
        """Return the next step to cover the `missing` keys; a failure comes before a password that is not stored."""
        failures_first = sorted(self.missing, key=lambda other: not other.has_failed)
        return next((other.fix for other in failures_first if other.fix), "")


def _join_names(users: Sequence[str], conjunction: str) -> str:
    """Join names as in `ann, bob or cy`; of many users only the first are named."""
    names = [printable(user) for user in users]
    if len(names) > _MOST_NAMED:
        names[_MOST_NAMED - 1 :] = [f"{len(names) - _MOST_NAMED + 1:,} more users"]
    if len(names) < 2:
        return "".join(names)
    return f"{', '.join(names[:-1])} {conjunction} {names[-1]}"
