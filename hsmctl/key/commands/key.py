"""`key`: manage, use, copy and check keys. Each group of verbs has its own file, imported on first use."""

from __future__ import annotations

from hsmctl.cli.verb import Noun

_FAMILIES = {
    "hsmctl.key.commands.list": ("list", "find", "show"),
    "hsmctl.key.commands.generate": ("generate",),
    "hsmctl.key.commands.import_export": ("import", "export"),
    "hsmctl.key.commands.wrap": ("wrap", "unwrap"),
    "hsmctl.key.commands.change": (
        "copy",
        "disable",
        "enable",
        "set",
        "rename",
        "rotate",
        "share",
        "unshare",
        "delete",
    ),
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
    later={verb: family for family, verbs in _FAMILIES.items() for verb in verbs},
)
