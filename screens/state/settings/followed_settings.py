"""Notices the hosts and users that a command in a shell has saved, so that an open UI need not be restarted."""

from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from pathlib import Path

from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import Source, is_stored
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import every_variant
from hsmctl.base.settings.loader import config_text, contexts_in

_FOLLOWED = (
    "clients",
    "cluster",
    "user",
    "password",
    "passwords",
    "admin_keys",
    "customer_ca",
    "crypto_users",
    "count_only_users",
    "retired_users",
    "count_only",
    "min_hsms",
    "min_azs",
)
_TARGET = ("account_id", "region", "profile", "endpoint_url", "clusters")
"""If one of these has changed, the hosts and passwords may be those of other clusters."""
_parse = lru_cache(maxsize=1)(contexts_in)
"""Each open context asks at each refresh, and the text is nearly always the same."""


class FollowedSettings:
    """What the configuration file last said about one context."""

    def __init__(self) -> None:
        self._saved: Context | None = None

    def apply_changes(self, saved: Context | None, context: Context) -> Context:
        """Return the context in use, with the followed settings that have changed in the file since the last call."""
        earlier = self._saved or saved
        if saved is None or any(getattr(saved, name) != getattr(earlier, name) for name in _TARGET):
            return context
        self._saved = saved
        changed = (name for name in _FOLLOWED if getattr(saved, name) != getattr(earlier, name))
        return replace(context, **{name: getattr(saved, name) for name in changed})


def adds_prompt(saved: Context, context: Context) -> bool:
    """Return whether a check with the saved settings may ask for a password for which it does not ask now."""
    return not set(_prompts(saved)) <= set(_prompts(context))


def _prompts(context: Context) -> Iterator[tuple[str, Source | None]]:
    for variant in every_variant(context):
        sources = {user.lower(): None for user in variant.checked_users if user} | dict(variant.passwords)
        if variant.password:
            sources[variant.user.lower()] = variant.password
        for user, source in sources.items():
            if source is None or source.may_ask or not is_stored(source):
                yield user, source


def read_saved_context(path: Path, name: str) -> Context | None:
    """Return a context as the file has it; None also while the file is invalid, as when somebody is editing it."""
    try:
        return _parse(config_text(path), path).get(name)
    except HsmctlError:
        return None
