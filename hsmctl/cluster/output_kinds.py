"""Declares how the files of a cluster's initialization are written: the CSR and the CA's files."""

from dataclasses import replace

from hsmctl.base.errors import UsageError
from hsmctl.base.output_files import FileKind

CSR_FILE = FileKind(earlier=rb"-----BEGIN CERTIFICATE REQUEST-----[^-]+-----END[^-]+-----\s*\Z", failure=UsageError)
"""A cluster's CSR, which may replace a file that holds only an earlier CSR."""
CA_FILE = FileKind(makes_folder=True)
NEW_CA_FILE = FileKind(mode=0o600, makes_folder=True, refusal=UsageError)
NEW_CA_KEY = replace(NEW_CA_FILE, beside={".crt": NEW_CA_FILE})
"""The private key of a new CA, with its certificate beside it under the added suffix `.crt`."""
