"""Builds the `hsmctl config` commands that errors and findings suggest when a setting is missing or wrong.

Nothing is changed here. Where only the operator knows a value, the command has a `Blank`: a placeholder such as NAME,
which must be replaced, and which a form in the terminal UI asks for.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.base.command import Blank, Command
from hsmctl.base.settings.keys import MAP_VALUES, MEMBER_KEYS, SettingKey, SettingType

NAME = Blank("NAME")
NAMES = Blank("NAME,NAME")
USER = Blank("USER")
HOST = Blank("HOST")
FILE = Blank("FILE")
NUMBER = Blank("NUMBER")
ADDRESS = Blank("ADDRESS")
INSTANCE = Blank("INSTANCE")
CLUSTER_ID = Blank("CLUSTER_ID")
PASSWORD_SOURCE = Blank("secretsmanager:NAME")
OR_PROMPT = "With prompt you type it, which a scheduled check cannot."
"""Follows a list of the places of a password."""
STATE_URL = Blank("s3://BUCKET/PREFIX")
SECTION_NAME = "name"
"""Setting this key of a cluster's section renames the section."""
_EXAMPLES: Mapping[SettingType, str] = {
    SettingType.TEXT: Blank("TEXT"),
    SettingType.TEXTS: NAMES,
    SettingType.COMMAND: Blank("COMMAND"),
    SettingType.FLAG: "true",
    SettingType.PORT: NUMBER,
    SettingType.SLOT: NUMBER,
    SettingType.HSM_COUNT: NUMBER,
    SettingType.PRICE: NUMBER,
    SettingType.DATE: Blank("YYYY-MM-DD"),
    SettingType.ACCOUNT_ID: NUMBER,
    SettingType.STATE_URL: STATE_URL,
    SettingType.CONTEXT_KIND: "aws",
    SettingType.CLI_MODE: "auto",
    SettingType.PATH: FILE,
    SettingType.PATHS: Blank("FILE,FILE"),
    SettingType.LIBRARY: FILE,
    SettingType.KEY_PLACE: FILE,
    SettingType.SOURCE: PASSWORD_SOURCE,
}
BLANKS = frozenset(
    {NAME, USER, HOST, ADDRESS, INSTANCE, CLUSTER_ID, *(word for word in _EXAMPLES.values() if isinstance(word, Blank))}
)
"""The words that the operator is to replace; `config set` refuses them, so a pasted hint does no harm."""


def config_set(settings: Mapping[str, str], *, add: bool = False, like: str = "", context: str = "") -> Command:
    """Return the command that sets these dotted keys to these values, written as they are typed.

    Args:
        add: Whether lists are extended instead of replaced.
        like: The cluster section of which a new one starts as a copy.
    """
    words = [word for setting in settings.items() for word in setting]
    return Command("config set", *words, cluster=None, options={"--add": add, "--like": like, "--context": context})


def config_set_in(section: ClusterSection | None, values: Mapping[str, str], *, add: bool = False) -> Command:
    """Return the command that sets these values in a cluster's section, or with None in the context."""
    return section.command(values, add=add) if section else config_set(values, add=add)


def config_unset(*keys: str, context: str = "") -> Command:
    """Return the command that removes these settings."""
    return Command("config unset", *keys, cluster=None, options={"--context": context})


def settings_of(member: str, /, **values: str) -> dict[str, str]:
    """Prefix each key with `member`, the dotted name of a client, token or cluster such as `clients.app1`."""
    return {f"{member}.{key}": value for key, value in values.items()}


def set_client(name: str, /, **values: str) -> Command:
    """Return the command that adds or changes a client host."""
    return config_set(settings_of(f"clients.{name}", **values))


def add_login(name: str) -> Command:
    """Return the command that makes a name a client with a login. `local` is this machine, and takes no `host`."""
    if name == "local":
        return set_client(name, source=INSTANCE)
    return set_client(name, host=HOST)


def add_waiver(rule_id: str, about: str) -> Command:
    """Return the command that accepts a finding of an audit."""
    return config_set(
        settings_of(
            f"waivers.{rule_id}", about=about, reason=_EXAMPLES[SettingType.TEXT], until=_EXAMPLES[SettingType.DATE]
        )
    )


def set_token(name: str, /, **values: str) -> Command:
    """Return the command that adds or changes a token."""
    return config_set(settings_of(f"tokens.{name}", **values))


@dataclass(frozen=True, slots=True)
class ClusterSection:
    """The section of a context that holds one cluster's settings, as the target of a suggested command."""

    name: str
    """The cluster's id or Name tag."""
    like: str = ""
    """The name of the section of which this one starts as a copy, if it is new."""

    def settings(self, values: Mapping[str, str]) -> dict[str, str]:
        """Return these settings of the cluster under their dotted keys."""
        return settings_of(f"cluster.{self.name}", **values)

    def command(self, values: Mapping[str, str], *, add: bool = False) -> Command:
        """Return the command that sets these values in the section."""
        return config_set(self.settings(values), add=add, like=self.like)


def password_key(context_user: str, user: str) -> str:
    """Return the key for a user's password, in a context or a section whose crypto user is `context_user`."""
    if user.lower() == context_user.lower():
        return "password"
    return f"passwords.{user}"


def example_hint(key: SettingKey, context: str) -> str:
    """Return how to correct a key of the file whose value is missing or of the wrong kind."""
    if key.kind in _EXAMPLES:
        return config_set({str(key): _EXAMPLES[key.kind]}, context=context)
    remove = config_unset(str(key), context=context)
    if key.kind in MAP_VALUES:
        return remove + ", then " + config_set({f"{key}.{NAME}": _EXAMPLES[MAP_VALUES[key.kind]]}, context=context)
    if key.kind in MEMBER_KEYS or key.kind is SettingType.MEMBER:
        return remove + ", then add it again; see hsmctl config set --help"
    return remove


def access_hint(account: str) -> str:
    """Return the hint on how to let hsmctl read the network of another account."""
    policy = Command("iam policy", "network", cluster=None)
    advice = f"give account {account} a role with the policy of `" + policy + "`, and name it: "
    return advice + config_set({f"accounts.{account}.role": NAME})


def allow_sudo(client: str) -> str:
    """Return the hint on how to let hsmctl work as root on a client host."""
    return f"allow sudo without a password on {client}, then run: " + set_client(client, sudo="true")


def set_token_cluster(token: str = NAME) -> str:
    """Return the hint on how to record which cluster a token connects to."""
    return "name the token's cluster: " + set_token(token, cluster=CLUSTER_ID)


ADD_CLIENT = "add a client host: " + set_client(NAME, host=HOST)
ADD_CRYPTO_USER = "add a crypto user: " + Command("config setup", cluster=None)
"""This suggests the set-up, which saves the user for one cluster. Setting the context's `user` would apply to every
cluster."""
CA_ON_HOSTS = "every client host has a copy, usually /opt/cloudhsm/etc/customerCA.crt"
SET_CUSTOMER_CA = f"name the certificate of the customer CA ({CA_ON_HOSTS}): " + config_set({"customer_ca": FILE})
SET_PRICE = "to see the amount: " + config_set({"price_per_hour": NUMBER})
SET_HARDWARE_ROOTS = "give --aws-root FILE --manufacturer-root FILE, or name both files: " + config_set(
    {"hardware_roots": _EXAMPLES[SettingType.PATHS]}
)
