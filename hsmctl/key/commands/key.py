"""The command group `hsmctl key`, which maps each subcommand to the module that defines it.

A module is imported only when one of its commands is needed, which keeps start-up fast.
"""

from hsmctl.cli.verb import Noun

_VERBS_BY_MODULE = {
    "hsmctl.key.commands.list": ("list", "find", "show"),
    "hsmctl.key.commands.generate": ("generate",),
    "hsmctl.key.commands.import_export": ("import", "export"),
    "hsmctl.key.commands.wrap": ("wrap", "unwrap"),
    "hsmctl.key.commands.copy": ("copy",),
    "hsmctl.key.commands.disable_enable": ("disable", "enable"),
    "hsmctl.key.commands.set_rename": ("set", "rename"),
    "hsmctl.key.commands.rotate": ("rotate",),
    "hsmctl.key.commands.share": ("share", "unshare"),
    "hsmctl.key.commands.delete": ("delete",),
    "hsmctl.key.commands.sign": ("sign", "verify", "mac"),
    "hsmctl.key.commands.ssh_agent": ("ssh-agent",),
    "hsmctl.key.commands.encrypt": ("encrypt", "decrypt"),
    "hsmctl.key.commands.data_key": ("data-key",),
    "hsmctl.key.commands.derive": ("derive",),
    "hsmctl.key.commands.lint": ("lint",),
    "hsmctl.key.commands.inventory": ("inventory",),
    "hsmctl.key.commands.benchmark": ("bench",),
    "hsmctl.key.commands.certificates": ("csr", "selfsign", "cert"),
    "hsmctl.key.commands.issue": ("issue",),
}

noun = Noun(
    "key",
    "Manage, use, copy and check keys.",
    later={verb: module for module, verbs in _VERBS_BY_MODULE.items() for verb in verbs},
)
