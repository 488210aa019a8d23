"""Log records as JSON, one in each line, for a service whose logs are collected."""

from __future__ import annotations

import json
import logging
from datetime import UTC, datetime

from hsmctl.cli.logs import RedactingFormatter


class JsonFormatter(RedactingFormatter):
    """Writes time, level, logger and message, and context and region where a record has them."""

    def format(self, record: logging.LogRecord) -> str:
        """The record's line, without secrets."""
        time = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        line = {"time": time, "level": record.levelname.lower(), "logger": record.name}
        place = {name: getattr(record, name) for name in ("context", "region") if hasattr(record, name)}
        return json.dumps({**line, "message": super().format(record), **place})


def log_as_json() -> logging.Logger:
    """Write all further records as JSON; returns a logger for what a service reports without -v."""
    for handler in logging.getLogger().handlers:
        if isinstance(handler.formatter, RedactingFormatter):
            handler.setFormatter(JsonFormatter())
    logger = logging.getLogger("hsmctl.serve")
    logger.setLevel(logging.INFO)
    return logger
