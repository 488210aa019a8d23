"""Reads and writes approval bundles, the files that carry a quorum token to its approvers.

The command that needs approval writes a bundle and polls it with `collect`. Approvers add their signatures with `quorum
sign`, either to the file itself or to copies in the same folder.
"""

from contextlib import suppress
from pathlib import Path

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.output_files import write_output
from hsmctl.base.text_file import read_text
from hsmctl.host.bundle_file import BUNDLE
from hsmctl.host.rules.quorum import ApprovalBundle, bundle_text, parse_bundle


class FileBundles:
    """Reads and writes bundle files."""

    def write(self, path: str, bundle: ApprovalBundle) -> None:
        """Write the bundle. An earlier bundle is replaced.

        Raises UsageError if the file cannot be written.
        """
        write_output(Path(path), BUNDLE, f"{bundle_text(bundle)}\n".encode())

    def read(self, path: str) -> ApprovalBundle:
        """Read a bundle.

        Raises:
            UsageError: the file is missing, not readable, or not a bundle.
            Conflict: a newer hsmctl wrote it.
        """
        try:
            return parse_bundle(read_text(Path(path)), path)
        except OSError as error:
            raise UsageError(path, error.strerror or str(error), "give the file that --bundle wrote") from error

    def collect(self, path: str) -> ApprovalBundle:
        """Read a bundle with the signatures of its copies: files in the same folder whose names begin with its name."""
        original = Path(path)
        bundle = self.read(path)
        for copy in sorted(original.parent.glob(f"{original.name}?*")):
            with suppress(UsageError, Conflict):
                bundle = bundle.with_signatures_from(self.read(str(copy)))
        return bundle
