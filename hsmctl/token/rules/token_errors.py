"""Converts a PKCS#11 return value from a token into an error of hsmctl with a fitting hint.

The hints in `return_values.py` are written for CloudHSM, and would mislead on SoftHSM or another token, so they are
replaced there. The class of a login error matters: only `PinRefused` makes hsmctl block that PIN.
"""

import re
from collections.abc import Sequence
from enum import Enum, auto

from hsmctl.agent.ckr import NOT_LOADED
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, fill_blank
from hsmctl.base.errors import Denied, DeviceError, HsmctlError, PinRefused, Unreachable
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.return_values import explain


class LibraryKind(Enum):
    """The kinds of PKCS#11 libraries that need different advice."""

    CLOUDHSM = auto()
    SOFTHSM = auto()
    OTHER = auto()


_WRONG_PIN_HINTS = {
    LibraryKind.CLOUDHSM: "check the password before you try again: five wrong attempts lock the user",
    LibraryKind.SOFTHSM: "check the password: it is the user PIN that softhsm2-util --init-token set",
    LibraryKind.OTHER: "check the password before you try again: a few wrong attempts may lock the token",
}
_OTHER_LOGIN_HINTS = {
    "CKR_PIN_LOCKED": "the user is locked; ask an admin to run: "
    + Command("user unlock", Blank("NAME"), cluster=SAME_CLUSTER),
    "CKR_PIN_EXPIRED": "the PIN has expired; ask an admin to run: "
    + Command("user change-password", Blank("NAME"), cluster=SAME_CLUSTER),
    "CKR_USER_PIN_NOT_INITIALIZED": Command("cluster activate", cluster=SAME_CLUSTER),
}
"""The next step on CloudHSM if a login was refused for another reason than a wrong PIN."""
_NEW_PIN = "ask the token's security officer to set a new PIN, with the token's own tool or pkcs11-tool --init-pin"
_NON_CLOUDHSM_HINTS = {
    "CKR_ATTRIBUTE_READ_ONLY": "the token does not allow this change; create a key with the attributes that you need",
    "CKR_KEY_UNEXTRACTABLE": "only keys that were created with --extractable can be wrapped",
    "CKR_FUNCTION_NOT_SUPPORTED": "use the token's own tool",
    "CKR_TOKEN_NOT_PRESENT": "check the token's label and serial in the configuration: "
    + Command("config show", cluster=None),
}
"""The next step on other tokens than CloudHSM."""
_NO_REFUSALS = frozenset({"CKR_GENERAL_ERROR", "CKR_DEVICE_ERROR", "CKR_DEVICE_REMOVED"})
"""What a library also returns if it reaches no HSM."""
_ABOUT_CLOUDHSM = re.compile(r"cloudhsm|\bHSM|AWS|user guide|read/write|hsmctl (hsm|net|cluster|quorum|user|sync)")
"""Matches a hint that makes sense only on CloudHSM."""
_HEX_DUMP = re.compile(r"(?:[0-9A-Fa-f]{2}[ :]?){9,}|(?:[^ ] ){8,}")
"""Bytes in hex, or as single characters with spaces between them."""
_MOST_LINES = 3
_LONGEST_LINE = 200
"""The most characters that an error shows of one line of a library's error output."""
_DIAGNOSIS = {
    LibraryKind.SOFTHSM: "the reason is in syslog; check SOFTHSM2_CONF and its folder: softhsm2-util --show-slots",
    LibraryKind.OTHER: "add -vv to see the library's output; "
    + Command("token show", cluster=SAME_CLUSTER)
    + " lists its mechanisms",
}


def library_of(replica: Replica) -> LibraryKind:
    """Return the kind of library, by its file name. A token that stands in for a cluster counts as CloudHSM.

    The replica's address is the library's path with a prefix and a query, as in
    `module:/usr/lib/libsofthsm2.so?token=A`, or `tls:HOST:PORT` for an emulated HSM.
    """
    file = replica.address.partition("?")[0].rpartition("/")[2]
    if replica.cluster_id or "cloudhsm" in file or file.startswith("tls:"):
        return LibraryKind.CLOUDHSM
    return LibraryKind.SOFTHSM if "softhsm" in file else LibraryKind.OTHER


def library_lines(output: str) -> list[str]:
    """Return the distinct lines of a library's error output, shortened and without hex dumps.

    A tracing library prints PINs and keys in those dumps.
    """
    redacted = _HEX_DUMP.sub("… ", output)
    lines = (" ".join("".join(c if c.isprintable() else " " for c in line).split()) for line in redacted.splitlines())
    return list(dict.fromkeys(line[:_LONGEST_LINE] for line in lines if line))


def token_error(replica: Replica, user: str, ckr: str, what: str, library_output: Sequence[str] = ()) -> HsmctlError:
    """Return the error for a failed request to a token.

    Args:
        user: The crypto user of the login; empty for a token that takes only a PIN.
        ckr: The name of the return value; empty if the library was not called.
        library_output: The lines that the library wrote to standard error.
    """
    quoted_output = f"; its library says: {'; '.join(library_output[-_MOST_LINES:])}" if library_output else ""
    if ckr in ("", NOT_LOADED):
        hint = "check the token's module: hsmctl config check" if ckr else Command("doctor", cluster=None)
        return Unreachable(f"no answer from {replica.name}", what + quoted_output, hint)
    if "_PIN_" in ckr:
        return _login_error(replica, user, ckr)
    entry = explain(ckr)
    name = entry.name if entry else ckr
    hint = _next_step(replica, name, entry.next_step if entry else Command("token doctor", cluster=SAME_CLUSTER))
    if library_output and library_of(replica) is LibraryKind.OTHER:
        hint = _DIAGNOSIS[LibraryKind.OTHER]
    summary = f"could not use {replica.name}" if name in _NO_REFUSALS else f"{replica.name} refused"
    return DeviceError(summary, f"{what}: {name}{quoted_output}", hint, ckr=name)


def _login_error(replica: Replica, user: str, ckr: str) -> Denied:
    """Return the error for a return value with `_PIN_` in its name.

    CKR_PIN_LOCKED, CKR_PIN_EXPIRED and the values that do not start with CKR_PIN_, such as CKR_NEW_PIN_MODE, do not
    show that the PIN is wrong. They give a plain Denied. All others give PinRefused, so that hsmctl does not try that
    PIN again.
    """
    what = f"{replica.name} refused the login of {user or 'the user'}"
    library = library_of(replica)
    if ckr in _OTHER_LOGIN_HINTS or not ckr.startswith("CKR_PIN_"):
        # The PIN was not compared, so it may be right and is not stored as refused.
        hint = _OTHER_LOGIN_HINTS.get(ckr, _NEW_PIN) if library is LibraryKind.CLOUDHSM else _NEW_PIN
        return Denied(what, ckr, fill_blank(hint, "NAME", user or Blank("NAME")))
    if user and library is LibraryKind.OTHER:
        return PinRefused(
            what,
            ckr,
            "setting a user sends the PIN as USER:PASSWORD, which only CloudHSM expects; remove the user for "
            "other tokens",
        )
    return PinRefused(what, ckr, _WRONG_PIN_HINTS[library])


def _next_step(replica: Replica, ckr: str, on_cloudhsm: str) -> str:
    """Return the hint for a return value on this token, given the hint that applies on CloudHSM.

    Another token gets its own hint for the return value if there is one. Otherwise it gets CloudHSM's hint, unless that
    makes sense only on CloudHSM; then it gets the general advice in `_DIAGNOSIS`.
    """
    library = library_of(replica)
    if library is LibraryKind.CLOUDHSM:
        return on_cloudhsm
    if ckr == "CKR_TOKEN_NOT_PRESENT" and library is LibraryKind.SOFTHSM:
        return "check the token's label, and SOFTHSM2_CONF: softhsm2-util --show-slots"
    return _NON_CLOUDHSM_HINTS.get(ckr) or (_DIAGNOSIS[library] if _ABOUT_CLOUDHSM.search(on_cloudhsm) else on_cloudhsm)
