"""Names how much a sync check of a cluster reads."""

from enum import StrEnum


class EvidenceLevel(StrEnum):
    """The levels of evidence: AWS's API, a client host without a login, a client host as crypto user."""

    CONTROL = "control"
    HOST = "host"
    LOGIN = "login"
