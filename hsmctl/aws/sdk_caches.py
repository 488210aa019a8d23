"""Work of botocore that all sessions of a process share: an exporter has a session for each account and region."""

from __future__ import annotations

from functools import cache, lru_cache
from typing import Any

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
    return create_loader(data_path) if data_path else _DirectLoader()


class _DirectLoader(Loader):
    """Loads a service's model without first searching the folders of all 400 services, as botocore does."""

    def __init__(self) -> None:
        super().__init__()
        self._asked: set[str] = set()

    def load_service_model(self, service_name: str, type_name: str, api_version: str | None = None) -> Any:  # noqa: ANN401
        """The model; raises DataNotFoundError if there is none."""
        self._asked.add(service_name)
        return super().load_service_model(service_name, type_name, api_version)

    def list_available_services(self, type_name: str) -> list[str]:  # noqa: ARG002
        """Only the services that were asked for."""
        return list(self._asked)
