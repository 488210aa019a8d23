"""Lets all botocore sessions of a process share their service models and their parsed timestamps.

That saves memory and time in the metrics exporter, which has a session for each account and region.
"""

from __future__ import annotations

from functools import cache, lru_cache

from botocore.loaders import Loader, create_loader
from botocore.session import Session
from botocore.utils import parse_timestamp

_parse_timestamp_cached = lru_cache(maxsize=1024)(parse_timestamp)
"""Parsing a time is slow, and CloudWatch sends the same minutes for every metric of every HSM."""


def with_shared_caches(session: Session) -> Session:
    """Make a new session use the shared caches, and return it."""
    session.lazy_register_component("data_loader", lambda: _loader(session.get_config_variable("data_path")))
    session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_parse_timestamp_cached)
    return session


@cache
def _loader(data_path: str | None) -> Loader:
    """Return the one loader of all sessions, because the service models take much of a session's memory."""
    return create_loader(data_path)
