"""Chooses the step that leaves Java one CA of a name, and that breaks no stored chain."""

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from functools import cache
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.text_format import printable
from hsmctl.key.finding.stored_chains import StoredChains
from hsmctl.key.io.certificates import certificate_facts, certified_key, validity_period
from hsmctl.key.io.chains import is_self_signed, readable_certificates
from hsmctl.key.io.namesakes import Namesakes, new_namesakes
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.stored_certificate import is_ca_certificate

_CHAIN_FILE = "give jarsigner the chain in a file, with -certchain"


class NamesakeAdvice(NamedTuple):
    """What an import says of the namesakes that it has made."""

    warnings: list[str]
    surplus: list[Key]
    """The certificates that their steps delete."""


def advise_on_import(
    new: Key,
    objects: Sequence[Key],
    has_key: Callable[[Key], bool],
    now: datetime,
    *,
    replaced: Key | None = None,
    before: Sequence[Key] = (),
) -> NamesakeAdvice:
    """Warn of the namesakes in the chain of a certificate that is now among a token's `objects`.

    Args:
        has_key: Says whether the token has the key of a certificate.
        replaced: The certificate that it has replaced. The namesakes that this one had `before` are no news.
    """
    stored = readable_certificates(key.der for key in objects if key.is_certificate)
    earlier = readable_certificates(key.der for key in before if key.is_certificate)
    old = next(iter(readable_certificates([replaced.der])), None) if replaced else None
    advice = NamesakeAdvice([], [])
    for certificate in readable_certificates([new.der]):
        for namesakes in new_namesakes(certificate, stored, old, earlier):
            step = NamesakeStep(namesakes, objects, has_key, now)
            advice.warnings.append(f"{namesakes.says}; " + step.text(Command("key delete", cluster=SAME_CLUSTER)))
            advice.surplus.extend(step.surplus())
    return advice


class NamesakeStep:
    """What to do about the stored CAs with one name."""

    def __init__(
        self, namesakes: Namesakes, objects: Sequence[Key], has_key: Callable[[Key], bool], now: datetime
    ) -> None:
        """Prepare the step; `objects` has all certificates, and `has_key` says if the token has the key of one."""
        self._objects = objects
        self._chains = StoredChains(objects)
        self._has_key = cache(has_key)
        self._now = now
        stored = self._chains.stored_as(namesakes.certificates)
        self._members = sorted(stored, key=lambda member: validity_period(member.der))
        """The namesakes, the newest last."""

    def surplus(self) -> list[Key]:
        """Return the namesakes to delete; none if the certificates of two keys are needed."""
        needed = [member for member in self._members if self._has_key(member) or self._users_of([member])]
        kept = self._with_key_of((needed or self._members)[-1])
        if not set(needed).issubset(kept):
            return []
        if not self._has_key(kept[0]):
            kept = [member for member in kept if self._is_valid(member)] or kept
            # A cross-certificate also serves the clients that trust the root itself, since they have their own copy.
            kept = [member for member in kept if not is_self_signed(member.der)] or kept
        surplus = [member for member in self._members if member not in kept]
        breaks_chain = any(self._chains.lost_issuers(user, surplus, self._now) for user in self._users_of(surplus))
        return [] if breaks_chain else surplus

    def text(self, delete: Command) -> str:
        """Return the step in words; `delete` is `key delete` for this token, without arguments."""
        if surplus := self.surplus():
            uris = tuple(map(exact_uris(self._objects), surplus))
            return f"no stored chain needs {_titles(surplus)}; to leave one, run: " + delete.with_changes(*uris)
        newest = self._with_key_of(self._members[-1])
        older = [member for member in self._members if member not in newest]
        users_of_newest = self._users_of(newest)
        if behind := [user for user in self._users_of(older) if user not in users_of_newest]:
            return f"both are needed until you have {_titles(behind)} renewed under {self._members[-1].title}"
        if older:
            return f"keep {_titles(older)} until that CA is retired; meanwhile {_CHAIN_FILE}"
        needed = f"both are needed while clients trust different roots ({self._issuer_names()})"
        if users_of_newest:
            return f"{needed}; meanwhile have {_titles(users_of_newest)} renewed by another CA, or {_CHAIN_FILE}"
        return f"{needed}; meanwhile {_CHAIN_FILE}"

    def _issuer_names(self) -> str:
        """Say who has issued each namesake, so that the operator can tell which one a change of root has left over."""
        issuers = {member.title: printable(certificate_facts(member.der).issuer) for member in self._members}
        return "; ".join(f"{title} is from {issuer}" for title, issuer in issuers.items())

    def _users_of(self, issuers: Sequence[Key]) -> list[Key]:
        """Return the certificates below these, except those of CAs that are stored only as issuers."""
        below = (certificate for certificate in self._chains.issued_by(issuers) if certificate not in self._members)
        return [user for user in below if not is_ca_certificate(user) or self._has_key(user)]

    def _with_key_of(self, member: Key) -> list[Key]:
        return [other for other in self._members if certified_key(other.der) == certified_key(member.der)]

    def _is_valid(self, member: Key) -> bool:
        start, end = validity_period(member.der)
        return start <= self._now <= end


def _titles(certificates: Iterable[Key]) -> str:
    return ", ".join(sorted({certificate.title for certificate in certificates}))
