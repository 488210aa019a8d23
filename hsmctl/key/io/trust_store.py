"""Reads the roots that programs on this machine trust. As for OpenSSL, SSL_CERT_FILE and SSL_CERT_DIR name others."""

import ssl
from contextlib import suppress
from pathlib import Path


def trusted_certificates() -> list[bytes]:
    """Return them as DER. A file that cannot be read is left out."""
    paths = ssl.get_default_verify_paths()
    files = [paths.cafile] if paths.cafile else []
    files += map(str, Path(paths.capath).glob("*.[0-9]")) if paths.capath else ()
    store = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for file in files:
        with suppress(OSError):
            store.load_verify_locations(file)
    return store.get_ca_certs(binary_form=True)
