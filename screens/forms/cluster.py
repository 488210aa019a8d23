"""The UI's forms for `hsm add` and `cluster up`, which creates, finishes or restores a cluster.

The forms show what the new HSMs cost.
"""

import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from urllib.parse import quote

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, Layout, Pick, first
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context
from hsmctl.base.text_format import pluralize
from hsmctl.initialization.rules.up_steps import needs_activation, needs_signature
from hsmctl.screens.forms.access import new_host_fields, takes_new_hosts
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.picks import host_picks, zone_picks
from hsmctl.screens.forms.subnets import subnets_field, with_conflict_remark
from hsmctl.screens.state.background.file_lookups import FILES
from hsmctl.screens.state.settings.typed_settings import CA_FILE, HOSTS
from hsmctl.token.replicas import missing_setting

_BALANCED = "balanced"
_HOURS_A_MONTH = 730
_MOST_HSMS = 32
_MODES = (Pick("fips", "FIPS"), Pick("non_fips", "Non-FIPS"))


def add_hsm(situation: FormSituation) -> Layout:
    """Ask for the AZ and the number, and show what the HSMs cost.

    An uninitialized cluster can have only one HSM, so the number is not asked.
    """
    form = situation.form
    cluster = situation.cluster
    if cluster is None or "cluster" not in situation.filled or len(situation.typed.get("zones", ())) > 1:
        return generated_layout(situation)
    is_first = cluster.state is ClusterState.UNINITIALIZED
    context = situation.context

    def layout(values: FieldValues) -> Form:
        count = _parse_hsm_count(first(values, "count") or "1")
        chosen_zone = first(values, "zones") or _BALANCED
        balanced = Pick(_BALANCED, "Balanced", "the plan names the AZ")
        zone_field = replace(form["zones"], label="AZ", help="Balanced takes the AZs with the fewest HSMs.")
        count_field = _number_field(form["count"], values, label="Number", suggested="1")
        count_field = replace(count_field, default="1", help="They are created one after the other.", hidden=is_first)
        fixed: FieldValues = {"zones": ()}
        if chosen_zone != _BALANCED:
            fixed = {"zones": (chosen_zone,) * count, "count": ()}
        return replace(
            form,
            help=f"{cluster.name or cluster.cluster_id} has {pluralize(len(cluster.hsms), 'HSM')}.",
            fields=(zone_field.as_choice((balanced, *zone_picks(cluster))), count_field),
            note=_cost_note(context, count, len(cluster.hsms)),
            fixed=fixed,
        )

    return layout


def _parse_hsm_count(text: str) -> int:
    """Return the number of HSMs that was typed; 0 if the text is not a valid number."""
    if re.fullmatch(r"[0-9]{1,2}", text) and int(text) <= _MOST_HSMS:
        return int(text)
    return 0


def _number_field(field: Field, values: FieldValues, *, label: str, suggested: str) -> Field:
    """Return a required field for a number of HSMs, with an error below it while its value is invalid."""
    text = first(values, field.name)
    remark = None
    if text and not _parse_hsm_count(text):
        remark = (Mark.BAD, f"Type a number from 1 to {_MOST_HSMS}")
    return replace(field, label=label, suggested=suggested, required=True, usual="", remark=remark, check=lambda _: "")


def _cost_note(context: Context, count: int, present: int = 0) -> str:
    """Return what so many new HSMs cost in a cluster that has `present` ones."""
    if count <= 0:
        return ""
    if context.price_per_hour is None:
        noun = "more HSM" if present else "HSM"
        return f"Cost: {pluralize(count, noun)}, billed by the hour"
    hourly = count * context.price_per_hour
    return f"Cost: +{hourly:.2f} USD per hour, about {hourly * _HOURS_A_MONTH:,.0f} USD a month"


def cluster_up(situation: FormSituation) -> Layout:
    """Return the form that restores a given backup, finishes a named cluster, or creates a new one."""
    if "backup" in situation.typed:
        return _restore_layout(situation)
    return _create_or_finish_layout(situation)


def _restore_layout(situation: FormSituation) -> Layout:
    """Return the form that creates a cluster from the backup that was typed or selected.

    If the backup is among the rows of a cluster's screen, that cluster is taken as its `original`. The form then
    suggests a name like `orders-restored`, and does not require subnets.
    """
    form = situation.form
    context = situation.connection.context
    backup_id = first(situation.typed, "backup")
    original = None
    if situation.cluster and backup_id in {getattr(row, "backup_id", "") for row in situation.rows}:
        original = situation.cluster
    suggested_name = _free_name(f"{original.name}-restored" if original and original.name else "restored", situation)
    subnets = subnets_field(situation, original)

    def layout(values: FieldValues) -> Form:
        meanings = {pick.value: pick.meaning for pick in form["backup"].picks}
        backup = replace(
            form["backup"], label="Backup", required=True, suggested=backup_id, help="A backup in state READY."
        )
        if meaning := meanings.get(first(values, "backup")):
            backup = replace(backup, remark=(Mark.REPORTED, meaning))
        anchor_help = "Needed only if neither the context nor a client host has the CA of the original."
        advanced = (
            replace(form["trust_anchor"], label="CA certificate", help=anchor_help),
            *(form[name] for name in ("hsm_type", "network_type", "retention", "tags", "peers", "switch_client")),
        )
        fields = (
            replace(_name_field(situation, values), suggested=suggested_name),
            _number_field(form["hsms"], values, label="HSMs", suggested="2"),
            backup,
            *_host_fields(context, values),
            with_conflict_remark(subnets, values),
            *(replace(field, rare=True) for field in advanced),
        )
        introduction = "The new cluster gets the backup's users and keys, and needs a client host of its own."
        cost = _cost_note(context, _parse_hsm_count(first(values, "hsms")))
        return replace(form, title="Restore to a new cluster", help=introduction, fields=fields, note=cost)

    return layout


def _host_fields(context: Context, values: FieldValues) -> tuple[Field, ...]:
    """Return the fields that choose the cluster's client hosts, and those that add a new host.

    All hosts may be taken, so a new one can be entered, but only in a named AWS context (`takes_new_hosts`).
    """
    hosts = Field(
        name=HOSTS,
        setting="cluster.*.clients",
        label="Client hosts",
        help="They will serve this cluster alone. If none is free, the plan offers one in use.",
        usual="free ones, or else one in use",
        picks=host_picks(context),
        several=True,
        hidden=len(context.clients) < 2 or first(values, "name") in context.cluster,
    )
    if not takes_new_hosts(context):
        return (hosts,)
    name = first(values, "host")
    is_known = any(client.name == name for client in context.clients)
    remark = None
    if is_known:
        remark = (Mark.BAD, "The context has this host; it is used if it serves no other cluster")
    host = Field(
        name="host",
        setting="clients.*.host",
        label="New client host",
        help="Needed if every host of the context serves another cluster. It is saved when the plan is applied.",
        usual="none: use a free host of the context",
        remark=remark,
    )
    return hosts, host, *(replace(field, hidden=is_known or not name) for field in new_host_fields(name))


def _create_or_finish_layout(situation: FormSituation) -> Layout:
    """Return the form for a new cluster; for an existing one, it shows only the fields of the remaining steps."""
    form = situation.form
    context = situation.connection.context
    given_name = first({**situation.typed, **situation.filled}, "name")
    existing = _find_cluster(given_name, situation)
    authorities = _ca_kind_picks(context, _ca_tokens(situation))
    has_roots = bool(context.hardware_roots)
    roots_usual = "that of the context" if has_roots else "needed to verify the HSM"
    subnets = replace(form["subnets"], hidden=True)
    title = "Finish the cluster"
    introduction = "Does all that is still missing before applications can use the cluster."
    if existing is None:
        subnets = subnets_field(situation, None)
        title = "New cluster"
        introduction = "Creates, initializes and activates a cluster, and sets up its users and client hosts."

    def layout(values: FieldValues) -> Form:
        if existing:
            values = {**values, "name": (given_name,)}
        is_new = existing is None and not first(values, "backup")
        will_sign = is_new or (existing is not None and needs_signature(existing))
        will_activate = is_new or (existing is not None and needs_activation(existing))
        name = replace(_name_field(situation, values), hidden=existing is not None)
        mode = replace(
            form["mode"],
            help="FIPS limits the algorithms. It cannot be changed later.",
            hidden=not is_new,
        )
        roots = [
            replace(
                form[root],
                setting="hardware_roots",
                label=label,
                usual=roots_usual,
                hidden=not will_sign,
                rare=has_roots,
            )
            for root, label in (("aws_root", "AWS root"), ("manufacturer_root", "Vendor root"))
        ]
        backup = replace(form["backup"], label="From backup", rare=True, hidden=existing is not None)
        own_ca = _own_ca_field(context, values)
        gets_table = True
        if named_cluster := _find_cluster(first(values, "name"), situation):
            has_table = named_cluster.name in context.cluster or named_cluster.cluster_id in context.cluster
            gets_table = needs_signature(named_cluster) and not has_table and "signed_cert" not in situation.typed
        creation_field_names = ("hsm_type", "network_type", "retention", "tags")
        fields = (
            name,
            _number_field(form["hsms"], values, label="HSMs", suggested="2"),
            mode.as_choice(_MODES),
            with_conflict_remark(subnets, values),
            *(
                replace(field, hidden=field.hidden or not will_sign)
                for field in _ca_fields(situation, authorities, values)
            ),
            replace(own_ca, hidden=own_ca.hidden or not (will_sign and gets_table)),
            *(replace(field, hidden=field.hidden or not gets_table) for field in _host_fields(context, values)),
            *roots,
            replace(form["sink"], hidden=not will_activate),
            backup,
            *(replace(form[field_name], rare=True, hidden=existing is not None) for field_name in creation_field_names),
            replace(form["second_sink"], hidden=not will_activate),
            replace(form["second_admin"], label="Second admin's name", hidden=not will_activate),
            replace(form["skip_identity"], hidden=not will_sign),
            *(form[field_name] for field_name in ("peers", "switch_client", "allow_unreachable")),
        )
        fixed: FieldValues = {}
        existing_hsm_count = 0
        if existing:
            fixed = {"name": (given_name,)}
            existing_hsm_count = len(existing.hsms)
        cost = _cost_note(context, _parse_hsm_count(first(values, "hsms")) - existing_hsm_count, existing_hsm_count)
        return replace(form, title=title, help=introduction, fields=fields, note=cost, fixed=fixed)

    return layout


def _find_cluster(name: str, situation: FormSituation) -> Cluster | None:
    clusters = (cluster for cluster in situation.clusters if cluster.state is not ClusterState.DELETED)
    return next((cluster for cluster in clusters if name and name in (cluster.name, cluster.cluster_id)), None)


def _free_name(name: str, situation: FormSituation) -> str:
    candidates = (name, *(f"{name}-{number}" for number in range(2, len(situation.clusters) + 2)))
    return next(candidate for candidate in candidates if _find_cluster(candidate, situation) is None)


def _name_field(situation: FormSituation, values: FieldValues) -> Field:
    remark = None
    if other := _find_cluster(first(values, "name"), situation):
        remark = (Mark.ATTENTION, f"{other.cluster_id} has this name; no new cluster is created")
    return replace(situation.form["name"], help="The cluster's Name tag, such as orders.", remark=remark)


def _ca_tokens(situation: FormSituation) -> tuple[Pick, ...]:
    """Return the places that can hold the CA's key: the context's tokens, and clusters usable as tokens."""
    picks = [Pick(token.name) for token in situation.connection.context.tokens]
    for cluster in situation.clusters:
        missing = missing_setting(situation.connection.context_of(cluster))
        if cluster.state.in_service and not missing:
            picks.append(Pick(cluster.cluster_id, cluster.name))
    return tuple(picks)


def _ca_kind_picks(context: Context, tokens: Sequence[Pick]) -> tuple[Pick, ...]:
    """Return the ways to sign the cluster's certificate. A new CA is offered only if the context has none."""
    picks = [Pick("files", "Key file")]
    if context.conveniences.own_secrets:
        picks.insert(0, Pick("lab", "The lab's"))
    elif tokens:
        picks.append(Pick("token", "In a cluster or token"))
    picks.append(Pick("offline", "Offline"))
    if not (context.customer_ca and context.customer_ca.exists()):
        picks.append(Pick("new", "Create one"))
    return tuple(picks)


def _ca_fields(situation: FormSituation, authorities: Sequence[Pick], values: FieldValues) -> Iterator[Field]:
    """Yield the choice of the CA and the fields of every kind; only those of the chosen kind are shown.

    The kinds are `files` (a key file), `token` (a key in a cluster or token), `offline` (the CSR is signed elsewhere),
    `new` (hsmctl creates a CA) and `lab`.

    Args:
        authorities: The kinds to offer; the first is the default.
    """
    form = situation.form
    context = situation.connection.context
    typed_kinds = {"ca_token": "token", "ca_key_out": "new", "trust_anchor": "offline", "ca_key": "files"}
    default_kind = next((kind for name, kind in typed_kinds.items() if name in situation.typed), authorities[0].value)
    chosen_kind = first(values, "ca") or default_kind
    certificate = ""
    if context.customer_ca and FILES.ask(str(context.customer_ca), os.path.exists, unknown=False):
        certificate = str(context.customer_ca)
    name = first(values, "name") or "cluster"
    ca_help = "The CA that signs the cluster's certificate. It can never be changed."
    yield Field(name="ca", label="CA", help=ca_help).as_choice(authorities, default_kind)
    tokens = _ca_tokens(situation)
    yield replace(form["ca_token"], picks=tokens, required=True, rare=False, hidden=chosen_kind != "token")
    key = replace(form["ca_key"], kind=FieldKind.FILE, required=True, hidden=chosen_kind not in ("files", "token"))
    if chosen_kind == "token":
        yield replace(key, kind=FieldKind.TEXT, help="Label or URI of the CA's key there.")
    else:
        yield replace(key, help="The CA's encrypted private key (PEM).")
    yield replace(form["ca_cert"], suggested=certificate, required=chosen_kind == "files", hidden=key.hidden)
    yield replace(
        form["ca_key_out"], suggested=f"{name}-ca.key", written=True, required=True, hidden=chosen_kind != "new"
    )
    yield replace(form["ca_name"], hidden=chosen_kind != "new")
    is_offline = chosen_kind == "offline"
    yield replace(form["trust_anchor"], label="CA chain", suggested=certificate, required=True, hidden=not is_offline)
    is_awaited = "signed_cert" in situation.typed
    signed_usual = "" if is_awaited else "none yet: write the CSR and stop"
    yield replace(form["signed_cert"], usual=signed_usual, required=is_awaited, hidden=not is_offline)
    yield replace(form["csr_out"], hidden=is_awaited or not is_offline)
    for field_name in ("ca_passphrase_file", "accept_software_ca"):
        yield replace(form[field_name], hidden=chosen_kind not in ("files", "new"))


def _own_ca_field(context: Context, values: FieldValues) -> Field:
    """Return the field for the cluster's own CA file, shown only if its CA differs from the context's.

    It also stays hidden if the cluster has a table already, if the context is unnamed or the lab's, or if the context's
    CA file does not exist yet and so is free for this CA. `FILES.ask` tests that without blocking on a hung folder.
    """
    field = Field(
        name=CA_FILE,
        setting="*customer_ca",
        label="Keep its CA in",
        help="This cluster's customer_ca; the plan writes the file.",
    )
    name = first(values, "name")
    context_ca_path = context.customer_ca
    chosen_ca_path = first(values, "trust_anchor") or first(values, "ca_cert")
    if context_ca_path is None or chosen_ca_path in ("", str(context_ca_path)) or name in context.cluster:
        return replace(field, hidden=True)
    is_taken = takes_new_hosts(context) and FILES.ask(str(context_ca_path), os.path.exists, unknown=False)
    suggested = str(context_ca_path.with_name(f"{quote(name, safe='')}-ca.pem"))
    return replace(field, kind=FieldKind.FILE, written=True, suggested=suggested, hidden=not is_taken)
