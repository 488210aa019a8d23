"""`python -m hsmctl.lab.client.configure ROOT COMPONENT WORDS…`: the lab's emulated configure tools.

Like configure-cli and configure-pkcs11 of SDK 5, this program edits the configuration file of COMPONENT in the
installation at ROOT (user guide, configure-sdk-5, configure-tool-params5). The HSM addresses come from the command
line, or from DescribeClusters, which it calls with the credentials of its environment.

The file is JSON, with the members `logging` and `clusters`. Each entry of the list `clusters` has a `type` and a
`cluster`. The latter holds the settings: `cluster_id` (optional), `servers` (the HSMs), `hsm_ca_file` and `options`.
"""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NoReturn

from hsmctl.lab.client.answer import SetupError, setup_error_text
from hsmctl.lab.client.configuration_file import (
    CERTIFICATE_STORAGE,
    ECDH_WITHOUT_KDF,
    Installation,
    read,
    server_entries,
    write,
)
from hsmctl.lab.folder import keep_new_files_private

type Entry = dict[str, Any]
_MTLS_MEMBERS = {
    "client_cert_hsm_tls_file": "client_cert_hsm_tls_path",
    "client_key_hsm_tls_file": "client_key_hsm_tls_path",
}
"""For each mutual TLS option, the member of the configuration that it sets."""


class _Parser(argparse.ArgumentParser):
    """Reports usage errors in one line, like clap, the argument parser of the real tools."""

    def error(self, message: str) -> NoReturn:
        """Exit with code 2."""
        self.exit(2, f"error: {message}\n\nFor more information, try '--help'.\n")


def main(words: Sequence[str]) -> int:
    """Configure a component; `words` are the installation folder, the component and its options."""
    keep_new_files_private()
    installation = Installation(Path(words[0]))
    component = words[1]
    arguments = _parser(component).parse_args(words[2:])
    path = installation.configuration(component)
    try:
        document = read(path)
        _apply(document, installation, arguments)
    except SetupError as error:
        sys.stderr.write(setup_error_text(error))
        return 1
    write(path, document)
    return 0


def _parser(component: str) -> argparse.ArgumentParser:
    parser = _Parser(prog=f"configure-{component}", allow_abbrev=False)
    parser.add_argument("-a", nargs="+", metavar="IP", dest="addresses")
    _add_cluster_options(parser)
    library_switches = ("certificate-storage", "ecdh-without-kdf") if component == "pkcs11" else ()
    for name in ("key-availability-check", "validate-key-at-init", *library_switches):
        parser.add_argument(f"--disable-{name}", dest=name.replace("-", "_"), action="store_false", default=None)
        parser.add_argument(f"--enable-{name}", dest=name.replace("-", "_"), action="store_true")
    parser.add_argument("--default-retry-mode", choices=("off", "standard"))
    parser.add_argument("--log-level", choices=("error", "warn", "info", "debug", "trace"))
    parser.add_argument("--log-type", choices=("term", "file"))
    parser.add_argument("--log-file")
    parser.add_argument("--log-rotation", dest="log_interval", choices=("never", "hourly", "daily", "weekly"))
    verbs = parser.add_subparsers(dest="verb")
    _add_cluster_options(verbs.add_parser("add-cluster", allow_abbrev=False))
    verbs.add_parser("remove-cluster", allow_abbrev=False).add_argument("--cluster-id", required=True)
    return parser


def _add_cluster_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--cluster-id")
    for name in ("region", "endpoint", "hsm-ca-cert", "client-cert-hsm-tls-file", "client-key-hsm-tls-file"):
        parser.add_argument(f"--{name}")


def _apply(document: dict[str, Any], installation: Installation, arguments: argparse.Namespace) -> None:
    """Apply the options to the configuration `document`, in place.

    `remove-cluster` only removes the entry with that id. `add-cluster` adds a new entry, in place of one with the same
    id or without an id. Without either subcommand (`arguments.verb` is None), the options change the only entry and the
    logging; that is refused if there are several entries.
    """
    clusters: list[Entry] = document["clusters"]
    if arguments.verb == "remove-cluster":
        document["clusters"] = [
            cluster_entry
            for cluster_entry in clusters
            if cluster_entry["cluster"].get("cluster_id") != arguments.cluster_id
        ]
        return
    if arguments.verb == "add-cluster":
        entry = _new_cluster_entry(installation)
        document["clusters"] = [
            *(cluster_entry for cluster_entry in clusters if _is_other_cluster(cluster_entry, arguments.cluster_id)),
            entry,
        ]
    elif len(clusters) > 1:
        raise SetupError("multiple clusters provided in configuration file. Use add-cluster and remove-cluster")
    else:
        entry = clusters[0]
    _set_cluster_options(entry["cluster"], arguments)
    if arguments.verb is None:
        _set_logging(document.setdefault("logging", {}), arguments)


def _is_other_cluster(entry: Entry, cluster_id: str) -> bool:
    """Whether the entry is for another cluster; an entry without a cluster id is replaced."""
    return "cluster_id" in entry["cluster"] and entry["cluster"]["cluster_id"] != cluster_id


def _new_cluster_entry(installation: Installation) -> Entry:
    options = {"disable_key_availability_check": False}
    return {
        "type": "hsm1",
        "cluster": {"hsm_ca_file": str(installation.customer_ca), "servers": [], "options": options},
    }


def _set_cluster_options(cluster: Entry, arguments: argparse.Namespace) -> None:
    """Write the options that were given into the settings of one cluster; the other settings stay.

    --cluster-id takes precedence over the addresses of `-a`. A pair of --enable and --disable switches is parsed into
    one value, which is None if neither was given. `CERTIFICATE_STORAGE` and `ECDH_WITHOUT_KDF` are the names of two
    such values in the file, with the prefix `enable_`; only configure-pkcs11 has them.
    """
    if arguments.cluster_id:
        cluster["cluster_id"] = arguments.cluster_id
        cluster["servers"] = server_entries(_describe_hsm_addresses(arguments))
    elif getattr(arguments, "addresses", None):
        cluster["servers"] = server_entries(arguments.addresses)
    if arguments.hsm_ca_cert:
        cluster["hsm_ca_file"] = arguments.hsm_ca_cert
    mtls_paths = {
        member: getattr(arguments, option) for option, member in _MTLS_MEMBERS.items() if getattr(arguments, option)
    }
    if len(mtls_paths) == 1:
        raise SetupError("--client-cert-hsm-tls-file and --client-key-hsm-tls-file must be given together")
    cluster.update(mtls_paths)
    options = cluster.setdefault("options", {})
    if getattr(arguments, "key_availability_check", None) is not None:
        options["disable_key_availability_check"] = not arguments.key_availability_check
    for member in (CERTIFICATE_STORAGE, ECDH_WITHOUT_KDF):
        if (enabled := getattr(arguments, member.removeprefix("enable_"), None)) is not None:
            options[member] = enabled
    if getattr(arguments, "default_retry_mode", None):
        cluster["retry_mode"] = arguments.default_retry_mode


def _set_logging(logging: Entry, arguments: argparse.Namespace) -> None:
    names = ("log_level", "log_type", "log_file", "log_interval")
    logging.update({name: getattr(arguments, name) for name in names if getattr(arguments, name)})


def _describe_hsm_addresses(arguments: argparse.Namespace) -> list[str]:
    """Call DescribeClusters, and return the addresses of all HSMs of the cluster."""
    import botocore.session
    from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

    try:
        session = botocore.session.Session()
        client: Any = session.create_client("cloudhsmv2", region_name=arguments.region, endpoint_url=arguments.endpoint)
        clusters = client.describe_clusters(Filters={"clusterIds": [arguments.cluster_id]})["Clusters"]
    except NoCredentialsError as error:
        raise SetupError("No credentials in the property bag") from error
    except (BotoCoreError, ClientError) as error:
        raise SetupError(f"Failed to describe cluster {arguments.cluster_id}: {error}") from error
    addresses = [hsm["EniIp"] for cluster in clusters for hsm in cluster["Hsms"] if hsm.get("EniIp")]
    if not addresses:
        raise SetupError(f"Cluster {arguments.cluster_id} has no HSM")
    return addresses


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
