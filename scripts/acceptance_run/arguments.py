"""The command line."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from acceptance_run.site import USUAL_SDK, Site

_DESCRIPTION = """Creates a CloudHSM cluster, tries hsmctl's main jobs on it, deletes it, and writes a report. It first
shows its price and asks. Without the arguments of an account it runs on a lab. See: hsmctl help acceptance"""
_EXIT_CODES = (
    "Exit codes: 0 passed; 1 a step did not pass, or an assumption is refuted; 2 not started; 3 something is left."
)
_REQUIRED = ("profile", "subnet", "aws_root", "manufacturer_root", "host", "source")
_OPTIONAL = ("region", "ssh_config", "sdk")


def parse(words: Sequence[str]) -> tuple[argparse.Namespace, Site | None]:
    """Return the options, and the account that they name."""
    parser = argparse.ArgumentParser(
        prog="scripts/acceptance", description=_DESCRIPTION, epilog=_EXIT_CODES, allow_abbrev=False
    )
    account = parser.add_argument_group("the account")
    account.add_argument("--profile", metavar="NAME", help="AWS profile")
    account.add_argument("--subnet", metavar="ID", action="append", help="private subnet; repeat it for a second AZ")
    account.add_argument("--aws-root", metavar="FILE", type=_absolute, help="AWS's root certificate")
    account.add_argument("--manufacturer-root", metavar="FILE", type=_absolute, help="Marvell's roots, or their zip")
    account.add_argument("--host", metavar="NAME", help="the spare host, as ssh knows it")
    account.add_argument("--source", metavar="ID", help="that host in AWS: its instance, interface or address")
    account.add_argument("--region", metavar="NAME", help="default: the profile's")
    account.add_argument("--ssh-config", metavar="FILE", type=_absolute, help="default: ssh's own")
    account.add_argument("--sdk", metavar="FOLDER", help=f"the Client SDK on the host; default: {USUAL_SDK}")
    parser.add_argument("--price", metavar="USD", type=_price, default=1.60, help="of one HSM and hour; default: 1.60")
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--policy", action="store_true", help="only print the IAM policy")
    modes.add_argument("--clean-up", action="store_true", help="only delete what earlier runs have left")
    modes.add_argument("--slow", action="store_true", help="run on a lab with the delays of a slow account")
    options = parser.parse_args(words)
    if options.policy or options.clean_up or all(getattr(options, name) is None for name in _REQUIRED + _OPTIONAL):
        return options, None
    if missing := [f"--{name.replace('_', '-')}" for name in _REQUIRED if not getattr(options, name)]:
        parser.error(f"a run on an account also needs {', '.join(missing)}")
    if options.slow:
        parser.error("--slow is only for the lab")
    return options, Site(
        profile=options.profile,
        region=options.region or "",
        subnets=options.subnet,
        hardware_roots=[options.aws_root, options.manufacturer_root],
        host=options.host,
        source=options.source,
        ssh_config=options.ssh_config or "",
        sdk=(options.sdk or USUAL_SDK).rstrip("/"),
        price=options.price,
    )


def _absolute(path: str) -> str:
    return str(Path(path).expanduser().absolute())


def _price(text: str) -> float:
    try:
        if 0 < float(text) < 1000:
            return float(text)
    except ValueError:
        pass
    raise argparse.ArgumentTypeError("write a price like 1.60")
