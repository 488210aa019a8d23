"""Plans `key disable` and `key enable`.

Disabling a key sets its *uses* (sign, decrypt and so on) to false and records them in the journal.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Service
from hsmctl.key.changing.attribute_step import AttributeSteps, change_step
from hsmctl.key.changing.planning import (
    ChangePlanning,
    ChangeScope,
    ChooseKeys,
    count_or_name,
)
from hsmctl.key.rules.change_steps import (
    DISABLING_RECORDS,
    ChangedToken,
    Disabled,
    disabled_keys,
    plan_names,
)
from hsmctl.key.rules.left_behind import left_behind_warnings
from hsmctl.key.rules.lost_uses import reads_stored_data, stored_data_warning
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_pairs import other_halves
from hsmctl.token.rules.key_purpose import HALVES, USES
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.whole_key import keys_left


class KeyDisabling(Service):
    """Takes the uses of keys away, and gives them back."""

    def plan_disable(self, scope: ChangeScope, choose: ChooseKeys, *, seconds: float) -> Plan:
        """Plan to remove all uses from keys, so that applications which need them fail. The journal keeps the uses.

        Raises:
            Conflict: No key was chosen, or none has any uses.
        """
        self.use(AttributeSteps).check_changeable(scope)
        replica, token, keys, selected = self.use(ChangePlanning).select_keys(scope, choose, seconds)
        uses_left = self._differing_uses(replica, [key for key in selected if not _has_uses(key)], seconds)
        usable = [replace(key, attributes=key.attributes.union(uses_left.get(key, ()))) for key in selected]
        usable = [key for key in usable if _has_uses(key)]
        disable = partial(Command, "key disable", cluster=SAME_CLUSTER)
        if scope.names or not usable:
            for key in filter(_has_uses, keys_left(selected, keys)):
                why = f"its private key {key.title} would still work"
                raise Conflict(
                    "a certificate cannot be disabled", why, "name the key: " + disable(exact_uris(keys)(key))
                )
        if not usable:
            raise Conflict(
                f"cannot disable {count_or_name(selected)}",
                "no permitted uses are left",
                Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
            )
        name_for = plan_names(keys)
        steps = tuple(
            change_step(
                key,
                token,
                dict.fromkeys((use for use in USES if use in key.attributes), False),
                f"disable {key.identity.object_class} {name_for(key)}",
                "disable",
            )
            for key in usable
        )
        warnings = left_behind_warnings(selected, keys, "not disabled", disable, _has_uses, keys_left(selected, keys))
        data_warning = stored_data_warning([key for key in usable if reads_stored_data(key)])
        return self.use(AttributeSteps).plan(
            f"disable {count_or_name(usable)}", scope, replica, usable, steps, data_warning, *warnings
        )

    def plan_enable(self, scope: ChangeScope, choose: ChooseKeys, *, seconds: float) -> Plan:
        """Plan to give disabled keys the uses that the journal has kept.

        A selected key without such a record is skipped if it is the other half of a selected key that has one, as with
        --pair after only the private key was disabled.
        """
        self.use(AttributeSteps).check_changeable(scope)
        replica, token, keys, selected = self.use(ChangePlanning).select_keys(scope, choose, seconds)
        steps = []
        uri_for = exact_uris(keys)
        name_for = plan_names(keys)
        uses_left = self._differing_uses(replica, [key for key in selected if _has_uses(key)], seconds)
        disabling_record = self._records_for_enabling(token, uses_left)
        was_disabled = [key for key in selected if disabling_record(key)]
        halves_to_skip = set(other_halves(was_disabled, keys))
        for key in selected:
            if key in halves_to_skip or (key.is_certificate and was_disabled):
                continue
            record = disabling_record(key)
            if record is None:
                why = "this machine's journal has no record that it was disabled"
                raise Conflict(
                    f"cannot enable {key.title}",
                    why,
                    "set each use that it needs: "
                    + Command("key set", key.reference or uri_for(key), Blank("USE=true"), cluster=SAME_CLUSTER),
                )
            says = f"enable {key.identity.object_class} {name_for(key)}: {', '.join(record.uses)}"
            steps.append(change_step(key, token, dict.fromkeys(record.uses, True), says, "enable"))
        enable = partial(Command, "key enable", cluster=SAME_CLUSTER)
        warnings = left_behind_warnings(
            selected, keys, "not enabled", enable, disabling_record, keys_left(selected, keys)
        )
        return self.use(AttributeSteps).plan(
            f"enable {count_or_name(was_disabled)}", scope, replica, was_disabled, tuple(steps), *warnings
        )

    def _records_for_enabling(
        self, token: ChangedToken, differing_uses: Mapping[Key, frozenset[str]]
    ) -> Callable[[Key], Disabled | None]:
        """Return a function that finds the record with the uses to give back to a key.

        `key-enabled` is written before the change, which the token may then refuse. It is therefore ignored for a key
        that still has no uses, or has them on only some HSMs.
        """
        summary = self.journal.summary()
        current_record = disabled_keys(summary.records_of(*DISABLING_RECORDS), token.identity)
        latest_record = disabled_keys(summary.records_of("key-disabled", "key-renamed"), token.identity)

        def find_record(key: Key) -> Disabled | None:
            if _has_uses(key) and not differing_uses.get(key):
                return current_record(key)
            return latest_record(key)

        return find_record

    def _differing_uses(self, replica: Replica, keys: Sequence[Key], seconds: float) -> dict[Key, frozenset[str]]:
        """Return the uses that keys have on only some HSMs, as after a change in an outage. PKCS#11 shows one HSM."""
        keys = [key for key in keys if key.identity.object_class in HALVES]
        reports = zip(keys, self.use(ChangePlanning).reports(replica, keys, seconds), strict=False)
        return {key: frozenset(USES).intersection(report.differing) for key, report in reports if report}


def _has_uses(key: Key) -> bool:
    return not key.attributes.isdisjoint(USES)
