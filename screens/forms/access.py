"""The UI's forms for `user create`, `user change-password` and `client add`."""

from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, Layout, Pick, first
from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.secret import is_stored
from hsmctl.base.settings import Context, ContextKind
from hsmctl.host.rules.user import HsmUser, check_name
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.picks import host_picks
from hsmctl.screens.state.settings.typed_settings import ADDRESS

_ROLES = (Pick("crypto-user", "Crypto user"), Pick("admin", "Admin"))
_TYPED = "typed"
"""The choice for a password that is not generated, but typed or taken from the context."""
_TYPE_IT = Pick(_TYPED, "Type it", "after the plan")
_STORE_HELP = "A stored password is generated. A typed one is saved nowhere."
_STORES = (
    Pick("secretsmanager", "Store it in Secrets Manager"),
    Pick("ssm", "Store it in Parameter Store"),
    Pick("file", "Store it in a file"),
    Pick("keyring", "Store it in the keyring"),
)


def create_user(situation: FormSituation) -> Layout:
    """Ask for the name, the role and where the password comes from."""
    form = situation.form
    users = {row.name: row for row in situation.rows if isinstance(row, HsmUser)}

    def layout(values: FieldValues) -> Form:
        name = first(values, "name").lower()
        usual_password = _TYPE_IT
        if place := _stored_place(situation, name):
            usual_password = Pick(_TYPED, "From the context", place)
        password_fields, fixed = _password_fields(situation, name, usual_password, values)
        role_help = "A crypto user owns and uses keys. An admin manages users and cannot use keys."
        name_help = "1 to 31 letters, digits and underscores."
        fields = (
            replace(form["name"], picks=(), help=name_help, remark=_name_remark(name, users)),
            replace(form["role"], help=role_help).as_choice(_ROLES),
            *password_fields,
            *_cluster_field(situation),
            *_admin_fields(form),
        )
        return replace(form, help="Creates the user on every HSM.", fields=fields, fixed=fixed)

    return layout


def change_password(situation: FormSituation) -> Layout:
    """Ask where the new password comes from, as for a new user."""
    form = situation.form

    def layout(values: FieldValues) -> Form:
        name = first({**values, **situation.filled}, "name").lower()
        usual_password = _TYPE_IT
        if place := _stored_place(situation, name):
            usual_password = Pick(_TYPED, "As in the context", place)
        password_fields, fixed = _password_fields(situation, name, usual_password, values)
        name_fields = () if "name" in situation.filled else (form["name"],)
        fields = (*name_fields, *password_fields, *_cluster_field(situation), *_admin_fields(form))
        return replace(form, help="Sets the password on every HSM.", fields=fields, fixed=fixed)

    return layout


def _admin_fields(form: Form) -> tuple[Field, ...]:
    """Return the folded fields about the admin who logs in."""
    return (
        replace(form["admin"], label="Log in as", rare=True),
        replace(form["admin_key"], rare=True),
        replace(form["bundle"], rare=True, usual="only if a quorum must approve"),
        form["passphrase_file"],
        form["client"],
    )


def _stored_place(situation: FormSituation, name: str) -> str:
    """Return where the context keeps a user's password; empty if it is typed."""
    source = situation.context.password_source(name)
    return f"{source.kind}:{'/'.join(source.where)}" if source and is_stored(source) else ""


def _password_fields(
    situation: FormSituation, name: str, usual_password: Pick, values: FieldValues
) -> tuple[tuple[Field, Field], FieldValues]:
    """Return the fields `store` and `place`, and the command's `sink` that they give, such as `ssm:/hsm/orders/app`."""
    cluster_name = "{cluster}"
    if situation.cluster:
        cluster_name = situation.cluster.name or situation.cluster.cluster_id
    store = first(values, "store") or _TYPED
    default_locations = {
        "secretsmanager": f"hsm/{cluster_name}/{name}",
        "ssm": f"/hsm/{cluster_name}/{name}",
        "file": f"{name or 'user'}.password",
        "keyring": f"hsm-{cluster_name}/{name}",
    }
    location_field = Field(
        name="place",
        label="Save it as",
        kind=FieldKind.FILE if store == "file" else FieldKind.TEXT,
        help="If a password is there already, the user gets that one.",
        suggested=default_locations.get(store, ""),
        required=True,
        hidden=store == _TYPED,
    )
    fixed: FieldValues = {}
    if store != _TYPED:
        fixed = {"sink": (f"{store}:{first(values, 'place')}",)}
    store_field = Field(name="store", label="Password", help=_STORE_HELP, hidden="sink" in situation.typed)
    return (store_field.as_choice((usual_password, *_STORES)), location_field), fixed


def _name_remark(name: str, users: dict[str, HsmUser]) -> tuple[Mark, str] | None:
    """Return the error to show below the name if it is taken or invalid; else None."""
    if name in users:
        return Mark.BAD, "A user with this name exists"
    try:
        check_name(name or "empty")
    except UsageError:
        return Mark.BAD, "Use up to 31 letters, digits and underscores"
    return None


def add_client(situation: FormSituation) -> Layout:
    """Ask which host becomes a client; for one that the context lacks, also how it is reached.

    The field `peers` is whom to allow in the cluster's security group. If it is left empty, the rule is derived from
    the host's `source`, its instance, interface or address in AWS; without a source nothing is allowed.
    """
    form = situation.form
    context = situation.connection.context
    entries = {client.name: client for client in context.clients}
    ca_file = situation.context.customer_ca
    has_ca = ca_file is not None and ca_file.exists()
    host_help = "Pick a host of the context."
    if takes_new_hosts(context):
        host_help = "Pick a host of the context, or type the name of a new one."

    def layout(values: FieldValues) -> Form:
        name = first(values, "host")
        entry = entries.get(name)
        is_new = takes_new_hosts(context) and bool(name) and entry is None
        host = replace(form["host"], setting="clients.*.host", picks=host_picks(context), help=host_help)
        peers = replace(form["peers"], help="Security group or prefix to allow in the cluster's security group.")
        if (entry and not entry.source) or (is_new and not first(values, "source")):
            peers = replace(peers, usual="nothing: the host's instance is not known")
        else:
            peers = replace(peers, usual="the narrowest rule for the host")
        ca = replace(
            form["ca"],
            setting="*customer_ca",
            rare=has_ca,
            help="Certificate of the CA that signed the cluster's certificate.",
        )
        fields = (
            host,
            *(replace(field, hidden=not is_new) for field in new_host_fields(name)),
            peers,
            *_cluster_field(situation),
            ca,
            form["client_cert"],
            form["client_key"],
        )
        introduction = "Allows the host in the security group, configures its client and tests the connection."
        note = ""
        if is_new:
            note = f"{name} is saved in the context {context.name} when its plan is shown."
        return replace(form, help=introduction, fields=fields, note=note)

    return layout


def takes_new_hosts(context: Context) -> bool:
    """Return whether hosts can be added to the context: it must be a named AWS context, not the lab's."""
    return bool(context.name) and context.kind is ContextKind.AWS


def new_host_fields(name: str) -> tuple[Field, ...]:
    """Return the fields that describe how to reach a host that the context does not have yet."""
    address_help = "Name, address or alias, as for ssh: [USER@]HOST."
    source_help = "Its instance, network interface or address in AWS."
    return (
        Field(name=ADDRESS, label="SSH to", help=address_help, suggested=name, required=True),
        Field(
            name="source", setting="clients.*.source", label="Instance", help=source_help, usual="i-…, or an address"
        ),
        Field(
            name="sudo",
            setting="clients.*.sudo",
            label="Use sudo",
            kind=FieldKind.FLAG,
            help="Configure the client with sudo -n.",
        ),
        Field(
            name="cli",
            setting="clients.*.cli",
            label="cloudhsm-cli",
            help="Its path on the host.",
            usual="as installed",
            rare=True,
        ),
        Field(
            name="config_folder",
            setting="clients.*.config_folder",
            label="Its configuration",
            help="A folder on the host.",
            rare=True,
        ),
    )


def _cluster_field(situation: FormSituation) -> tuple[Field, ...]:
    """Ask for the cluster, unless the screen has filled it in."""
    if "cluster" in situation.filled:
        return ()
    return (replace(situation.form["cluster"], required=len(situation.clusters) > 1, help="Pick the cluster."),)
