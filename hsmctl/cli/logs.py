"""Sets up logging: warnings go to standard error, more with -v, and secrets are always removed.

`Session` calls `configure` before a command runs.
"""

import logging
import warnings
from typing import TextIO

from hsmctl.base.redaction import redacted
from hsmctl.base.text_format import printable
from hsmctl.cli.progress_line import LINE

_LEVELS_BY_VERBOSITY = (logging.WARNING, logging.INFO, logging.DEBUG)


class RedactingFormatter(logging.Formatter):
    """Formats a record including its traceback, then removes secrets."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record's text without secrets and control characters. One with `is_note` is for the operator."""
        text = f"note: {record.getMessage()}" if getattr(record, "is_note", False) else super().format(record)
        return "\n".join(map(printable, redacted(text).split("\n")))


class _LogHandler(logging.StreamHandler[TextIO]):
    """Writes a record after erasing the progress line, so that the two do not mix."""

    def emit(self, record: logging.LogRecord) -> None:
        with LINE.hidden():
            super().emit(record)


def configure(verbosity: int, stream: TextIO) -> None:
    """Write log records to the stream: those of hsmctl from the chosen level up, those of libraries from WARNING up."""
    root = logging.getLogger()
    for old_handler in [handler for handler in root.handlers if isinstance(handler.formatter, RedactingFormatter)]:
        root.removeHandler(old_handler)
    handler = _LogHandler(stream)
    handler.setFormatter(RedactingFormatter("%(levelname)s %(name)s: %(message)s"))
    root.addHandler(handler)
    root.setLevel(logging.WARNING)
    # Its warnings about a full connection pool only say that a connection is not reused.
    logging.getLogger("urllib3.connectionpool").setLevel(logging.ERROR)
    # `cryptography` warns about certificates that are in wide use: keytool's C=Unknown, and the serial number 0.
    warnings.filterwarnings("ignore", "Attribute's length must be|Country names should be|Parsed a .*serial number")
    logging.getLogger("hsmctl").setLevel(_LEVELS_BY_VERBOSITY[min(verbosity, 2)])
