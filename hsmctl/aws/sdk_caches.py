"""Lets all botocore sessions of a process share their service models and their parsed timestamps.

That saves memory and time in the metrics exporter, which has a session for each account and region.
"""

from contextlib import suppress
from datetime import UTC, datetime
from functools import cache, lru_cache

from botocore.loaders import Loader, create_loader
from botocore.session import Session
from botocore.utils import parse_timestamp


@lru_cache(maxsize=1024)
def _parse_time(value: str | float) -> datetime:
    """Parse a time of AWS. botocore's way is slow, also for a number, because it converts to the local zone.

    CloudWatch sends the same minutes for every metric of every HSM, and a region can have thousands of backups.
    """
    if isinstance(value, int | float):
        with suppress(OverflowError, OSError, ValueError):
            return datetime.fromtimestamp(value, UTC)
    return parse_timestamp(str(value))


def with_shared_caches(session: Session) -> Session:
    """Make a new session use the shared caches, and return it."""
    session.lazy_register_component("data_loader", lambda: _loader(session.get_config_variable("data_path")))
    session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_parse_time)
    return session


@cache
def _loader(data_path: str | None) -> Loader:
    """Return the one loader of all sessions, because the service models take much of a session's memory."""
    return create_loader(data_path)
