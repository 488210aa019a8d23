"""Spares the certificates of other crypto users.

On CloudHSM a certificate has no owner, and every crypto user can change or delete it. The owner of its key stands in.
"""

from collections.abc import Iterable, Sequence

from hsmctl.base.errors import Conflict
from hsmctl.base.text_format import list_names, shell_word
from hsmctl.connection import Service
from hsmctl.key.changing.planning import ChangePlanning, ChosenKeys
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.whole_key import whole_keys


class ForeignCertificates(Service):
    """Checks the certificates that a change has selected without their keys."""

    def spare(self, found: ChosenKeys, names: Sequence[KeyName], seconds: float) -> tuple[ChosenKeys, list[str]]:
        """Return what may be changed, and warnings. A filter (no `names`) leaves out other users' certificates.

        Raises Conflict if nothing is left, or if such a certificate is named other than by a URI with its type.
        """
        remaining, warnings = self._spare(found.replica, found.keys, found.chosen, names, seconds)
        return found._replace(chosen=remaining), warnings

    def check_owner(
        self, replica: Replica, objects: Sequence[Key], certificate: Key, name: KeyName, seconds: float
    ) -> list[str]:
        """Apply the rule of `spare` to one certificate among a token's `objects`, and return the warnings."""
        _, warnings = self._spare(replica, objects, (certificate,), [name], seconds)
        return warnings

    def _spare(
        self,
        replica: Replica,
        objects: Sequence[Key],
        chosen: tuple[Key, ...],
        names: Sequence[KeyName],
        seconds: float,
    ) -> tuple[tuple[Key, ...], list[str]]:
        if not (replica.cluster_id and any(key.is_certificate for key in chosen)):
            return chosen, []
        user = self.connection.logins.get(replica).user.lower()
        owners = self._key_owners(replica, objects, chosen, seconds)
        warnings = []
        if unknown := [key for key in owners if not owners[key]]:
            warnings.append(
                f"all crypto users share certificates, and it is not known whose key needs {_titles(unknown)}"
            )
        foreign = [key for key in owners if owners[key] and user not in owners[key]]
        if not foreign:
            return chosen, warnings
        others = list_names(sorted({owner for key in foreign for owner in owners[key]}))
        typed_names = [name for name in names if name.uri.object_class is ObjectClass.CERTIFICATE]
        spared = [key for key in foreign if not any(name.fits(key) for name in typed_names)]
        remaining = tuple(key for key in chosen if key not in spared)
        if not spared:
            warnings.append(f"this includes a certificate for a key of {others}, whose applications may need it")
        elif remaining and not names:
            warnings.append(f"the filter leaves out the certificates for keys of {others}: {_titles(spared)}")
        else:
            raise Conflict(
                f"cannot change the certificate {spared[0].title}",
                f"it is for a key of {list_names(sorted(owners[spared[0]]))}, and the command acts as {user}",
                "act as that user with --crypto-user, or name it " + shell_word(exact_uris(objects)(spared[0])),
            )
        return remaining, warnings

    def _key_owners(
        self, replica: Replica, objects: Sequence[Key], selected: Sequence[Key], seconds: float
    ) -> dict[Key, set[str]]:
        """Return the known owners of each certificate's key. The plan itself checks the owner of a selected key."""
        chosen = set(selected)
        wholes = [whole for whole in whole_keys(objects) if chosen.intersection(whole.certificates)]
        with_key = {part for whole in wholes if whole.key in chosen for part in whole.certificates}
        owners = {key: set[str]() for key in selected if key.is_certificate and key not in with_key}
        wholes = [whole for whole in wholes if whole.key not in chosen]
        reports = self.use(ChangePlanning).reports(replica, [whole.key for whole in wholes], seconds)
        for whole, report in zip(wholes, reports, strict=False):
            for certificate in owners.keys() & whole.certificates:
                owners[certificate].update(report.owners if report else ())
        return owners


def _titles(certificates: Iterable[Key]) -> str:
    return list_names([certificate.title for certificate in certificates])
