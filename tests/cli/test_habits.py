"""What people type from habit, because aws and kubectl take it."""

import logging

import click
import pytest
from support.command_parameters import EVERY
from support.command_run import hsmctl
from support.world import CLUSTER, World

from hsmctl.app.other_tools import _PHRASES
from hsmctl.base.errors import ExitCode
from hsmctl.screens import named_screen

VERBS = {path: verb for path, verb, _ in EVERY}
ABOUT_SOMETHING_ELSE = (
    *("backup", "completion", "config", "explain", "help", "iam", "integration", "journal", "kms key", "lab", "login"),
    *("cluster create", "cluster list", "metrics", "operation", "posture diff", "posture verify", "quorum sign"),
    *("sync diff", "team"),
)
OTHER_CLUSTER = "cluster-zzzzzzzzzzz"


@pytest.mark.parametrize("command", ["--json cluster list", "cluster list --json"])
def test_json_is_short_for_the_format(command):
    assert hsmctl(World(), *command.split()).document["schema"] == "hsmctl/cluster.list@1"


def test_a_usage_error_is_json_too():
    assert hsmctl(World(), "--json", "clusters").err.startswith('{"error"')


def test_debug_logs_everything():
    hsmctl(World(), "cluster", "list", "--debug")
    assert logging.getLogger("hsmctl").level == logging.DEBUG


@pytest.mark.parametrize("noun", ["cluster", "hsm", "backup", "key", "user"])
def test_no_headers_leaves_out_only_the_heading(noun):
    lines = hsmctl(World(), noun, "list").out.splitlines()
    other_lines = [line for line in lines if not line.isupper()]
    assert len(other_lines) == len(lines) - 1
    assert hsmctl(World(), noun, "list", "--no-headers").out.splitlines() == other_lines


@pytest.mark.parametrize(("options", "current"), [((), "prod"), (("-c", "dev"), "dev")])
def test_the_list_of_contexts_marks_the_current_one(tmp_path, options, current):
    (tmp_path / "config.toml").write_text('default_context = "prod"\n[context.dev]\n[context.prod]\n')
    ran = hsmctl(World(), "config", "get-contexts", *options, folder=tmp_path)
    assert [line.split()[1] for line in ran.out.splitlines() if line.startswith("*")] == [current]


def test_help_searches_the_manual_and_lists_headings_first():
    best, *_ = hsmctl(World(), "help", "mfa", "--json").document["data"]
    assert "MFA" in best["heading"]


@pytest.mark.parametrize(
    ("words", "section"),
    [
        ("laptop", "keys: Set up"),
        ("workstations", "keys: Set up"),
        ("passwords CI", "passwords: Store passwords for unattended use"),
        ("k8s docker", "client-hosts: Kubernetes and Docker"),
    ],
)
def test_help_finds_a_section_by_other_words(words, section):
    assert hsmctl(World(), "help", *words.split()).out.splitlines()[0] == section


def test_help_does_not_take_two_letters_for_the_beginning_of_a_word():
    assert hsmctl(World(), "help", "qu").code == ExitCode.USAGE


@pytest.mark.parametrize("path", VERBS)
def test_a_command_about_a_cluster_takes_both_options(path):
    verb = VERBS[path]
    names = {name for parameter in verb.get_params(click.Context(verb)) for name in parameter.opts}
    assert "--cluster" in names or path.startswith(ABOUT_SOMETHING_ELSE)
    assert ("--cluster-id" in names) == ("--cluster" in names)


@pytest.mark.parametrize("command", ["hsm list", "cluster show", "sync history", "client list", "operation list"])
def test_cluster_id_is_the_same_as_the_argument(command):
    by_option = hsmctl(World(), *command.split(), f"--cluster-id={CLUSTER}")
    assert by_option.code == ExitCode.OK
    assert by_option.out == hsmctl(World(), *command.split(), CLUSTER).out


def test_a_list_is_narrowed_to_the_cluster(tmp_path):
    world = World()
    hsmctl(world, "sync", "hold", "set", CLUSTER, "--reason", "a key differs", folder=tmp_path)
    assert CLUSTER in hsmctl(world, "sync", "hold", "list", "--cluster", CLUSTER, folder=tmp_path).out
    assert CLUSTER not in hsmctl(world, "sync", "hold", "list", "--cluster", OTHER_CLUSTER, folder=tmp_path).out


def test_the_name_of_a_cluster_is_never_taken_for_that_of_a_key_store():
    ran = hsmctl(World(), "kms", "store", "disconnect", "--cluster", "nowhere")
    assert ran.code == ExitCode.CONFLICT
    assert "key store" not in ran.err


@pytest.mark.parametrize("line", ["cluster list -o=json", "-o=json cluster list"])
def test_a_short_option_takes_its_value_after_an_equals_sign(line):
    assert hsmctl(World(), *line.split()).document["schema"] == "hsmctl/cluster.list@1"


def test_words_after_two_dashes_stay_as_typed():
    assert "-o=json" in hsmctl(World(), "cluster", "show", "--", "-o=json").err


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("get clusters", "cluster list"),
        ("-c prod get hsms -o wide", "hsm list"),
        ("describe-clusters", "cluster list"),
        ("cloudhsmv2 describe-backups", "backup list"),
        ("describe cluster orders", "cluster show"),
        ("create-hsm --cluster-id x", "hsm add"),
        ("copy-backup-to-region", "backup copy"),
        ("list keys", "key list"),
        ("user get", "user list"),
        ("get status", "status"),
        ("get contexts", "config get-contexts"),
        ("logs", "timeline"),
    ],
)
def test_a_command_of_another_tool_leads_to_ours(line, meant):
    ran = hsmctl(World(), *line.split())
    assert ran.code == ExitCode.USAGE
    assert f"did you mean hsmctl {meant}?" in ran.err


@pytest.mark.parametrize("command", sorted(set(_PHRASES.values())))
def test_what_is_suggested_exists(command):
    assert hsmctl(World(), *command.split(), "--help").code == ExitCode.OK


def test_the_ui_opens_a_cluster_by_its_name():
    assert named_screen(["orders"], is_cluster=lambda name: name == "orders") == ("overview", "orders")
