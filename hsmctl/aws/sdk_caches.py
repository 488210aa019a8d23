"""Work of botocore that all sessions of a process share: an exporter has a session for each account and region."""

from __future__ import annotations

from functools import cache, lru_cache

from botocore.loaders import Loader, create_loader
from botocore.session import Session
from botocore.utils import parse_timestamp

_timestamp = lru_cache(maxsize=1024)(parse_timestamp)
"""Parsing a time is slow, and CloudWatch sends the same minutes for every metric of every HSM."""


def with_shared_caches(session: Session) -> Session:
    """Let a new session use the caches."""
    session.lazy_register_component("data_loader", lambda: _loader(session.get_config_variable("data_path")))
    session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_timestamp)
    return session


@cache
def _loader(data_path: str | None) -> Loader:
    """One loader for all sessions, because the service models take much of a session's memory."""
    return create_loader(data_path)
