"""The forms that buy HSMs: add some, create a cluster, restore one from a backup."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from urllib.parse import quote

from hsmctl.screens.forms.access import new_host_fields, takes_new_hosts
from hsmctl.screens.forms.generated import generated
from hsmctl.screens.forms.job import Situation
from hsmctl.screens.forms.picks import host_picks, subnet_pick, zone_picks
from hsmctl.screens.state.file_lookups import FILES
from hsmctl.screens.state.typed_settings import CA_FILE, HOSTS

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, Layout, Pick, first
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context
from hsmctl.base.text_format import counted
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.initialization.rules.up_steps import needs_activation, needs_signature
from hsmctl.token.replicas import missing_setting

_BALANCED = "balanced"
_HOURS_A_MONTH = 730
_MOST_HSMS = 32
_MODES = (Pick("fips", "FIPS"), Pick("non_fips", "Non-FIPS"))
_SINK_HELP = "Where the generated password is saved. hsmctl asks for it until the context names it as passwords.admin."


def add_hsm(situation: Situation) -> Layout:
    """Ask for the AZ and the number, and show what the HSMs cost."""
    form = situation.form
    cluster = situation.cluster
    if cluster is None or "cluster" not in situation.filled or len(situation.typed.get("zones", ())) > 1:
        return generated(situation)
    is_first = cluster.state is ClusterState.UNINITIALIZED
    context = situation.context

    def layout(values: FieldValues) -> Form:
        count = _count(first(values, "count") or "1")
        chosen = first(values, "zones") or _BALANCED
        balanced = Pick(_BALANCED, "Balanced", "the plan names the AZ")
        zones = replace(form["zones"], label="AZ", help="Balanced takes the AZs with the fewest HSMs.")
        number = _number_field(form["count"], values, label="Number", suggested="1")
        number = replace(number, default="1", help="They are created one after the other.", hidden=is_first)
        fixed: FieldValues = {"zones": ()}
        if chosen != _BALANCED:
            fixed = {"zones": (chosen,) * count, "count": ()}
        return replace(
            form,
            help=f"{cluster.name or cluster.cluster_id} has {counted(len(cluster.hsms), 'HSM')}.",
            fields=(zones.choosing((balanced, *zone_picks(cluster))), number),
            note=_cost(context, count, len(cluster.hsms)),
            fixed=fixed,
        )

    return layout


def _count(text: str) -> int:
    """Return the number of HSMs that was typed; 0 if it is none."""
    if re.fullmatch(r"[0-9]{1,2}", text) and int(text) <= _MOST_HSMS:
        return int(text)
    return 0


def _number_field(field: Field, values: FieldValues, *, label: str, suggested: str) -> Field:
    text = first(values, field.name)
    remark = None
    if text and not _count(text):
        remark = (Mark.BAD, f"Type a number from 1 to {_MOST_HSMS}")
    return replace(field, label=label, suggested=suggested, required=True, usual="", remark=remark, check=lambda _: "")


def _cost(context: Context, count: int, present: int = 0) -> str:
    """Return what so many new HSMs cost in a cluster that has `present` ones."""
    if count <= 0:
        return ""
    if context.price_per_hour is None:
        noun = "more HSM" if present else "HSM"
        return f"Cost: {counted(count, noun)}, billed by the hour"
    hourly = count * context.price_per_hour
    return f"Cost: +{hourly:.2f} USD per hour, about {hourly * _HOURS_A_MONTH:,.0f} USD a month"


def cluster_up(situation: Situation) -> Layout:
    """Restore a cluster from the backup that is given, finish the cluster that is named, or create a new one."""
    if "backup" in situation.typed:
        return _restore(situation)
    return _create(situation)


def _restore(situation: Situation) -> Layout:
    form = situation.form
    context = situation.connection.context
    backup_id = first(situation.typed, "backup")
    original = None
    if situation.cluster and backup_id in {getattr(row, "backup_id", "") for row in situation.rows}:
        original = situation.cluster
    suggested_name = _free_name(f"{original.name}-restored" if original and original.name else "restored", situation)
    subnets = _subnets_field(situation, original)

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
            subnets,
            *(replace(field, rare=True) for field in advanced),
        )
        about = "The new cluster gets the backup's users and keys, and needs a client host of its own."
        cost = _cost(context, _count(first(values, "hsms")))
        return replace(form, title="Restore to a new cluster", help=about, fields=fields, note=cost)

    return layout


def _host_fields(context: Context, values: FieldValues) -> tuple[Field, ...]:
    """Ask which hosts serve the cluster, and offer to add one: those of the context may all serve other clusters."""
    hosts = Field(
        name=HOSTS,
        setting="cluster.*.clients",
        label="Client hosts",
        help="They will serve this cluster alone.",
        usual="all that are free",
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


def _create(situation: Situation) -> Layout:
    form = situation.form
    context = situation.connection.context
    given_name = first({**situation.typed, **situation.filled}, "name")
    existing = _find_cluster(given_name, situation)
    own_secrets = context.conveniences.own_secrets
    authorities = _authorities(context, _ca_tokens(situation))
    has_roots = bool(context.hardware_roots)
    roots_usual = "that of the context" if has_roots else "needed to verify the HSM"
    subnets = replace(form["subnets"], hidden=True)
    title = "Finish the cluster"
    about = "Does all that is still missing before applications can use the cluster."
    if existing is None:
        subnets = _subnets_field(situation, None)
        title = "New cluster"
        about = "Creates, initializes and activates a cluster, and sets up its users and client hosts."

    def layout(values: FieldValues) -> Form:
        if existing:
            values = {**values, "name": (given_name,)}
        is_new = existing is None and not first(values, "backup")
        signs = is_new or (existing is not None and needs_signature(existing))
        activates = is_new or (existing is not None and needs_activation(existing))
        name = replace(_name_field(situation, values), hidden=existing is not None)
        mode = replace(
            form["mode"],
            help="FIPS limits the algorithms. It cannot be changed later.",
            hidden=not is_new,
        )
        roots = [
            replace(
                form[root], setting="hardware_roots", label=label, usual=roots_usual, hidden=not signs, rare=has_roots
            )
            for root, label in (("aws_root", "AWS root"), ("manufacturer_root", "Vendor root"))
        ]
        sink = replace(
            form["sink"],
            setting="*passwords.admin",
            label="Save admin password",
            help=_SINK_HELP,
            hidden=not activates,
            rare=True,
        )
        if not (own_secrets or "admin" in context.passwords):
            sink = replace(sink, rare=False, required=True, suggested="secretsmanager:hsm/{cluster}/admin")
        backup = replace(form["backup"], label="From backup", rare=True, hidden=existing is not None)
        own_ca = _own_ca_field(context, values)
        gets_table = True
        if named := _find_cluster(first(values, "name"), situation):
            has_table = named.name in context.cluster or named.cluster_id in context.cluster
            gets_table = needs_signature(named) and not has_table and "signed_cert" not in situation.typed
        of_creation = ("hsm_type", "network_type", "retention", "tags")
        fields = (
            name,
            _number_field(form["hsms"], values, label="HSMs", suggested="2"),
            mode.choosing(_MODES),
            subnets,
            *(replace(field, hidden=field.hidden or not signs) for field in _ca_fields(situation, authorities, values)),
            replace(own_ca, hidden=own_ca.hidden or not (signs and gets_table)),
            *(replace(field, hidden=field.hidden or not gets_table) for field in _host_fields(context, values)),
            *roots,
            sink,
            backup,
            *(replace(form[each], rare=True, hidden=existing is not None) for each in of_creation),
            *(replace(form[each], hidden=not activates) for each in ("second_sink", "second_admin")),
            replace(form["skip_identity"], hidden=not signs),
            *(form[each] for each in ("peers", "switch_client", "allow_unreachable")),
        )
        fixed: FieldValues = {}
        present = 0
        if existing:
            fixed = {"name": (given_name,)}
            present = len(existing.hsms)
        cost = _cost(context, _count(first(values, "hsms")) - present, present)
        return replace(form, title=title, help=about, fields=fields, note=cost, fixed=fixed)

    return layout


def _find_cluster(name: str, situation: Situation) -> Cluster | None:
    clusters = (cluster for cluster in situation.clusters if cluster.state is not ClusterState.DELETED)
    return next((cluster for cluster in clusters if name and name in (cluster.name, cluster.cluster_id)), None)


def _free_name(name: str, situation: Situation) -> str:
    candidates = (name, *(f"{name}-{number}" for number in range(2, len(situation.clusters) + 2)))
    return next(candidate for candidate in candidates if _find_cluster(candidate, situation) is None)


def _name_field(situation: Situation, values: FieldValues) -> Field:
    remark = None
    if other := _find_cluster(first(values, "name"), situation):
        remark = (Mark.ATTENTION, f"{other.cluster_id} has this name; no new cluster is created")
    return replace(situation.form["name"], help="The cluster's Name tag, such as orders.", remark=remark)


def _subnets_field(situation: Situation, original: Cluster | None) -> Field:
    """Fold the subnets if they are known; else list those of the region."""
    field = replace(
        situation.form["subnets"], setting="subnets", label="Subnets", help="One subnet in each AZ, all in one VPC."
    )
    if situation.connection.context.subnets:
        return replace(field, rare=True, usual="those of the context")
    if original:
        return replace(field, rare=True, usual="those of the original")
    try:
        subnets = situation.connection.use(AwsClusterPlacement).subnets(["subnet-*"])  # a filter of EC2
    except HsmctlError:
        subnets = ()
    by_vpc = sorted(subnets, key=lambda subnet: (subnet.vpc_id, subnet.zone))
    picks = tuple(subnet_pick(subnet) for subnet in by_vpc)
    return replace(field, picks=picks, required=bool(picks) and "backup" not in situation.typed)


def _ca_tokens(situation: Situation) -> tuple[Pick, ...]:
    """Return the tokens that can hold the CA's key: the entries, and clusters that need none."""
    picks = [Pick(token.name) for token in situation.connection.context.tokens]
    for cluster in situation.clusters:
        missing = missing_setting(situation.connection.context_of(cluster))
        if cluster.state.in_service and not missing:
            picks.append(Pick(cluster.cluster_id, cluster.name))
    return tuple(picks)


def _authorities(context: Context, tokens: Sequence[Pick]) -> tuple[Pick, ...]:
    """Return the ways to sign the cluster's certificate. A context that has a CA's certificate takes no new CA."""
    picks = [Pick("files", "Key file")]
    if context.conveniences.own_secrets:
        picks.insert(0, Pick("lab", "The lab's"))
    elif tokens:
        picks.append(Pick("token", "In a cluster or token"))
    picks.append(Pick("offline", "Offline"))
    if not (context.customer_ca and context.customer_ca.exists()):
        picks.append(Pick("new", "Create one"))
    return tuple(picks)


def _ca_fields(situation: Situation, authorities: Sequence[Pick], values: FieldValues) -> Iterator[Field]:
    """Yield the choice of the CA and the fields of every kind; only those of the chosen kind are shown."""
    form = situation.form
    context = situation.connection.context
    typed_kinds = {"ca_token": "token", "ca_key_out": "new", "trust_anchor": "offline", "ca_key": "files"}
    usual = next((kind for name, kind in typed_kinds.items() if name in situation.typed), authorities[0].value)
    chosen = first(values, "ca") or usual
    certificate = ""
    if context.customer_ca and FILES.ask(str(context.customer_ca), os.path.exists, unknown=False):
        certificate = str(context.customer_ca)
    name = first(values, "name") or "cluster"
    ca_help = "The CA that signs the cluster's certificate. It can never be changed."
    yield Field(name="ca", label="CA", help=ca_help).choosing(authorities, usual)
    tokens = _ca_tokens(situation)
    yield replace(form["ca_token"], picks=tokens, required=True, rare=False, hidden=chosen != "token")
    key = replace(form["ca_key"], kind=FieldKind.FILE, required=True, hidden=chosen not in ("files", "token"))
    if chosen == "token":
        yield replace(key, kind=FieldKind.TEXT, help="Label or URI of the CA's key there.")
    else:
        yield replace(key, help="The CA's encrypted private key (PEM).")
    yield replace(form["ca_cert"], suggested=certificate, required=chosen == "files", hidden=key.hidden)
    yield replace(form["ca_key_out"], suggested=f"{name}-ca.key", written=True, required=True, hidden=chosen != "new")
    yield replace(form["ca_name"], hidden=chosen != "new")
    is_offline = chosen == "offline"
    yield replace(form["trust_anchor"], label="CA chain", suggested=certificate, required=True, hidden=not is_offline)
    is_awaited = "signed_cert" in situation.typed
    signed_usual = "" if is_awaited else "none yet: write the CSR and stop"
    yield replace(form["signed_cert"], usual=signed_usual, required=is_awaited, hidden=not is_offline)
    yield replace(form["csr_out"], hidden=is_awaited or not is_offline)
    for each in ("ca_passphrase_file", "accept_software_ca"):
        yield replace(form[each], hidden=chosen not in ("files", "new"))


def _own_ca_field(context: Context, values: FieldValues) -> Field:
    """Ask for a file of its own if the cluster gets another CA than the context has."""
    field = Field(
        name=CA_FILE,
        setting="*customer_ca",
        label="Keep its CA in",
        help="This cluster's customer_ca; the plan writes the file.",
    )
    name = first(values, "name")
    shared = context.customer_ca
    chosen = first(values, "trust_anchor") or first(values, "ca_cert")
    if shared is None or chosen in ("", str(shared)) or name in context.cluster:
        return replace(field, hidden=True)
    is_taken = takes_new_hosts(context) and FILES.ask(str(shared), os.path.exists, unknown=False)
    suggested = str(shared.with_name(f"{quote(name, safe='')}-ca.pem"))
    return replace(field, kind=FieldKind.FILE, written=True, suggested=suggested, hidden=not is_taken)
