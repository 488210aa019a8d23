"""Decides which commands of the Keys screen apply to the selected key, and says why the others do not.

The decision uses the key's class and its PKCS#11 attributes. An attribute that the token does not report rules nothing
out.
"""

from hsmctl.screens.state.content.key_rows import KeyGroupRow
from hsmctl.token.rules.key_purpose import POSSIBLE_USES, possible_uses

NEEDED_USES = {
    **{use: use for use in ("sign", "verify", "encrypt", "decrypt", "derive")},
    **dict.fromkeys(("mac", "csr", "selfsign", "issue"), "sign"),
    "data_key": "encrypt",
    "decrypt_data_key": "decrypt",
}
"""The commands that use a key, each with the use that the key must allow."""
_PRIVATE = ("pair", "private")
_NEEDED_KINDS = {
    **dict.fromkeys(("csr", "selfsign", "issue"), (_PRIVATE, "a private key")),
    **dict.fromkeys(("mac", "data_key", "decrypt_data_key"), (("secret",), "a secret key")),
    **dict.fromkeys(("wrap", "rotate", "share", "unshare"), ((*_PRIVATE, "secret"), "a private or secret key")),
    **dict.fromkeys(("disable", "enable"), ((*_PRIVATE, "secret", "public"), "a key")),
    "export_certificate": ((*_PRIVATE, "certificate"), "a private key or a certificate"),
}
"""By command: the kinds of row that it accepts, and the same in words."""


def why_unfit_for(row: KeyGroupRow, command: str) -> str:
    """Return why the command of this name does not apply to the key, or an empty string if it does.

    Exporting a secret key wraps it, so it must be extractable as for `wrap`. A key is disabled if all its uses are off.
    `enable` applies as long as any half has no use.
    """
    key = row.key
    kinds, kinds_in_words = _NEEDED_KINDS.get(command, ((row.kind,), ""))
    if row.kind not in kinds:
        return f"needs {kinds_in_words}"
    if (command, row.kind) == ("sign", "secret"):
        return "a secret key computes a MAC instead"
    if command in NEEDED_USES and not _may_allow_use(row, NEEDED_USES[command]):
        return f"{key.identity} cannot {NEEDED_USES[command]}"
    is_wrapped = command == "wrap" or (command, row.kind) == ("export", "secret")
    if is_wrapped and "extractable" not in key.attributes | key.unknown:
        return f"{key.identity} is not extractable"
    if command == "disable" and row.is_disabled:
        return f"{key.identity} is disabled"
    if command == "enable" and all(half.attributes.intersection(row.uses) for half in row.halves):
        return f"{key.identity} is not disabled"
    return ""


def _may_allow_use(row: KeyGroupRow, use: str) -> bool:
    """Return whether the key allows this use, or might because its token does not report that attribute."""
    if use in row.uses or (use, row.kind) == ("verify", "private"):  # its public values may be enough
        return True
    keys = (half for half in row.halves if half.identity.object_class in POSSIBLE_USES)
    return any(use in key.unknown and use in possible_uses(key.key_type, key.identity.object_class) for key in keys)
