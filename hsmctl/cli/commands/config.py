"""`config`: find, show, check and create the configuration file."""

from __future__ import annotations

import click

from hsmctl.base.errors import Conflict
from hsmctl.base.file_errors import explained
from hsmctl.base.private_files import write_private
from hsmctl.base.settings_loader import config_path
from hsmctl.cli.commands.config_check import check
from hsmctl.cli.commands.config_show import show
from hsmctl.cli.parameters import Completed
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import View

EXAMPLE = """\
# The contexts of hsmctl. Unknown keys are errors; check this file with `hsmctl config check`.
# default_context = "prod"

# [ui]
# theme = "hsmctl-contrast"             # list the themes with :theme in hsmctl ui
# keys = { refresh = "f5" }             # command name to key; press ? to list them

# [context.prod]
# profile = "prod"                      # AWS profile, as in the AWS CLI
# region = "eu-central-1"
# account_id = "111122223333"           # checks and changes are refused in any other account
# clusters = ["cluster-a2b3c4d5e6f"]
# user = "ops_check"                    # crypto user that reads the keys
# password = { keyring = ["hsmctl", "ops_check"] }
#            # or { prompt = true }, { file = "…" }, { fd = 3 }, { command = ["pass", "hsm/ops_check"] }
# customer_ca = "customerCA.crt"
# deep_allow = ["app-*"]                # labels of the keys that sync check --deep may use
# canary = true                         # sync canary may create keys, as a user without other keys
# protect = true                        # changes need --break-glass REASON
# price_per_hour = 1.60                 # USD per HSM
#
# [[context.prod.tokens]]               # a PKCS#11 token to compare
# name = "onprem-1"
# module = "/usr/lib/softhsm/libsofthsm2.so"
# label = "prod"
# password = { file = "onprem-1.pin" }  # mode 600; contains only the PIN
# environment = { SOFTHSM2_CONF = "/etc/softhsm2-prod.conf" }
#            # instead of label: serial = "…" or slot = 0. site = "Frankfurt" is shown in tables.
#            # user = "ops_check" and cluster = "cluster-…" for the PKCS#11 library of CloudHSM only.
#            # host = "app1" for a library on that client host; hsmctl runs its agent there during a check
#
# [[context.prod.clients]]              # a host that uses the HSMs, for net and client commands
# name = "app1"
# host = "app1.internal"                # SSH host; user and port as in ~/.ssh/config
# source = "i-0a1b2c3d4e5f60718"        # instance, interface, address or prefix in AWS
# cli = "/opt/cloudhsm/bin/cloudhsm-cli"
# config_folder = "/opt/cloudhsm/etc"
# sudo = true                           # change the client's files with sudo -n: the login is not root
"""


@verb("path", "hsmctl config path")
def path(session: Session) -> int:
    """Print the path of the configuration file."""
    return session.show_local(PATH, str(config_path(session.environ)))


@verb("init", "hsmctl config init")
def init(session: Session) -> int:
    """Create a configuration file with examples as comments; an existing file is never changed."""
    where = config_path(session.environ)
    if where.exists() or where.is_symlink():
        raise Conflict(f"{where} exists", "an existing configuration is never overwritten", "hsmctl config check")
    with explained(where, "written"):
        write_private(where, EXAMPLE.encode())
    session.out.say("created; remove the # in front of the lines that you need")
    return session.show_local(INIT, str(where))


@verb("use-context", "hsmctl config use-context prod")
@click.argument("name", metavar="CONTEXT", type=Completed("default context"))
def use_context(session: Session, name: str) -> int:
    """Set the default context in the configuration file."""
    from hsmctl.base.settings_default import set_default_context

    set_default_context(config_path(session.environ), name)
    chosen = session.environ.get("HSMCTL_CONTEXT", name)
    if chosen != name:
        session.out.say(f"warning: this shell still uses {chosen}, because HSMCTL_CONTEXT is set")
    return session.show_local(USE_CONTEXT, name)


noun = Noun("config", "Show, check and create the configuration file.", path, show, check, init, use_context)


def _path_view(schema: str) -> View[str]:
    return View(schema=schema, document=str, lines=lambda where, _: [where], names=lambda where: [where])


PATH = _path_view("config.path@1")
INIT = _path_view("config.init@1")
USE_CONTEXT: View[str] = View(
    schema="config.use-context@1",
    document=str,
    lines=lambda name, _: [f"the default context is {name}"],
    names=lambda name: [name],
)
