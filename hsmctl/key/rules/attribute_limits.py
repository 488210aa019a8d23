"""What PKCS#11 and CloudHSM do not allow to be changed, so that a plan is refused before its first step."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from hsmctl.agent.object_reader import BITS
from hsmctl.base.errors import Conflict, Denied, DeviceError, Partial, UsageError
from hsmctl.change.rules.plan import Precondition
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.token.rules.key import Identity, Key

IRREVERSIBLE_VALUES = {
    **dict.fromkeys(("sensitive", "wrap_with_trusted"), True),
    **dict.fromkeys(("extractable", "copyable", "modifiable"), False),
}
"""The attribute values that PKCS#11 does not allow to be changed back."""
_FIXED_ON_CLOUDHSM = ("sensitive", "private")


def in_safe_order(wanted: Mapping[str, bool | bytes]) -> dict[str, bool | bytes]:
    """Put last what cannot be undone, and `modifiable`, which ends all changes, at the very end."""
    names = sorted(wanted, key=lambda name: (name == "modifiable", name in IRREVERSIBLE_VALUES))
    return {name: wanted[name] for name in names}


def differing_values(key: Key, wanted: Mapping[str, bool | bytes]) -> dict[str, bool | bytes]:
    """Return the wanted values that the key is known not to have."""
    names = {"label": key.identity.label, "id": key.identity.key_id}
    return {
        name: value
        for name, value in wanted.items()
        if name not in key.unknown and value != names.get(name, name in key.attributes)
    }


def as_on_every_hsm(key: Key, report: ReportedKey) -> Key:
    """Return the key with the flags on which all HSMs agree; the others are unknown. PKCS#11 shows only one HSM."""
    flags = {name.replace("-", "_"): value for name, value in report.attributes.items() if isinstance(value, bool)}
    return replace(key, attributes=frozenset(filter(flags.get, flags)), unknown=frozenset(BITS.keys() - flags.keys()))


def change_refusals(key: Key, wanted: Mapping[str, bool | bytes], *, on_cluster: bool) -> Iterator[Precondition]:
    """Yield a failed precondition for each reason why the token would refuse these values."""
    changes = differing_values(key, wanted)
    if changes and differing_values(key, {"modifiable": True}):
        yield _refusal(key, "it is not modifiable", "leave this key out, or replace it with a new key")
        return
    for name, value in changes.items():
        # AWS names no direction for wrap-with-trusted, so the cluster decides.
        is_one_way = name in IRREVERSIBLE_VALUES and not (on_cluster and name == "wrap_with_trusted")
        if is_one_way and value != IRREVERSIBLE_VALUES[name]:
            yield _refusal(key, f"{name} cannot become {str(value).lower()} again", f"leave out {name}")
        elif on_cluster and name in _FIXED_ON_CLOUDHSM:
            yield _refusal(key, f"CloudHSM cannot change {name}", f"leave out {name}")


@contextmanager
def track_attributes(identity: Identity) -> Iterator[list[str]]:
    """Yield a list for the names of the attributes that were set. Once it has one, a refusal is raised as Partial."""
    done: list[str] = []
    try:
        yield done
    except (Conflict, Denied, DeviceError, UsageError) as error:
        if not done:
            raise
        raise Partial(
            f"{identity} was changed in part: only {', '.join(done)} could be set", str(error), error.hint
        ) from error


def _refusal(key: Key, why: str, fix: str) -> Precondition:
    name = f"{key.identity.object_class} {key.title}"
    return Precondition(
        what=f"{name} can be changed",
        problem=f"cannot change {name}",
        holds=False,
        why=why,
        fix=fix,
        group=why,
        key_label=key.title,
    )
