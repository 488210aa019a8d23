"""Approvers who sign every request that appears in the current folder, while a test runs commands on a live lab."""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from support.forked_runs import start

from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.approvals import fingerprint
from hsmctl.cluster.io.approval_bundle import FileBundles
from hsmctl.host.approval import SigningKey
from hsmctl.key.io.signing_key_file import open_key_file

_STOP = Path("approvers.stop")
_LAB_KEYS = Path("lab/secrets")
_LONGEST_SECONDS = 4 * 3600


@contextmanager
def approvers() -> Iterator[None]:
    """Sign in the background. An approver's key is a file NAME*.pem here, or else the one of a hardened lab."""
    _STOP.unlink(missing_ok=True)
    wait_for_end = start(_sign_until_stopped, None, _LONGEST_SECONDS)
    try:
        yield
    finally:
        _STOP.touch()
        ended = wait_for_end()
    assert ended.code == 0, ended.text


def _sign_until_stopped() -> int:
    while not _STOP.exists():
        for path in Path().glob("*.json"):
            with suppress(HsmctlError):  # another kind of file
                _sign(str(path))
        time.sleep(0.1)
    return 0


def _sign(path: str) -> None:
    """Sign a new request. The user whom it is about signs last, because that one may have lost the key."""
    bundle = FileBundles().read(path)
    if bundle.signers:
        return
    names = sorted(bundle.approvers, key=lambda name: name in bundle.says.split())
    for name in names[: bundle.needs]:
        bundle = bundle.with_signature(name, "admin", _key_of(name, bundle.approvers[name]).sign(bundle.digest))
    FileBundles().write(path, bundle)


def _key_of(name: str, registered: str) -> SigningKey:
    for path in (*Path().glob(f"{name}*.pem"), _LAB_KEYS / f"{name}.pem"):
        key = open_key_file(str(path), lambda: None, for_hsm=True)
        if registered in ("", fingerprint(key.public_key)):
            return key
    raise AssertionError(f"{name} has no key")
