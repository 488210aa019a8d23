"""A suggested command is data: it keeps its values through a shell, and gets its context once."""

import ast
import json
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import hsmctl as run_hsmctl
from support.judges import shell_output
from support.suggested_commands import output_faults, parse_words, parsed, syntax_faults
from support.world import CLUSTER, HSMS, World

import hsmctl
from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import (
    CLUSTER_AS_ARGUMENT,
    SAME_CLUSTER,
    AwsCommand,
    Blank,
    Command,
    ShellContext,
    commands_in,
    for_cluster,
    in_context,
    waive,
)
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.stored_commands import restore_advice, store_advice, stored_commands

OTHER = "cluster-zzzzzzzzzzz"
PROD = ShellContext(
    options={"--context": "prod"},
    aws_options={"--region": "eu-west-1", "--profile": "ops"},
    profiles_by_account={"222": "network"},
)


@pytest.mark.parametrize("label", ["-x", "--lab", "a\nb1", "it's $(id); \\n\t", "KEY", "a\u202eb"])
@pytest.mark.parametrize("shell", ["bash", "zsh"])
def test_any_label_arrives_through_a_shell(label, shell, tmp_path):
    command = Command("key rotate", label, cluster="orders", options={"--label": label}).in_context(PROD)
    assert command.isprintable()
    script = f"hsmctl() {{ printf '%s\\0' \"$@\"; }}; {command}"
    words = shell_output(shell, script, tmp_path).split("\0")[:-1]
    values = parse_words(words).values
    assert values == {"key": label, "label": label, "cluster": "orders", "context": "prod"}


def test_a_sentence_keeps_its_commands_and_they_keep_their_first_context_and_own_cluster():
    hint = "first " + Command("hsm add", cluster=SAME_CLUSTER) + ", then " + Command("status", cluster="b")
    written = in_context(in_context(for_cluster(hint, "a"), PROD), ShellContext(options={"--lab": True}))
    assert written == "first hsmctl hsm add a --context prod, then hsmctl status b --context prod"


def test_text_that_looks_like_a_command_is_none():
    assert in_context("hsmctl status", PROD) == "hsmctl status"
    assert commands_in("hsmctl status") == []
    assert Fix.from_hint("hsmctl status") == Fix(says="hsmctl status")
    assert not NO_FIX


@pytest.mark.parametrize(("account", "profile"), [("", " --profile ops"), ("222", " --profile network"), ("333", "")])
def test_an_aws_command_gets_the_profile_of_its_own_account_only(account, profile):
    command = AwsCommand(t"ec2 describe-vpcs", region="us-east-1", other_account=account)
    assert in_context(command, PROD) == f"aws ec2 describe-vpcs --region us-east-1{profile}"


def test_a_repeated_command_keeps_what_was_typed():
    typed = parsed("hsm replace h orders --no-update-clients --keep-ip --timeout 5m")
    again = Command("hsm replace", cluster=None, options={"--allow-unequal": "failed"}, repeats=True)
    assert again.in_context(ShellContext(typed=typed)) == (
        "hsmctl hsm replace h --no-update-clients --keep-ip --timeout 5m --allow-unequal failed --cluster orders"
    )


def test_a_form_gets_neither_blanks_nor_the_context():
    command = Command("key rename", "NEW", Blank("NEW"), cluster="c", options={"--on": Blank("TOKEN")})
    assert command.in_context(PROD).known_words == ["NEW", "--cluster", "c"]


def test_the_listed_verbs_take_the_cluster_as_their_first_argument():
    for verb in CLUSTER_AS_ARGUMENT:
        values = parse_words([*verb.split(), "orders"]).values
        assert values in ({"cluster": "orders"}, {"clusters": ("orders",)}), verb


@pytest.mark.parametrize(
    ("stored", "written"),
    [
        ("hsmctl sync hold set c --reason 'a, b or c'", "hsmctl sync hold set c --reason 'a, b or c' --context prod"),
        ("hsmctl user repair --cluster c -- -x", "hsmctl user repair --cluster c --context prod -- -x"),
        (
            "hsmctl mtls enforce or hsmctl mtls release",
            "hsmctl mtls enforce --context prod or hsmctl mtls release --context prod",
        ),
        ("hsmctl hsm list, then wait", "hsmctl hsm list, then wait"),
    ],
)
def test_a_stored_command_gets_the_context_of_its_reader(stored, written):
    assert in_context(stored_commands(stored), PROD) == written


@pytest.mark.parametrize(
    ("command", "fault"),
    [
        (Command("hsm add", cluster="a"), "plain text"),
        (Command("hsm add", cluster="a", context=ShellContext()), "context is not that of the run"),
        (Command("hsm add", cluster=SAME_CLUSTER, context=PROD), "names no cluster"),
    ],
)
def test_the_shared_check_finds_a_missing_context_or_cluster(command, fault):
    [reported] = output_faults(["-c", "prod", "status"], f"next: {command}", [command], two_clusters())
    assert fault in reported


def two_clusters():
    lab = World().plane.held[CLUSTER]
    return lab, replace(lab, cluster_id=OTHER, hsms=(), tags={"Name": "billing"})


@pytest.mark.parametrize(
    ("typed", "above", "arguments", "is_right"),
    [
        ([], "× lab: no HSM\n× billing: no HSM", (), True),
        ([], "× billing: no HSM\n× lab: no HSM", (), False),
        ([], f"× {HSMS[0]} failed", (), False),
        (["lab"], "× no HSM", (), False),
        (["billing"], "× no HSM", (), True),
        ([], "× billing: failed", (HSMS[0],), False),
    ],
)
def test_the_shared_check_finds_a_command_for_another_cluster(typed, above, arguments, is_right):
    command = Command("hsm remove" if arguments else "hsm add", *arguments, cluster=OTHER, context=PROD)
    faults = output_faults(["-c", "prod", "status", *typed], f"{above}\n  next: {command}", [command], two_clusters())
    assert (not faults) is is_right


def test_a_stored_sentence_keeps_its_commands():
    hold = Command("sync hold set", cluster=SAME_CLUSTER, options={"--reason": Blank("TEXT")})
    text = "run " + hold + ", then " + AwsCommand(t"ec2 describe-vpcs") + ", or " + waive("--now")
    stored = json.loads(json.dumps(store_advice({"steps": [{"says": text}]}), sort_keys=True))
    assert stored["steps"] == [{"says": text}]
    read = restore_advice(stored, "c")["steps"][0]["says"]
    assert in_context(read, PROD) == in_context(for_cluster(text, "c"), PROD)
    assert commands_in(read)[0].known_words == ["c"]


@pytest.mark.parametrize("advice", [None, 1, [1], [[{"new": 1}]], [[1, 2]], [["another text"]]])
def test_damaged_parts_leave_the_stored_text(advice):
    assert restore_advice({"says": "text", "advice": advice})["says"] == "text"


@pytest.mark.parametrize(
    ("verb", "names", "is_complete", "word"),
    [
        ("sync check", ("orders", "billing"), True, "orders"),
        ("sync check", ("orders", "billing"), False, CLUSTER),
        ("sync check", ("orders", "orders"), True, CLUSTER),
        ("sync check", (OTHER, "billing"), True, CLUSTER),
        ("cluster delete", ("orders", "billing"), True, CLUSTER),
    ],
)
def test_only_a_harmless_command_has_a_unique_name_for_the_id(verb, names, is_complete, word):
    known = ClusterNames(dict(zip((CLUSTER, OTHER), names, strict=True)), is_complete)
    assert Command(verb, cluster=CLUSTER, context=ShellContext(cluster_names=known)) == f"hsmctl {verb} {word}"


def test_a_context_from_the_environment_is_printed():
    ran = run_hsmctl(World(), "sync", "hold", "set", CLUSTER, "--reason", "r", environ={"HSMCTL_CONTEXT": "prod"})
    assert "--reason TEXT --context prod" in ran.out


def test_the_shared_check_finds_what_the_command_tree_refuses():
    Command("hsm buy", cluster="a")
    Command("operation list", cluster="a")
    Command("operation resume", cluster=None, context=PROD)
    Command("key show", "'a b'", cluster="a")
    assert len(syntax_faults()) == 4


def _word(node):
    return node.value if isinstance(node, ast.Constant) else Blank("VALUE")


def test_a_command_that_no_test_reaches_has_all_that_it_requires():
    sources = (path.read_text() for path in Path(hsmctl.__file__).parent.rglob("*.py"))
    nodes = (node for source in sources if "base.command import" in source for node in ast.walk(ast.parse(source)))
    calls = [node for node in nodes if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "Command"]
    assert len(calls) > 500
    for call in calls:
        named = {keyword.arg: keyword.value for keyword in call.keywords}
        listed = named.get("options", ast.Dict([], []))
        is_literal = isinstance(listed, ast.Dict) and all(
            isinstance(node, ast.Constant) for node in (call.args[0], *listed.keys)
        )
        if is_literal and "repeats" not in named:
            verb = parse_words(call.args[0].value.split()).verb
            flags = {name for option in verb.params if getattr(option, "is_flag", False) for name in option.opts}
            options = {
                key.value: key.value in flags or _word(value)
                for key, value in zip(listed.keys, listed.values, strict=True)
            }
            Command(*map(_word, call.args), cluster=_word(named["cluster"]), options=options, context=PROD)
    assert syntax_faults() == []
