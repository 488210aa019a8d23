"""The command group `kms`, with its subgroups `store` and `key` and the command `kms choose`."""

from hsmctl.cli.manual import show_page
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, verb
from hsmctl.kms.commands import key, key_change, store, store_change


@verb("choose", "hsmctl kms choose")
def choose(session: Session) -> int:
    """Compare plain KMS, imported keys, a KMS key store and CloudHSM alone."""
    return show_page(session, "kms-choose")


noun = Noun(
    "kms",
    "Manage KMS key stores and their keys, and import keys into KMS.",
    Noun("store", "Manage KMS key stores on clusters.", *store.verbs, *store_change.verbs),
    Noun("key", "Manage KMS keys of key stores, and import keys of an HSM.", *key.verbs, *key_change.verbs),
    choose,
)
