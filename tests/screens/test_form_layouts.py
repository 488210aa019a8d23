"""What the form of each command asks, offers and passes on, without a running app."""

import re
from collections.abc import Iterator
from dataclasses import replace
from decimal import Decimal
from importlib import import_module
from pathlib import Path

import pytest
from support.world import CLUSTER, ZONES, World, lab_context, three_hsms

from hsmctl.app import forms
from hsmctl.app.form_fields import FieldKind, FieldValues, Form, command_line, prepare_initial_form
from hsmctl.app.root import MODULES
from hsmctl.aws.cluster import Backup, BackupState, ClusterState
from hsmctl.base.errors import UsageError
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.cli.verb import Noun, Verb
from hsmctl.host.rules.user import HsmUser
from hsmctl.screens.forms.dependent_fields import ALTERNATIVES, NEEDS
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.registry import layout_for

pytestmark = pytest.mark.extended

ORDINARY = replace(lab_context(), kind=ContextKind.AWS, name="prod", subnets={"eu-central-1a": "subnet-a"})
READY = Backup(backup_id="backup-ready", state=BackupState.READY, cluster_id=CLUSTER)
DELETED = Backup(backup_id="backup-deleted", state=BackupState.PENDING_DELETION, cluster_id=CLUSTER)


def _situation(command: str, context: Context | None = None, **facts: object) -> FormSituation:
    world = World()
    world.plane.backups = lambda *_: (READY, DELETED)
    cluster = replace(three_hsms(), hsms=three_hsms().hsms[:2], tags={"Name": "orders"})
    form = forms.form(command.split())
    filled = {"cluster": (CLUSTER,)} if form.field("cluster") else {}
    known = {"cluster": cluster, "clusters": (cluster,), "filled": filled, **facts}
    return FormSituation(form=form, connection=world.hsmctl(context), **known)


def _filled_in(situation: FormSituation, **typed: str) -> tuple[Form, str]:
    """The form after typing, and its command line."""
    given: FieldValues = {**situation.filled, **situation.typed, **{name: (text,) for name, text in typed.items()}}
    form = prepare_initial_form(layout_for(situation), given)
    values = {**{field.name: (field.preset,) for field in form.shown}, **given}
    form.check(values)
    return form, command_line(situation.form, form.arguments(values)).removeprefix("hsmctl ")


def _usual(form: Form) -> list[str]:
    return [field.label for field in form.shown if not field.rare]


def test_adding_an_hsm_shows_the_count_of_each_az_and_the_cost() -> None:
    situation = _situation("hsm add", replace(lab_context(), price_per_hour=Decimal("1.60")))
    form, line = _filled_in(situation)
    assert [pick.meaning for pick in form["zones"].picks[1:]] == ["1 HSM", "1 HSM", "0 HSMs"]
    assert line == f"hsm add {CLUSTER}"
    assert _filled_in(situation, count="3")[1] == f"hsm add {CLUSTER} --count 3"
    form, line = _filled_in(situation, zones=ZONES[0], count="2")
    assert line == f"hsm add {CLUSTER} --zone {ZONES[0]} --zone {ZONES[0]}"
    assert form.note == "Cost: +3.20 USD per hour, about 2,336 USD a month"


@pytest.mark.parametrize("count", ["0", "33", "two", "-1"])
def test_a_wrong_number_for_one_az_does_not_become_one_hsm_anywhere(count: str) -> None:
    with pytest.raises(UsageError, match="from 1 to 32"):
        _filled_in(_situation("hsm add"), zones=ZONES[0], count=count)


def test_a_restore_suggests_a_free_name_and_asks_for_no_ca() -> None:
    situation = _situation("cluster up", ORDINARY, typed={"backup": (READY.backup_id,)}, rows=(READY,))
    form, line = _filled_in(situation)
    assert _usual(form) == ["Name", "HSMs", "Backup", "New client host"]
    assert line == "cluster up orders-restored --hsms 2 --from-backup backup-ready"
    copy = replace(three_hsms(), cluster_id="cluster-copy", tags={"Name": "orders-restored"})
    assert _filled_in(replace(situation, clusters=(*situation.clusters, copy)))[0]["name"].preset == "orders-restored-2"


def test_a_restore_can_bring_a_new_client_host_of_its_own() -> None:
    context = replace(ORDINARY, clients=(ClientEntry(name="app1", host="10.0.0.7"),))
    typed = {"backup": (READY.backup_id,)}
    situation = _situation("cluster up", context, typed=typed)
    form, line = _filled_in(situation, host="app3")
    assert _usual(form)[-3:] == ["SSH to", "Instance", "Use sudo"]
    assert "app3" not in line
    with pytest.raises(UsageError, match="has this host"):
        _filled_in(situation, host="app1")
    assert "New client host" not in _usual(_filled_in(_situation("cluster up", typed=typed))[0])


def test_a_new_cluster_says_where_its_password_goes_and_costs_no_further_hsms() -> None:
    situation = _situation("cluster up", replace(ORDINARY, passwords={}, hardware_roots=(Path("roots"),)))
    form, _ = _filled_in(situation, name="pay", ca="new")
    assert {"Admin's password", "Place"} <= set(_usual(form))
    assert form.note.startswith("Cost: 2 HSMs")


def test_a_new_password_is_typed_or_stored_without_the_syntax_of_a_place() -> None:
    situation = _situation("user change-password", filled={"cluster": (CLUSTER,), "name": ("bob",)})
    form, line = _filled_in(situation)
    assert _usual(form) == ["Password"]
    assert line == f"user change-password bob --cluster {CLUSTER}"
    assert "--sink ssm:/hsm/orders/bob" in _filled_in(situation, store="ssm")[1]
    assert "file:" not in str([(field.help, field.usual) for field in form.fields])
    typed = replace(situation, typed={"sink": ("file:new",)})
    assert "--sink file:new" in _filled_in(typed)[1]


def test_a_new_cluster_passes_on_only_the_fields_of_the_chosen_ca() -> None:
    situation = _situation("cluster up", replace(ORDINARY, customer_ca=None, hardware_roots=(Path("roots"),)))
    _, line = _filled_in(situation, name="pay", ca="new", ca_key="left-over.key")
    assert "--ca-key-out pay-ca.key" in line
    assert "left-over" not in line
    with pytest.raises(UsageError, match="CA key: a value is required"):
        _filled_in(situation, name="pay")


def test_an_active_cluster_is_finished_without_questions_about_its_creation() -> None:
    form, line = _filled_in(_situation("cluster up", ORDINARY, filled={"name": ("orders",)}), hsms="3")
    assert (_usual(form), line) == (["HSMs"], "cluster up orders --hsms 3")
    assert "1 more HSM" in form.note


def test_a_new_user_gets_a_place_for_its_password_and_no_name_that_is_taken() -> None:
    situation = _situation("user create", rows=(HsmUser(name="bob", role="admin", locked="false"),))
    assert _filled_in(situation, name="alice")[1] == f"user create alice --role crypto-user --cluster {CLUSTER}"
    assert "--sink ssm:/hsm/orders/alice" in _filled_in(situation, name="Alice", store="ssm")[1]
    for name, why in (("Bob", "exists"), ("a-b", "letters")):
        with pytest.raises(UsageError, match=why):
            _filled_in(situation, name=name)


def test_what_was_typed_is_kept_although_the_job_does_not_ask_for_it() -> None:
    situation = _situation("user create", typed={"sink": ("file:/secret",)})
    assert "--sink file:/secret" in _filled_in(situation, name="alice")[1]


def test_hosts_azs_and_the_backups_that_fit_are_picked_in_generated_forms() -> None:
    context = replace(lab_context(), clients=(ClientEntry(name="app1", host="10.0.0.7"),))

    def offered(command: str, name: str) -> list[str]:
        return [pick.value for pick in layout_for(_situation(command, context))({})[name].offered]

    assert offered("net probe", "typed_clients") == offered("client add", "host") == ["app1"]
    assert layout_for(_situation("quorum sign"))({})["key"].kind is FieldKind.FILE
    assert offered("key csr", "hosts") == []
    assert offered("cluster what-if", "zone") == list(ZONES)
    assert offered("backup copy", "backup") == [READY.backup_id]
    assert offered("backup restore", "backup") == [DELETED.backup_id]


def test_a_backup_is_copied_to_another_region_that_aws_has() -> None:
    situation = _situation("backup copy")
    situation.connection.aws.regions = lambda: ["ap-south-1", "eu-central-1", "eu-west-1"]
    assert [pick.value for pick in layout_for(situation)({})["target"].picks] == ["eu-west-1", "ap-south-1"]


def test_a_field_that_another_one_rules_out_is_hidden_and_not_passed_on() -> None:
    situation = _situation("cluster scale")
    assert _usual(_filled_in(situation)[0]) == ["Total", "Per AZ"]
    assert _usual(_filled_in(situation, per_zone="2")[0]) == ["Per AZ"]
    situation = _situation("sync diff", ORDINARY)
    generated_form = layout_for(situation, at_once=True)
    assert "Confirm" in _usual(generated_form({"deep": ("yes",)}))
    assert generated_form({}).arguments({"yes": ("yes",)})["yes"] == ()


def test_the_dependent_fields_exist() -> None:
    for command, groups in ALTERNATIVES.items():
        assert set(" ".join(groups).split()) <= {field.name for field in forms.form(command.split()).fields}
    for command, needs in NEEDS.items():
        assert {*needs, *needs.values()} <= {field.name for field in forms.form(command.split()).fields}


def test_the_titles_and_labels_of_all_commands_are_english() -> None:
    misspelled = re.compile(r"[_|]|\b(?i:arn|aws|az|azs|ca|cidr|csr|hsm|hsms|iam|id|ip|kms|mac|mfa|mtls|url|vpc)\b")
    for name, module in MODULES.items():
        for path in _paths(import_module(module).noun, (name,)):
            form = forms.form(path)
            labels = [field.label for field in form.fields]
            assert len(set(labels)) == len(labels), path
            for text in (form.title, *labels):
                for word in misspelled.findall(text):
                    assert word.removesuffix("s").isupper() or word == "mTLS", (path, text)


def _paths(command: Noun | Verb | None, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    if isinstance(command, Noun):
        for name in command.list_commands(None):
            yield from _paths(command.get_command(None, name), (*path, name))
    else:
        yield path


@pytest.mark.parametrize(("table", "is_asked"), [("billing", True), ("orders", False), (CLUSTER, False)])
def test_hosts_are_chosen_only_for_a_cluster_without_a_table(table: str, is_asked) -> None:
    hosts = (ClientEntry(name="app1"), ClientEntry(name="app2"))
    context = replace(ORDINARY, clients=hosts, cluster={table: ClusterEntry()})
    unfinished = replace(three_hsms(), state=ClusterState.UNINITIALIZED, tags={"Name": "orders"})
    layout = layout_for(_situation("cluster up", context, clusters=(unfinished,), filled={"name": (CLUSTER,)}))
    assert ("Client hosts" in _usual(layout({}))) == is_asked
