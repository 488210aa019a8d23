"""Converts the HTML page of `posture report` to a PDF, with WeasyPrint from the optional extra `report`."""

import logging

from hsmctl.base.errors import UsageError
from hsmctl.base.extras import install_command, system_install_command


def pdf(html: str) -> bytes:
    """Return the HTML page as a PDF. Raises UsageError if WeasyPrint or a library that it needs is not installed."""
    try:
        from weasyprint import HTML
    except ImportError as error:
        raise UsageError("a PDF", "WeasyPrint is not installed", install_command("report")) from error
    except OSError as error:
        fix = system_install_command(
            apt="libpango-1.0-0 libpangoft2-1.0-0 libharfbuzz-subset0", dnf="pango", brew="pango"
        )
        raise UsageError("a PDF", "WeasyPrint needs the library Pango", fix) from error
    # WeasyPrint warns about each CSS property that it does not know, and the page has some for browsers.
    logging.getLogger("weasyprint").setLevel(logging.ERROR)
    content: bytes = HTML(string=html).write_pdf()
    return content
