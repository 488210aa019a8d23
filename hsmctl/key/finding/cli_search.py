"""Lets `KeySearch` find keys through cloudhsm-cli, for clusters whose client hosts have no PKCS#11 library.

`KeySearch` asks its source for the keys that match a PKCS#11 template. `ReportedSource` translates each template to a
filter of `key list` in cloudhsm-cli, and converts the resulting *reports* to `Key` objects.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from hsmctl.base.errors import UsageError
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.rules.key import CLASS_NUMBERS, CLASSES, KEY_TYPES, Key, ObjectClass
from hsmctl.token.rules.key_data import Template, Value

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession


class ReportedSource:
    """A `KeySource` that searches in a cloudhsm-cli session of a crypto user."""

    def __init__(self, session: CliSession) -> None:
        self._session = session
        self.reports: dict[str, ReportedKey] = {}
        """What cloudhsm-cli has said about the token keys that were found, by key-reference."""

    def find(self, template: Template, most: int | None = None) -> Sequence[Key] | None:  # noqa: ARG002 - a KeySource
        """Return the keys with these attributes; None if a label cannot be written in a filter.

        Args:
            template: The wanted values, by PKCS#11 attribute name in lower case and without CKA_.
            most: How many keys the caller needs at most. It is ignored here, and all matches are returned.
        """
        if template.get("class") == CLASS_NUMBERS[ObjectClass.CERTIFICATE]:  # cloudhsm-cli lists none
            return ()
        try:
            key_filter = {name.replace("_", "-"): _filter_value(name, value) for name, value in template.items()}
        except UsageError:
            return None
        return self._list(key_filter)

    def public_values(self, key: Key) -> Mapping[str, bytes]:  # noqa: ARG002 - a KeySource
        """Return no values; with cloudhsm-cli, the halves of a pair are matched by their check value."""
        return {}

    def list_all(self) -> Sequence[Key]:
        """Return every key that the user can see."""
        return self._list({})

    def report_of(self, key: Key) -> ReportedKey:
        """Return the report of a key that was found."""
        return self.reports[key.reference]

    def _list(self, key_filter: Mapping[str, str]) -> list[Key]:
        reports, _ = self._session.keys(key_filter)
        token_keys = {report.reference: report for report in reports if report.token}
        self.reports |= token_keys
        return list(map(as_key, token_keys.values()))


def _filter_value(name: str, value: Value) -> str:
    """Return the value of an attribute as cloudhsm-cli prints it."""
    if isinstance(value, bytes):
        return cli_label(value) if name == "label" else f"0x{value.hex()}"
    if name == "class":
        return CLASSES[value].value
    if name == "key_type":
        return KEY_TYPES[value].lower().replace("generic", "generic-secret")
    return str(value).lower()
