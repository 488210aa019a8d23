"""Writes log records as JSON, one on each line, for `metrics serve --log-format json`.

The exporter runs as a service, whose output a log collector parses. Secrets are redacted as in the text format.
"""

import json
import logging
from datetime import UTC, datetime

from hsmctl.cli.logs import RedactingFormatter


class JsonFormatter(RedactingFormatter):
    """Writes time, level, logger and message, and context and region where a record has them."""

    def format(self, record: logging.LogRecord) -> str:
        """Return a record as one line of JSON, without secrets."""
        time = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        line = {"time": time, "level": record.levelname.lower(), "logger": record.name}
        location_fields = {name: getattr(record, name) for name in ("context", "region") if hasattr(record, name)}
        return json.dumps({**line, "message": super().format(record), **location_fields})


def log_as_json() -> logging.Logger:
    """Switch hsmctl's log handlers to JSON, and return a logger whose INFO messages appear even without -v."""
    for handler in logging.getLogger().handlers:
        if isinstance(handler.formatter, RedactingFormatter):
            handler.setFormatter(JsonFormatter())
    logger = logging.getLogger("hsmctl.serve")
    logger.setLevel(logging.INFO)
    return logger
