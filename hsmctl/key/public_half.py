"""The public keys of private ones that do not show their public values, such as EC keys."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.token.ports import Token, Value
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.replica import Replica


@contextmanager
def public_half_beside(
    replica: Replica, token: Token, template: Mapping[str, Value], create: Callable[[], Key]
) -> Iterator[None]:
    """Create the public key with this template, unless the token has it, around the creation of its private key.

    If the private key cannot be created, the new public key is deleted.

    Raises:
        Conflict: The token has another key's public key with this id.
    """
    beside = token.objects.find({"class": 2, "id": template["id"]})
    for key in beside:
        if not _same_point(token.objects.values(key).get("ec_point", b""), template["ec_point"]):
            why = f"{replica.name} has the public key {key.identity} with it, which belongs to another private key"
            raise Conflict(f"id {key.identity.key_id.hex()} is taken", why, "choose another --id")
    made = None if beside else create()
    try:
        yield
    except HsmctlError:
        if made:
            token.objects.destroy(made)
        raise


def _same_point(shown: bytes, point: Value) -> bool:
    """Whether both are the same point; tokens store points with or without the OCTET STRING around them."""
    return isinstance(point, bytes) and bool(shown) and (shown.endswith(point) or point.endswith(shown))
