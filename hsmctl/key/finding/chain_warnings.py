"""Names the keys whose certificates or issuers a deletion, a renaming or a copy takes or leaves behind.

No command that is suggested here acts on a key. `selected` are the objects of the plan, and `objects` must have all
certificates of the token.
"""

import hashlib
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from functools import reduce
from itertools import count

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.change.rules.precondition import Precondition
from hsmctl.key.finding.stored_chains import StoredChains, certificates_of
from hsmctl.key.rules.import_templates import issuer_label
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.stored_certificate import is_ca_certificate
from hsmctl.token.rules.whole_key import WholeKey, private_keys, retired_certificates, whole_keys

_MOST_NAMED = 10
"""The most objects that a suggested deletion names."""


def deletion_warnings(selected: Sequence[Key], objects: Sequence[Key]) -> Iterator[str]:
    """Yield the own certificates that the keys that stay would lose, and the issuers that nothing needs any more."""
    deleted = {key for key in selected if key.is_certificate}
    retired = [*(key for key in selected if key.is_certificate), *retired_certificates(selected, objects)]
    if not retired:
        return
    chains = StoredChains(objects)
    chosen = set(selected)
    awaiting_renewal: set[Key] = set()
    for whole in private_keys(objects):
        if whole.key in chosen or deleted.isdisjoint(whole.certificates):
            continue
        if warning := _lost_certificate_warning(whole, deleted, chains):
            awaiting_renewal.update(whole.certificates)
            yield warning
        else:
            yield from _unfinished_renewal_warnings(whole, deleted, chains, objects)
    yield from _unused_issuer_warnings(retired, deleted, awaiting_renewal, objects, chains)


def chain_checks(selected: Sequence[Key], objects: Sequence[Key], now: datetime) -> Iterator[Precondition]:
    """Refuse a deletion that takes an issuer from a certificate that stays, unless one of the two has expired."""
    deleted = {key for key in selected if key.is_certificate}
    if not deleted:
        return
    chains = StoredChains(objects)
    holders = _holders(objects)
    retired = [*deleted, *retired_certificates(selected, objects)]
    losses = {
        certificate: lost
        for certificate in _in_use(chains.issued_by(deleted), retired, holders)
        if (lost := chains.lost_issuers(certificate, deleted, now))
        and not any(_has_expired(member, now) for member in (certificate, *lost))
    }
    if not losses:
        return
    needed = [issuer for issuer in selected if any(issuer in lost for lost in losses.values())]
    fix = f"leave out {_issuers(needed)}"
    rest = [key for key in selected if key not in needed]
    if not rest:
        fix = "first renew or delete the certificates that need it"
    elif len(rest) <= _MOST_NAMED:
        fix += ": " + Command("key delete", *map(exact_uris(objects), rest), cluster=SAME_CLUSTER)
    yield Precondition.breaking(
        what="every certificate that stays keeps its issuers",
        problem=f"this breaks the chain of {_owners(losses, holders)}",
        why=f"Java and jarsigner need {_issuers(needed)}",
        fix=fix,
        harmed=(hashlib.sha256(certificate.der).hexdigest()[:16] for certificate in losses),
    )


def _has_expired(certificate: Key, now: datetime) -> bool:
    from hsmctl.key.io.certificates import validity_period  # loads cryptography

    return validity_period(certificate.der)[1] < now


def leftover_issuer_notes(old: Key, objects: Sequence[Key], advised: Sequence[Key]) -> Iterator[str]:
    """Name the issuers that nothing needs now that a certificate is replaced, unless their deletion is `advised`."""
    return _unused_issuer_warnings([old], {old, *advised}, set(), objects, StoredChains(objects))


def added_chain_warnings(chain: Sequence[Key], objects: Sequence[Key], now: datetime) -> list[str]:
    """Return what a certificate and its issuers break, now that they are stored beside the others."""
    added = [member.der for member in chain]
    others = [key.der for key in objects if key.is_certificate and key.der not in added]
    if not others:
        return []
    from hsmctl.key.io.continuity import Continuity  # loads cryptography

    continuity = Continuity.of_der(others, [*added, *others], now)
    warnings = [found.says for first in continuity.after[:1] for found in continuity.addition_breaks(first)]
    # No command is printed, because the issuers of a chain may have been stored before, for other keys.
    titles = _all_names(member.title for member in chain)
    return with_way_back(warnings, f"delete what is new of {titles}" if chain[1:] else f"delete {titles}")


def with_way_back(warnings: Sequence[str], way_back: str) -> list[str]:
    """Return the warnings about one change, of which the last says how to undo it."""
    return [*warnings[:-1], *(f"{last}; to go back: " + way_back for last in warnings[-1:])]


def renewed_issuer_warnings(chain: Sequence[Key], objects: Sequence[Key], now: datetime) -> Iterator[str]:
    """Name the old certificates of CAs that were just stored, unless they are a key's own."""
    chains = StoredChains(objects)
    for issuer in filter(is_ca_certificate, chain):
        if outdated := list(filter(_is_only_an_issuer, chains.renewed_by(issuer, now))):
            yield (
                f"{issuer.title} renews {_issuers(outdated)}, which Java and jarsigner can still take; to finish, run: "
                + Command("key delete", *map(exact_uris(objects), outdated), cluster=SAME_CLUSTER)
            )


def _is_only_an_issuer(certificate: Key) -> bool:
    """Return whether it has no id, or the one that an integration gives the issuers that it stores."""
    return certificate.identity.key_id in (b"", hashlib.sha256(certificate.der).digest()[:8])


def _unused_issuer_warnings(
    retired: Sequence[Key], deleted: set[Key], awaiting_renewal: set[Key], objects: Sequence[Key], chains: StoredChains
) -> Iterator[str]:
    """Name the issuers that only `retired` certificates need. Those `awaiting_renewal` keep theirs."""
    holders = _holders(objects)
    unused = [issuer for issuer in chains.issuers(retired) if issuer not in deleted and issuer not in holders]
    if unused:
        needed = chains.issuers(set(objects).difference(unused, retired) | awaiting_renewal)
        unused = [issuer for issuer in unused if issuer not in needed]
    if unused:
        owners = _owners((key for key in chains.issued_by(unused) if key in retired), holders)
        yield (
            f"this leaves {_issuers(unused)} of {owners}, which no other stored certificate needs; to clean up, run: "
            + Command("key delete", *map(exact_uris(objects), unused), cluster=SAME_CLUSTER)
        )


def renaming_warnings(selected: Sequence[Key], objects: Sequence[Key], label: bytes) -> Iterator[str]:
    """Yield the keys that need a renamed issuer, and the issuers that keep a renamed key's name in their labels."""
    renamed = [key for key in selected if key.is_certificate and key.identity.label != label]
    chains = StoredChains(objects)
    holders = _holders(objects)
    if below := _in_use(chains.issued_by(renamed), renamed, holders):
        yield (
            f"{renamed[0].title} is an issuer of {_owners(below, holders)}; Java finds it by its subject, but a "
            "program that uses its label loses the chain"
        )
    uri_for = exact_uris(objects)
    taken = {key.identity.label for key in objects}
    free_labels = (free for number in count(1) if (free := issuer_label(label, number)) not in taken)
    for whole in private_keys(objects):
        for named in {whole.key, *whole.aliases}.intersection(selected):
            pattern = re.compile(re.escape(named.identity.label) + rb"-ca-\d+")
            for issuer in chains.issuers(whole.certificates) if named.identity.label != label else ():
                if pattern.fullmatch(issuer.identity.label):
                    rename = Command("key rename", uri_for(issuer), text(next(free_labels)), cluster=SAME_CLUSTER)
                    yield f"{_issuers([issuer])} of {named.title} keeps its label; to include it, run: " + rename


def copy_warnings(
    selected: Sequence[Key], objects: Sequence[Key], on_target: Sequence[Key], command: Callable[..., str]
) -> Iterator[str]:
    """Yield the issuers that the target will lack, under whatever label; `command` copies objects by their URIs."""
    certificates = certificates_of(selected, objects)
    if not certificates:
        return
    chains = StoredChains(objects)
    present = {key.material for key in (*selected, *on_target) if key.is_certificate}
    missing = {issuer.material: issuer for issuer in chains.issuers(certificates) if issuer.material not in present}
    if issuers := list(missing.values()):
        owners = _owners((key for key in chains.issued_by(issuers) if key in certificates), _holders(objects))
        yield (
            f"the copy lacks {_issuers(issuers)} of {owners}, which Java and jarsigner need; to complete it, run: "
            + command(*map(exact_uris(objects), issuers))
        )


def _lost_certificate_warning(whole: WholeKey, deleted: set[Key], chains: StoredChains) -> str:
    """Say that a key loses its alias, its last certificate or its newest one; empty after a renewal."""
    lost = deleted.intersection(whole.certificates)
    remaining = [certificate for certificate in whole.certificates if certificate not in deleted]
    key = f"the private key {whole.name}"
    if whole.aliases and deleted.issuperset(whole.aliases):
        loss = "its alias" if remaining else "its certificate and its alias"
        return f"{key} stays, but loses {loss}; its name is then {whole.key.title}"
    if not remaining:
        return f"{key} stays, but loses its only certificate"
    if any(all(chains.is_older(other, certificate) for other in remaining) for certificate in lost):
        return f"{key} loses its newest certificate, and keeps only {_all_names(other.title for other in remaining)}"
    return ""


def _unfinished_renewal_warnings(
    whole: WholeKey, deleted: set[Key], chains: StoredChains, objects: Sequence[Key]
) -> Iterator[str]:
    """Say what Java had with the deleted certificates of a key, and lacks with the newest one that stays."""
    lost = deleted.intersection(whole.certificates)
    remaining = [certificate for certificate in whole.certificates if certificate not in deleted]
    newest = reduce(lambda first, second: second if chains.is_older(first, second) else first, remaining)
    keeps = f"the private key {whole.name} keeps the certificate {newest.title}"
    key_id = whole.key.identity.key_id
    with_id = {certificate for certificate in whole.certificates if certificate.identity.key_id == key_id}
    if key_id and with_id and with_id <= lost:
        set_id = Command("key set", exact_uris(objects)(newest), f"id={key_id.hex()}", cluster=SAME_CLUSTER)
        yield f"{keeps}, which lacks its id; for Java to find it, run: " + set_id
    if chains.issuers(lost) and chains.lacks_issuer(newest.der):
        yield f"{keeps}, whose issuer is not stored; for Java and jarsigner, import it again with --chain"


def _holders(objects: Sequence[Key]) -> dict[Key, list[WholeKey]]:
    """Return the keys of each certificate that has any; of another crypto user's key only the public half is seen."""
    holders: dict[Key, list[WholeKey]] = {}
    for whole in whole_keys(objects):
        for certificate in whole.certificates:
            holders.setdefault(certificate, []).append(whole)
    return holders


def _in_use(certificates: Sequence[Key], changed: Sequence[Key], holders: dict[Key, list[WholeKey]]) -> list[Key]:
    """Leave out the `changed` certificates, and those of CAs that are stored only as issuers."""
    return [key for key in certificates if key not in changed and (key in holders or not is_ca_certificate(key))]


def _owners(certificates: Iterable[Key], holders: dict[Key, list[WholeKey]]) -> str:
    """Name the private key of each certificate, or the certificate itself if the user sees none."""
    names = []
    for certificate in certificates:
        keys = [
            whole for whole in holders.get(certificate, ()) if whole.key.identity.object_class is ObjectClass.PRIVATE
        ]
        names += [whole.name for whole in keys] or [certificate.title]
    return _all_names(names)


def _issuers(issuers: Sequence[Key]) -> str:
    noun = "issuers" if len(issuers) > 1 else "issuer"
    return f"the {noun} {_all_names(issuer.title for issuer in issuers)}"


def _all_names(names: Iterable[str]) -> str:
    return ", ".join(sorted(set(names)))
