"""Commands of the key screen: forms of `hsmctl key`, and marking keys.

Each form takes the options of the shell command.
"""

from __future__ import annotations

from hsmctl.screens.state.command import UiCommand


def _form(verb: str, says: str, *, changes: bool = True, key: str = "") -> UiCommand:
    """Make the command that opens the form of `hsmctl key VERB`."""
    return UiCommand(name=verb, help=says, form=("key", verb), changes=changes, key=key)


GENERATE = _form("generate", "create a key for one purpose")
MARK = UiCommand(name="mark", help="mark or unmark the selected key, and go to the next", key="space")
MARK_ALL = UiCommand(name="mark_all", help="mark all keys shown, or unmark them", key="asterisk,m")
EXPORT = _form("export", "write a public key or a certificate to a file", changes=False)
SIGN = _form("sign", "sign a file with this key", changes=False)
VERIFY = _form("verify", "verify a signature with this key", changes=False)
KEYS = (
    MARK,
    MARK_ALL,
    GENERATE,
    _form("import", "import a key or a certificate from a file"),
    EXPORT,
    _form("wrap", "export this key, encrypted (wrapped) with another key"),
    _form("unwrap", "import a wrapped key"),
    _form("copy", "copy the marked keys, or this one, to another token")._replace(name="copy_keys"),
    SIGN,
    VERIFY,
    _form("mac", "compute the MAC of a file with this key", changes=False),
    _form("encrypt", "encrypt a file with this key", changes=False),
    _form("decrypt", "decrypt a file with this key", changes=False),
    _form("derive", "derive a secret from this key"),
    _form("csr", "create a certificate signing request for this key", changes=False),
    _form("selfsign", "create a self-signed certificate for this key", changes=False),
    _form("issue", "issue a certificate for a request with this CA key", changes=False),
    _form("set", "change attributes of this key"),
    _form("rename", "change the label of this key"),
    _form("rotate", "create a new key that replaces this one"),
    _form("disable", "disable the marked keys, or this one"),
    _form("enable", "enable the marked keys, or this one"),
    _form("delete", "delete the marked keys, or this one"),
)
