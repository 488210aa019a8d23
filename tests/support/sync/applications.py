"""A cluster in memory whose applications have crypto users of their own."""

from dataclasses import replace

from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.world import HSMS, World, aws_context

from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.reported import ReportedKey


def owned_key(number: int, label: str, owner: str, **fields) -> ReportedKey:
    """A healthy AES key, unless the fields say otherwise."""
    healthy = ReportedKey(
        reference=f"0x{number:016x}",
        label=label,
        key_type="aes",
        object_class="secret-key",
        coverage="full",
        owners={owner: "full"},
        use_quorum=0,
    )
    return replace(healthy, **fields)


def hold_keys(world: World, *keys: ReportedKey) -> None:
    """Give the cluster these keys, their owners as users, and the counts that go with them."""
    cluster = world.consoles.cluster
    cluster.keys = keys
    for users in cluster.users.values():
        for key in keys:
            users.setdefault(key.owner, Stored("crypto-user", ADMIN_PASSWORD))
    world.estate.keys = dict.fromkeys(HSMS, (float(len(keys)),))


def stored_password(folder, user: str, password: str = ADMIN_PASSWORD) -> Source:
    path = folder / f"{user}.password"
    path.touch(0o600)
    path.write_text(password)
    return Source(SourceKind.FILE, (str(path),))


def context_with_passwords(folder, *users: str, **settings) -> Context:
    """An ordinary context that stores the passwords of its own user and of these."""
    passwords = {user: stored_password(folder, user) for user in users}
    own_password = stored_password(folder, "crypto_user")
    clients = (ClientEntry(name="app1", host="app1"),)
    return replace(aws_context(), password=own_password, passwords=passwords, clients=clients, **settings)
