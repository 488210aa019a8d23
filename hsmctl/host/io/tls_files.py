"""Examines the client certificates and their private keys on a client host. A key never leaves the host."""

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from hsmctl.host.io.host_files import HostFiles
from hsmctl.host.rules.client_check import ClientState, TlsFault, TlsPair

EXAMINE = (
    "sh",
    "-c",
    """IFS= read -r cert; IFS= read -r key; export LC_ALL=C OPENSSL_CONF=/dev/null
look() {
  if ! why=$(ls -dL -- "$1" 2>&1); then case $why in *"No such file"*) echo missing ;; *) echo unreadable ;; esac
  elif [ -p "$1" ]; then echo unreadable
  elif [ -d "$1" ]; then echo folder
  elif [ ! -s "$1" ]; then echo empty
  elif [ ! -r "$1" ]; then echo unreadable
  elif ! grep -q -e "-----BEGIN .*$2-----" -- "$1"; then echo damaged
  elif [ "$2" != CERTIFICATE ] && grep -q ENCRYPTED -- "$1"; then echo encrypted
  else echo ok; fi
}
of_cert=$(look "$cert" CERTIFICATE) of_key=$(look "$key" "PRIVATE KEY")
if [ "$of_cert $of_key" = "ok ok" ]; then
  certified=$(openssl x509 -noout -pubkey -in "$cert" 2>/dev/null)
  own=$(openssl pkey -pubout -in "$key" 2>/dev/null)
  if [ -z "$certified$own" ]; then of_key=uncompared
  elif [ -z "$certified" ]; then of_cert=damaged
  elif [ -z "$own" ]; then of_key=damaged
  elif [ "$own" != "$certified" ]; then of_key=other; fi
fi
printf '%s\\n' "$of_cert" "$of_key"
""",
)
"""Reads the paths of a certificate and of its key, and prints a line for each: `ok`, or the value of a `TlsFault`.

The host's configuration of OpenSSL is left out, because it may load CloudHSM's provider. A named pipe is not opened,
because that would take the key from the application that waits for it."""


class PairFaults(NamedTuple):
    """What is wrong with a certificate and with its key; None for a file that is in order."""

    certificate: TlsFault | None
    key: TlsFault | None


def examine_pair(files: HostFiles, pair: TlsPair, command: tuple[str, ...] = EXAMINE) -> PairFaults:
    """Examine a certificate and its key in one round trip. `command` may be `EXAMINE` under sudo."""
    run = files.run(command, f"{pair.certificate}\n{pair.key}\n".encode())
    words = run.stdout.decode(errors="replace").split()[-2:]
    if len(words) < 2 or not {"ok", *TlsFault}.issuperset(words):
        return PairFaults(TlsFault.UNREADABLE, TlsFault.UNREADABLE)
    return PairFaults(*(None if word == "ok" else TlsFault(word) for word in words))


def with_tls_faults(files: HostFiles, state: ClientState, pairs: Iterable[TlsPair]) -> ClientState:
    """Examine the configured pairs, and return the host's state with what is wrong with them."""
    faults = {pair: examine_pair(files, pair) for pair in pairs}

    def paths_with(wanted: TlsFault) -> frozenset[str]:
        return frozenset(
            path for pair in faults for path, fault in zip(pair, faults[pair], strict=True) if path and fault is wanted
        )

    return replace(
        state,
        missing=paths_with(TlsFault.MISSING),
        unreadable=state.unreadable | paths_with(TlsFault.UNREADABLE),
        unusable={pair: why for pair in faults if (why := _why_unusable(pair, faults[pair]))},
        uncompared=frozenset(pair for pair in faults if faults[pair].key is TlsFault.UNCOMPARED),
    )


def _why_unusable(pair: TlsPair, faults: PairFaults) -> str:
    """Return what is wrong with the content of a pair, or that half of it is not configured; empty if nothing."""
    for path, fault, kind in zip(pair, faults, ("certificate", "private key"), strict=True):
        if fault and (says := fault.says(kind)):
            return f"{path} {says}"
    if all(pair) or any(path and fault for path, fault in zip(pair, faults, strict=True)):
        return ""
    return f"{pair.certificate or pair.key} is configured without its {'key' if pair.certificate else 'certificate'}"
