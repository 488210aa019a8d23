"""A suggested command is data: it keeps its values through a shell, and gets its context once."""

import ast
import subprocess
from pathlib import Path

import pytest
from support.suggested_commands import output_faults, parse_words, parsed, syntax_faults

import hsmctl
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
)
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.stored_commands import stored_commands

PROD = ShellContext(
    options={"--context": "prod"},
    aws_options={"--region": "eu-west-1", "--profile": "ops"},
    profiles_by_account={"222": "network"},
)


@pytest.mark.parametrize("label", ["-x", "--lab", "a\nb1", "it's $(id); \\n\t", "KEY", "a\u202eb"])
def test_any_label_arrives_through_a_shell(label):
    command = Command("key rotate", label, cluster="orders", options={"--label": label}).in_context(PROD)
    assert command.isprintable()
    script = f"hsmctl() {{ printf '%s\\0' \"$@\"; }}; {command}"
    words = subprocess.check_output(["bash", "-c", script], encoding="utf-8").split("\0")[:-1]
    values = parse_words(words).values
    assert values == {"key": label, "label": label, "cluster": "orders", "context": "prod"}


def test_a_sentence_keeps_its_commands_and_they_keep_their_first_context_and_own_cluster():
    hint = "first " + Command("hsm add", cluster=SAME_CLUSTER) + ", then " + Command("status", cluster="b")
    written = in_context(in_context(for_cluster(hint, "a"), PROD), ShellContext(options={"--lab": True}))
    assert written == "first hsmctl hsm add a --context prod, then hsmctl status b --context prod"


def test_text_that_looks_like_a_command_is_none():
    assert in_context("hsmctl status", PROD) == "hsmctl status"
    assert commands_in("hsmctl status") == []
    assert Fix.of_hint("hsmctl status") == Fix(says="hsmctl status")
    assert not NO_FIX


@pytest.mark.parametrize(("account", "profile"), [("", " --profile ops"), ("222", " --profile network"), ("333", "")])
def test_an_aws_command_gets_the_profile_of_its_own_account_only(account, profile):
    command = AwsCommand("ec2 describe-vpcs", region="us-east-1", other_account=account)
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
    [reported] = output_faults(["-c", "prod", "status"], f"next: {command}", [command], cluster_count=2)
    assert fault in reported


def test_the_shared_check_finds_what_the_command_tree_refuses():
    Command("hsm buy", cluster="a")
    Command("operation list", cluster="a")
    Command("operation resume", cluster=None, context=PROD)
    assert len(syntax_faults()) == 3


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
