"""What users of other tools mean by options that a command does not have."""

from collections.abc import Iterator, Mapping

_COUNT = "replicas count hsms nodes size hsm-count num-hsms node-count desired-count number num"
_KEY_NAME = "key name label id key-id key-name key-label key-reference alias inkey"
_KEY_TYPE = "type key-type algorithm algo alg key-spec spec kind"
_CLUSTER_NAME = "name cluster-name"
_USER = "user username user-name"

SYNONYMS: Mapping[tuple[str, ...], Mapping[str, str]] = {
    ("cluster create",): {"cluster up NAME --hsms N": f"{_CLUSTER_NAME} {_COUNT}"},
    ("cluster create", "cluster up"): {"--subnet": "az azs zone zones availability-zone availability-zones vpc vpc-id"},
    ("cluster up", "lab up"): {"--hsms": _COUNT},
    ("cluster scale",): {"--to": _COUNT},
    ("cluster",): {
        "--type": "hsm-type instance-type",
        "--from-backup": "backup backup-id source-backup-id",
        "--retention": "backup-retention-policy backup-retention retention-days",
        "--for": "state",
        "CLUSTER|NAME": f"{_CLUSTER_NAME} id",
    },
    ("cluster activate",): {"--sink": "password password-file password-stdin"},
    ("hsm",): {"--count": _COUNT, "HSM|HSMS": "hsm hsm-id id name node eni-ip"},
    ("backup",): {"BACKUP|--backup": "backup backup-id id", "--to": "destination-region to-region destination"},
    ("cluster list",): {"cluster show CLUSTER": "cluster cluster-id cluster-ids name"},
    ("sync check",): {"--replica": "hsm hsms hsm-id node nodes", "sync watch": "watch w follow"},
    ("sync check", "sync diff"): {"sync repair": "fix repair"},
    ("status", "cluster list", "hsm list"): {"ui": "watch w"},
    ("net",): {
        "--client": "from source src instance instance-id source-ip cidr subnet subnet-id",
        "--hsm": "to target destination",
    },
    ("client check",): {"HOSTS": "client host instance instance-id"},
    ("key generate",): {
        "KIND": _KEY_TYPE,
        "--size": "bits length key-size key-length key-length-bytes modulus-size-bits modulus-bits curve pkeyopt",
    },
    ("key generate", "key import", "key unwrap"): {
        "--label": "name alias key-name key-label private-label public-label",
        "--for": "usage key-usage purpose use",
        "--attr": "attribute attributes private-attributes public-attributes",
        "--extractable": "exportable",
        "--share-with": "share share-crypto-users",
        "--kind": "type key-type key-type-class",
    },
    ("key list",): {"--filter": f"{_KEY_NAME} {_KEY_TYPE} class selector l", "--limit": "max-items max-results"},
    ("key share", "key unshare"): {"--with": f"{_USER} to"},
    ("key copy",): {"--from": "source source-cluster-id", "--to": "target destination destination-cluster-id"},
    ("key export", "key cert export"): {"--format": "outform encoding"},
    ("key export",): {"key export KEY": "public pubout public-key"},
    ("key wrap", "key unwrap"): {"--by": "with wrapping-key unwrapping-key wrap-key kek wrapping-filter"},
    ("key",): {
        "KEY|KEYS|TERMS": f"{_KEY_NAME} key-filter",
        "FILE": "in input infile input-file file f path data data-path message plaintext ciphertext",
        "--algorithm": "mechanism alg algo signing-algorithm encryption-algorithm cipher",
        "--hash": "digest hash-function md sha256 sha384 sha512",
        "--signature": "sig sigfile signature-file signature-path",
        "--subject": "subj dn cn",
        "--crypto-user": f"{_USER} owner as",
        "--on": "hsm hsm-id node token slot",
    },
    ("user",): {"NAME": f"{_USER} name", "--role": "type", "--sink": "password password-file"},
    ("kms",): {"--alias|NAME|STORE": "name", "NAME|STORE": "store custom-key-store-name custom-key-store-id"},
    ("lab clone-for",): {"--crypto-user": _USER},
    ("",): {
        "--output": "format output-format",
        "--output wide": "wide details detailed long",
        "--out": "output-file outfile out-file file",
        "--cluster": "cluster-name cluster-ids cluster-identifier",
        "--client": "host",
        "--hsm": "hsm-id node",
        "--zone": "az availability-zone",
        "--subnet": "subnet-id subnet-ids",
        "--tag": "tag-list",
        "--all|--all-clusters|--all-users": "all A all-namespaces",
        "--regions all": "all-regions",
        "--confirm": "yes y force auto-approve assume-yes",
        "--dry-run": "dry plan preview noop",
        "--if-missing": "if-not-exists ignore-existing exist-ok",
        "--every": "interval",
        "--since": "start-time last",
        "--sort": "sort-by",
        "--timeout": "request-timeout",
        "--endpoint-url": "endpoint",
    },
}
"""By the first words of commands: a meaning, and the options without their dashes that are typed for it. A meaning is
an option, the name of an argument, or another command; `|` separates alternatives."""


def meanings_of(command: str, guess: str) -> Iterator[str]:
    """Yield what an option, given without dashes, can mean in this command; the most specific meaning comes first."""
    for commands, guesses_by_meaning in SYNONYMS.items():
        if command.startswith(commands):
            for meaning, guesses in guesses_by_meaning.items():
                if guess in guesses.split():
                    yield from meaning.split("|")
