"""Refuses an update that would discard what somebody has added on the host, and no repair needs to discard."""

from collections.abc import Iterator
from contextlib import suppress

from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.plan import Precondition
from hsmctl.integration.io.certificates import read_certificates
from hsmctl.integration.rules.local_edits import LocalEdits
from hsmctl.integration.rules.options import CertificateSource


def edit_guards(edits: LocalEdits, source: CertificateSource) -> Iterator[Precondition]:
    """Yield a failed check for added variables, and for each renewed certificate that an old one would replace."""
    integration = edits.integration
    if names := edits.added_variables():
        path = integration.path("environment")
        yield Precondition.breaking(
            what="the service keeps its variables",
            problem=f"the service would lose {list_names(names)}",
            why=f"hsmctl writes {path} anew",
            fix=f"on {integration.host}, move those lines to a drop-in of your own",
            harmed=names,
        )
    for key in () if source.chosen else integration.keys:
        path = integration.path(f"{key.kind}.crt")
        if path in edits.host_files and _is_renewal(edits.host_files[path].content, key.certificate):
            yield Precondition.breaking(
                what=f"{key.label} keeps the certificates that it serves",
                problem=f"{key.label} would get its earlier certificates back",
                why=f"somebody has put newer ones into {path}",
                fix=f"copy that file from {integration.host}, and add --cert FILE",
                harmed=(key.label,),
            )


def _is_renewal(served_pem: str, recorded_pem: str) -> bool:
    """Return whether a file certifies the same key for at least as long, with a certificate that the record lacks."""
    with suppress(HsmctlError):  # a damaged file is repaired
        served = read_certificates(served_pem, "the file")
        recorded = read_certificates(recorded_pem, "the record")
        continues = served[0].public_key == recorded[0].public_key and served[0].not_after >= recorded[0].not_after
        return continues and any(certificate not in recorded for certificate in served)
    return False
