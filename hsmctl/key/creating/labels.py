"""The one place that gives labels: it checks that a label is free on every HSM, and reads it back after a creation.

The PKCS#11 library lists only the keys of the HSM that answers, so a label can look free. cloudhsm-cli asks all HSMs,
and the stored sync checks also know keys that have vanished since.

A plan includes the result of `preconditions`; commands without a plan call `check`. `new` has the objects with their
new labels, and `holders` what a search for those labels has found on `replica`.
"""

import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.command import SAME_CLUSTER, Command, OptionAdvice, OptionValue
from hsmctl.base.errors import (
    AlreadyExists,
    Conflict,
    Denied,
    DeviceError,
    HsmctlError,
    Partial,
    Unreachable,
    UsageError,
)
from hsmctl.base.settings.tokens import names_aws
from hsmctl.base.text_format import list_names
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.creating.excess_rights import try_delete
from hsmctl.key.finding.sync_problems import KeyProblems
from hsmctl.key.rules.change_steps import identity_after
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.labels import (
    ANOTHER_LABEL,
    future_keys,
    label_conflicts,
    missing_key_label_conflicts,
    unrelated_holders,
)
from hsmctl.key.rules.renewal import name_for_renewal, renewal_command
from hsmctl.key.rules.sharing import reports_of
from hsmctl.sync.replicas.background_session import BackgroundSession
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch, find_same_object
from hsmctl.token.rules.key import LONGEST_LABEL, Identity, Key, ObjectClass, text
from hsmctl.token.rules.key_availability import NEEDED_HSMS
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_pairs import distinct_keys
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.stored_certificate import certified_fingerprint, certified_values
from hsmctl.token.rules.whole_key import whole_keys

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_MAX_LABEL_SEARCHES = 25
"""With more labels than this, all keys are listed once instead of searching for each label."""


class LabelChecks(Service):
    """Checks new labels on every HSM. Call it after the token has accepted the password. No key is used."""

    def check(
        self,
        replica: Replica,
        new: Sequence[Key],
        holders: Sequence[Key],
        session: BackgroundSession | None = None,
        fix: str = ANOTHER_LABEL,
    ) -> None:
        """Raise the first failure of `preconditions`, and log a warning if not every HSM could be asked."""
        checks = self.preconditions(replica, new, holders, session, fix)
        _enforce(checks)
        warn_of_unchecked(checks)

    def preconditions(
        self,
        replica: Replica,
        new: Sequence[Key],
        holders: Sequence[Key],
        session: BackgroundSession | None = None,
        fix: str = ANOTHER_LABEL,
    ) -> tuple[Precondition, ...]:
        """Return a failed precondition for each label in `new` that an unrelated object has on any HSM.

        If not every HSM could be asked, the result is one precondition that is marked unknown.

        Raises HsmctlError if the host has cloudhsm-cli and it gave no answer, or earlier checks cannot be read.

        Args:
            session: A cloudhsm-cli session that has already been started, which saves time.
            fix: The advice if one of `holders` is in the way.
        """
        if conflicts := label_conflicts(new, holders, replica.name, fix):
            return conflicts
        identities = [key.identity for key in new]
        cluster_id = replica.known_cluster_id
        if conflicts := self.use(KeyProblems).label_conflicts(cluster_id, identities):
            return conflicts
        # `HALVES` has the classes of keys: secret, private and public. cloudhsm-cli lists no certificates.
        keys = [identity for identity in identities if identity.label and identity.object_class in HALVES]
        if not (keys and replica.cluster_id and self.connection.host_names(cluster_id)):
            return ()
        with ExitStack() as stack:
            session = session or stack.enter_context(closing(BackgroundSession(self.connection, replica)))
            return self._check_with_cli(replica, session, keys, {key.reference for key in new})

    def check_new(
        self,
        replica: Replica,
        token: Token,
        wanted: ImportOptions,
        object_class: ObjectClass,
        is_related: Callable[[Key], bool] = lambda _: False,
        der: bytes = b"",
    ) -> list[Key] | None:
        """Refuse the label or id of an object to import, unwrap or derive; return `earlier` for `read_back`.

        Args:
            is_related: Tells whether a half or certificate of another class has the new key's public key.
            der: The value, if the object is a certificate.
        """
        new = Key(identity=Identity(object_class, wanted.key_id, wanted.label), key_type="", der=der)
        if wanted.allow_duplicate:
            return None
        if not wanted.is_label_of_key:
            check_not_empty(wanted.label)
        search = KeySearch.for_token(token)
        earlier = search.find_labels([wanted.label])
        if new.is_certificate:  # a renewed one has the id of its key, as the old one does
            self._check_certificate(replica, token, new, earlier)
            return earlier

        def may_be_related(other: Key) -> bool:
            classes = {object_class, other.identity.object_class}
            return len(classes) == 2 and ObjectClass.SECRET not in classes

        same_id = search.find_each([{"id": wanted.key_id}] if wanted.key_id else [])
        _check_id_is_free(wanted.key_id, [key for key in same_id if not may_be_related(key)], replica)
        self.check(replica, [new], [key for key in earlier if not (may_be_related(key) and is_related(key))])
        return earlier

    def check_generating(
        self,
        new: Sequence[Identity],
        namesakes: Sequence[tuple[Replica, Sequence[Key]]],
        session: BackgroundSession | None,
    ) -> None:
        """Refuse the labels or id of a key to generate. Unless several HSMs were searched, cloudhsm-cli is asked."""
        for replica, holders in namesakes:
            _enforce(label_conflicts(future_keys(new), holders, replica.name))
            _check_id_is_free(new[0].key_id, holders, replica)
        first, _ = namesakes[0]
        if len(namesakes) > 1:
            _enforce(self.use(KeyProblems).label_conflicts(first.cluster_id, new))
        else:
            self.check(first, future_keys(new), (), session)

    def for_renaming(
        self, replica: Replica, changed: Sequence[Key], wanted: Mapping[str, object], objects: Sequence[Key]
    ) -> tuple[Precondition, ...]:
        """Return the preconditions of a new label. A certificate that is an alias gives it to its key too."""
        aliased = [whole.key for whole in whole_keys(objects) if set(changed).intersection(whole.aliases)]
        changed = [*changed, *aliased]
        holders = [key for key in objects if key not in changed and key.identity.label == wanted["label"]]
        if holders and any(key.is_certificate for key in (*changed, *holders)):
            with self.connection.token_opener.open_first([replica], seconds_left()) as (_, token):
                changed = _with_pair_hints(token, changed)
                holders = _with_pair_hints(token, holders)
        renamed = [replace(key, identity=identity_after(key.identity, wanted)) for key in changed]
        return self.preconditions(replica, renamed, holders)

    def check_renaming(self, replica: Replica, token: Token, key: Key, identity: Identity) -> None:
        """Raise Conflict if an unrelated object has got the label of `identity` since the plan was made."""
        renamed, holders = _read_renaming(token, key, identity)
        if holders:
            self.check(replica, [renamed], holders)

    def check_copy(self, target: Replica, token: Token, original: Key) -> list[Key]:
        """Refuse a label that has been taken since the copy was planned; return `earlier` for `read_back`."""
        holders = _with_pair_hints(token, KeySearch.for_token(token).find_labels([original.identity.label]))
        self.check(target, [original], holders, fix="rename that key and resume the operation, or abandon it")
        return holders

    def for_replicating(
        self, clone: str, keys: Sequence[ReportedKey], on_clone: Iterable[ReportedKey], on_source: Collection[str]
    ) -> tuple[Precondition, ...]:
        """Refuse the labels of keys that only some HSMs of the clone have, except for the references `on_source`."""
        identities = tuple(reports_of(keys))
        conflicts = self.use(KeyProblems).label_conflicts(clone, identities, {key.reference for key in keys})
        return conflicts or missing_key_label_conflicts(clone, identities, on_clone, on_source)

    def without_other_users(self, replica: Replica, holders: Sequence[Key]) -> list[Key]:
        """Leave out the public keys of other crypto users and their certificates, which every user sees.

        They keep nobody from using or replacing a key that already has their label.
        """
        from hsmctl.key.finding.key_references import KeyReferences  # slow to import, and rarely needed

        foreign: set[Key] = set()
        for whole in whole_keys(holders):
            is_lone = whole.key.identity.object_class is ObjectClass.PUBLIC
            if is_lone and self.use(KeyReferences).belong_to_others(replica, [whole.key]):
                foreign.update(whole.parts)
        return [key for key in holders if key not in foreign]

    def _check_certificate(self, replica: Replica, token: Token, new: Key, holders: Sequence[Key]) -> None:
        """Refuse a label that a certificate has, or only other keys. Beside its own key, there may be other users'."""
        holders = _with_pair_hints(token, holders)
        if unrelated_holders([new], holders) != holders:
            holders = [key for key in self.without_other_users(replica, holders) if key.is_certificate]
        fix: str = ANOTHER_LABEL
        if any(key.is_certificate and certified_fingerprint(key) != certified_fingerprint(new) for key in holders):
            fix += "; the stored certificate is for another key"
        self.check(replica, [new], holders, fix=fix)

    def _check_with_cli(
        self, replica: Replica, session: BackgroundSession, keys: Sequence[Identity], own: Collection[str]
    ) -> tuple[Precondition, ...]:
        """Ask cloudhsm-cli whether a key on only some HSMs has one of the labels of `keys`.

        The keys with the key-references `own` are those that get the labels, and do not count.

        If the host is not connected to every HSM, a label that looks free is *unknown*: the plan may go on, but does
        not show the check as passed.

        The Client SDK's key availability check refuses keys that fewer than two HSMs (`NEEDED_HSMS`) have. So with
        fewer connected HSMs, a refused listing (Conflict) says nothing about the label, and counts as an empty answer.
        """
        labels = {key.label for key in keys}
        statement = f"label {list_names(sorted(map(text, labels)))} is free on every HSM"
        deadline = self.clock.monotonic() + seconds_left()
        reports: Sequence[ReportedKey] = ()
        try:
            # `ask` queues the request, and returns a function that waits for the answer.
            reports = session.ask(partial(keys_with_labels, labels=labels), deadline)()
        except HsmctlError as error:
            if session.connected_hsms is None and self._may_skip_cli(replica, error):
                return (Precondition(what=statement, holds=True, unknown=True, why=str(error)),)
            if isinstance(error, Denied):
                raise
            if not isinstance(error, Conflict):
                raise Unreachable(f"cannot check that {statement}", str(error), error.hint) from error
            if (session.connected_hsms or 0) >= NEEDED_HSMS:  # with fewer, the availability check refuses every listing
                check = Command("sync check", cluster=replica.cluster_id)
                raise Conflict(f"cannot check that {statement}", str(error), check) from error
        if failures := missing_key_label_conflicts(replica.cluster_id, keys, reports, own):
            return failures
        connected = session.connected_hsms or 0
        members = self.account.find_in_any_region(replica.cluster_id).member_count
        if connected < members:
            why = f"{session.host} is connected to {connected} of {members} HSMs"
            return (Precondition(what=statement, holds=True, unknown=True, why=why),)
        return ()

    def _may_skip_cli(self, replica: Replica, error: HsmctlError) -> bool:
        """Return whether to go on without cloudhsm-cli, because it is not set up rather than unreachable.

        Any error other than Unreachable means that it is not set up. Unreachable is tolerated in two cases. A lab's
        HSMs (`is_single_hsm`) need no client host. And a token that is configured in the context (not `is_implied`)
        needs no AWS access, but if the context names no account, region, profile or cluster, no host can be chosen.
        """
        lacks_aws = not (replica.is_implied or names_aws(self.context))
        return not isinstance(error, Unreachable) or replica.is_single_hsm or lacks_aws


def renewal_hint(token: Token, imported: Imported, label: bytes) -> str:
    """Return the renewal for a file whose label is taken by an earlier certificate of the same key; otherwise empty."""
    certificate, *issuers = imported.certificates or (imported,)
    if certificate.object_class is not ObjectClass.CERTIFICATE:
        return ""
    der = bytes(certificate.template["value"])
    for stored in KeySearch.for_token(token).find_labels([label]):
        if stored.der in (b"", der) or certified_values(stored.der) != certified_values(der):
            continue
        whole = KeySearch.for_token(token).find_whole(stored)
        if not whole.key.is_certificate:
            from hsmctl.key.io.chains import is_self_signed  # loads cryptography

            gets_first_issuer = is_self_signed(stored.der) and not is_self_signed(der)
            options: dict[str, OptionValue] = {"--chain": bool(issuers) or gets_first_issuer}
            if whole.certificates[1:]:
                options["--label"] = text(label)
            return "to renew that certificate: " + renewal_command(name_for_renewal(stored), options=options)
    return ""


def check_not_empty(label: bytes, *, allow_duplicate: bool = False) -> None:
    """Refuse an empty label: no search finds it, so nothing would keep the key from being created twice."""
    if not (label or allow_duplicate):
        raise UsageError("the label is empty", "the object could not be found by it", "give a label")


def read_back(
    replica: Replica,
    token: Token,
    created: Sequence[Key],
    earlier: Sequence[Key] | None,
    is_related: Callable[[Key], bool] | None = None,
) -> list[Key]:
    """Return the objects that have the labels of a new key now; none if the token cannot be searched.

    PKCS#11 cannot reserve a label, so two creations can both find it free. One that then sees the other deletes its own
    key, which it has not announced yet, and raises Conflict; or Partial, if the key cannot be deleted.

    Args:
        earlier: The objects that had the label and may keep it; None if any may.
        is_related: Decides instead of the listing whether another object is a part of the new key.
    """
    try:
        holders = KeySearch.for_token(token).find_labels(key.identity.label for key in created)
    except (DeviceError, Unreachable) as error:
        _logger.warning(
            "not checked that only the new key has the label %s: %s",
            created[0].identity,
            error,
            extra={"is_note": True},
        )
        return []
    if earlier is None:
        return holders
    known = Counter((key.identity, key.material) for key in (*created, *earlier))
    surplus = Counter((key.identity, key.material) for key in holders) - known
    # Equal objects of a listing are one instance, which the rule would take for the new key itself.
    others = [replace(key) for key in holders if surplus[key.identity, key.material]]
    new = created
    if is_related:
        others = [key for key in others if not is_related(key)]
        new = future_keys(key.identity for key in created)
    for failure in label_conflicts(new, others, replica.name):
        find = Command("key find", failure.key_label, cluster=SAME_CLUSTER)
        if [key for key in created if not try_delete(token, key)]:
            raise Partial(
                failure.problem, f"{failure.why}; the new object exists too", "rename or delete one; see " + find
            )
        raise AlreadyExists(
            failure.problem,
            f"{failure.why}; the new object was deleted",
            "choose another label or, if two commands ran at once, run it again",
        )
    return holders


def conflicts_among(
    objects: Sequence[Key], where: str, advise: Callable[[Sequence[Key]], str]
) -> tuple[Precondition, ...]:
    """Refuse to copy unrelated keys that share a label."""
    keys = [group.key for group in distinct_keys(objects)]
    return label_conflicts(keys, keys, where, advise(keys))


def certificate_conflicts(replica: Replica, token: Token, key: Key, identity: Identity) -> tuple[Precondition, ...]:
    """Refuse a key the label of an unrelated certificate, which `check_renaming_with_cli` cannot see."""
    renamed, holders = _read_renaming(token, key, identity)
    return label_conflicts([renamed], [holder for holder in holders if holder.is_certificate], replica.name)


def check_renaming_with_cli(session: CliSession, replica: Replica, reference: str, renamed: Identity) -> None:
    """Raise Conflict if an unrelated key has the new label on any HSM."""
    holders = [key for key in keys_with_labels(session, [renamed.label]) if key.token and key.reference != reference]
    if holders:
        from hsmctl.key.finding.cli_reports import report_by_reference  # slow to import, and rarely needed
        from hsmctl.sync.rules.listing.hsm_listings import as_key

        key = replace(as_key(report_by_reference(session, reference)), identity=renamed)
        _enforce(missing_key_label_conflicts(replica.cluster_id, [renamed], holders))
        _enforce(label_conflicts([key], map(as_key, holders), replica.cluster_id))


def check_chain_label(replica: Replica, token: Token, label: bytes, der: bytes) -> None:
    """Refuse a label that a certificate has. If it is this certificate, suggest the --id that joins the key to it."""
    for stored in token.objects.find({"class": 1, "label": label}):
        hint = "choose another --label, or use --allow-duplicate"
        if stored.identity.key_id and stored.der == der:
            hint = f"to join the key to it, add --id {stored.identity.key_id.hex()}"
        raise AlreadyExists(
            f"label {stored.identity} is already in use", f"{replica.name} has such a certificate", hint
        )


def free_label_checks(
    replica: Replica, new: Sequence[Key], holders: Sequence[Key], option: str, *, allow_duplicate: bool
) -> list[Precondition]:
    """Return a precondition for each label of `new`: that it is valid, and that no unrelated object has it."""
    fix = OptionAdvice(f"choose another {option}", in_window="choose another label in the form")
    conflicts = {failure.key_label: failure.why for failure in label_conflicts(new, holders, replica.name)}
    checks = []
    for label in dict.fromkeys(key.identity.label for key in new):
        why = ""
        if not 0 < len(label) <= LONGEST_LABEL:
            why = f"a label has 1 to {LONGEST_LABEL} bytes"
        elif allow_duplicate:
            continue
        elif text(label) in conflicts:
            why = f"it is already in use; {conflicts[text(label)]}"
        what = f"the label {text(label)} is free"
        checks.append(
            Precondition(what=what, problem=f"cannot use the label {text(label)}", holds=not why, why=why, fix=fix)
        )
    return checks


def warn_of_unchecked(checks: Sequence[Precondition]) -> None:
    """Log a warning for each precondition whose result is unknown; for callers that show no plan."""
    for check in checks:
        if check.unknown:
            _logger.warning("not checked that %s: %s", check.what, check.why, extra={"is_note": True})


def keys_with_labels(session: CliSession, labels: Collection[bytes]) -> Sequence[ReportedKey]:
    """List the keys with these labels, or all keys if the labels are many or one does not fit in a filter."""
    filters = None
    if len(labels) <= _MAX_LABEL_SEARCHES:
        with suppress(UsageError):
            filters = [{"label": cli_label(label)} for label in labels]
    if filters is None:
        return session.keys()[0]
    return [key for label_filter in filters for key in session.keys(label_filter)[0]]


def _enforce(checks: Iterable[Precondition]) -> None:
    for check in checks:
        check.check()


def _check_id_is_free(key_id: bytes, keys: Iterable[Key], replica: Replica) -> None:
    for key in keys:
        if key.identity.key_id == key_id:
            why = f"{replica.name} has {key.algorithm} {key.identity}"
            raise AlreadyExists(f"id {key_id.hex()} is already in use", why, "choose another, or use --allow-duplicate")


def _read_renaming(token: Token, key: Key, identity: Identity) -> tuple[Key, list[Key]]:
    """Return a step's object with its new identity, and the other objects that have that label."""
    holders = KeySearch.for_token(token).find_labels([identity.label])
    if holders:
        key = find_same_object(token, key) or key
        key, *holders = _with_pair_hints(token, [key, *(holder for holder in holders if holder != key)])
    return replace(key, identity=identity), holders


def _with_pair_hints(token: Token, keys: Sequence[Key]) -> list[Key]:
    from hsmctl.key.finding.public_keys import with_pair_hint  # loads cryptography

    return [with_pair_hint(token, key) for key in keys]
