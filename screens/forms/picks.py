"""Supplies the lists from which a form's field can be picked: client hosts, backups, AZs, clusters, keys.

`with_picks` adds the lists to a command's fields once, on a thread, before the form opens. The values come from the
settings, from AWS, or from what the screen has listed.
"""

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldKind, Form, Pick
from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.settings import Context
from hsmctl.base.text_format import age, pluralize
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.state.commands.command import ArgumentKind

_KINDS: Mapping[str, ArgumentKind] = {
    "backup": ArgumentKind.BACKUP,
    "client": ArgumentKind.CLIENT,
    "CLIENT": ArgumentKind.CLIENT,
    "BACKUP": ArgumentKind.BACKUP,
    "ID|ARN": ArgumentKind.BACKUP,
    "cluster": ArgumentKind.CLUSTER,
    "hsm": ArgumentKind.HSM,
    "key": ArgumentKind.KEY,
    "replica": ArgumentKind.TOKEN,
    "TOKEN": ArgumentKind.TOKEN,
    "REGION": ArgumentKind.REGION,
    "USER": ArgumentKind.USER,
    "ZONE": ArgumentKind.ZONE,
}
"""The kind of value by a field's `takes`, which is the completion or placeholder that its option declares."""
_NEW_NAMES = (("client", "add", "host"), ("user", "create", "name"))
"""The fields, each after its command's words, that accept a new name besides the listed ones."""
LISTED = (ArgumentKind.HSM, ArgumentKind.KEY, ArgumentKind.TOKEN, ArgumentKind.USER)
"""The kinds whose values come from the screen."""


def argument_kind(form: Form, field: Field) -> ArgumentKind:
    """Return the kind of value that a field takes."""
    if field.kind is FieldKind.FILE:
        return ArgumentKind.PATH
    if field.name in ("name", "user", "admin") and form.path[0] in ("user", "quorum"):
        return ArgumentKind.USER
    if field.name == "backup":
        return ArgumentKind.BACKUP
    return _KINDS.get(field.takes, ArgumentKind.NOTHING)


def with_picks(situation: FormSituation) -> Form:
    """Return the form with a list of choices in each text field that the screen has not filled. It may ask AWS."""
    form = situation.form
    fields = []
    for field in form.fields:
        if _may_be_file(form, field):
            fields.append(replace(field, kind=FieldKind.FILE))
        elif field.kind is FieldKind.TEXT and field.name not in situation.filled:
            picks = _picks(situation, argument_kind(form, field))
            fields.append(replace(field, picks=picks, takes_new=(*form.path, field.name) in _NEW_NAMES))
        else:
            fields.append(field)
    return replace(form, fields=tuple(fields))


def _may_be_file(form: Form, field: Field) -> bool:
    """Return whether a text field usually names a file, although its command takes other values too.

    For example, `key` in `posture report` is the signer's private key: a PEM file, or else a PKCS#11 URI.
    """
    if field.name == "key":
        return form.path[0] in ("posture", "quorum", "recovery", "user")
    return (form.path[0], field.name) in (("cluster", "ca_key"), ("mtls", "file"))


def _picks(situation: FormSituation, kind: ArgumentKind) -> tuple[Pick, ...]:
    if kind is ArgumentKind.CLIENT:
        return host_picks(situation.context)
    if kind is ArgumentKind.ZONE and situation.cluster:
        return zone_picks(situation.cluster)
    if kind is ArgumentKind.BACKUP:
        return backup_picks(situation)
    if kind is ArgumentKind.REGION:
        return _region_picks(situation)
    if kind is ArgumentKind.CLUSTER:
        return tuple(Pick(cluster.cluster_id, meaning=cluster.name) for cluster in situation.clusters)
    zones = {hsm.hsm_id: hsm.zone for cluster in situation.clusters for hsm in cluster.hsms}
    return tuple(Pick(value, meaning=zones.get(value, "")) for value in situation.listed.get(kind, ()))


def _region_picks(situation: FormSituation) -> tuple[Pick, ...]:
    """Return the other regions that the account has enabled, those of the same area first."""
    try:
        current_region = situation.connection.account.region
        regions = sorted(
            situation.connection.aws.regions(), key=lambda region: (region[:2] != current_region[:2], region)
        )
    except HsmctlError:
        return ()
    return tuple(Pick(region) for region in regions if region != current_region)


def host_picks(context: Context) -> tuple[Pick, ...]:
    """Return the client hosts of a context, each with its address and its identity in AWS."""
    picks = []
    for client in context.clients:
        facts = dict.fromkeys(fact for fact in (client.host, client.source) if fact and fact != client.name)
        picks.append(Pick(client.name, meaning=" · ".join(facts)))
    return tuple(picks)


def zone_picks(cluster: Cluster) -> tuple[Pick, ...]:
    """Return the AZs in which the cluster has a subnet, each with its number of HSMs."""
    hsms = cluster.hsms_by_zone()
    return tuple(Pick(zone, meaning=pluralize(len(hsms[zone]), "HSM")) for zone in sorted(cluster.subnets))


def backup_picks(situation: FormSituation) -> tuple[Pick, ...]:
    """Return the region's backups that fit the command, newest first. If AWS does not list them, an ID can be typed."""
    wanted_state = BackupState.READY
    if situation.form.path == ("backup", "restore"):
        wanted_state = BackupState.PENDING_DELETION
    try:
        backups = situation.connection.aws.plane.backups()
    except HsmctlError:
        return ()
    newest_first = sorted(backups, key=lambda backup: str(backup.created), reverse=True)
    return tuple(backup_pick(situation, backup) for backup in newest_first if backup.state is wanted_state)


def backup_pick(situation: FormSituation, backup: Backup) -> Pick:
    """Return a backup with its cluster and its age."""
    names = {cluster.cluster_id: cluster.name for cluster in situation.clusters}
    cluster_id = backup.cluster_id or backup.source_cluster
    facts = [names.get(cluster_id) or cluster_id]
    if backup.created:
        facts.append(f"{backup.created:%Y-%m-%d %H:%M}, {age(situation.connection.clock.now(), backup.created)} old")
    return Pick(backup.backup_id, meaning=" · ".join(filter(None, facts)))
