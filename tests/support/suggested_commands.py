"""The check of every command that hsmctl suggests in any test.

The real command tree parses each command that is made. In the output of a run, each must also choose the context of
that run, and the cluster that it is about: that of its HSM, and that of the text under which it stands, or else the
typed one. A command that has become plain text on its way can do neither, and fails too. So does an f-string that takes
a command before it has its context, even if that text is never printed. Outside JSON, no command may end in a comment.
`scripts/check-commands` reads the source.
"""

import atexit
import os
import re
import shlex
import sys
import tempfile
import threading
from functools import lru_cache
from typing import NamedTuple

import click

import hsmctl.app.root
from hsmctl.app.root import NOUNS, root
from hsmctl.aws.cluster import is_id
from hsmctl.base.command import Advice, AwsCommand, Blank, Command, parts_of
from hsmctl.base.errors import HsmctlError
from hsmctl.cli.output import Format, Output

_WITHOUT_CONTEXT = {"help", "lab", "explain", "completion", "version", "config", "ui"}
_PRINTED = re.compile(rf"(?:: |  |\(|\"|run |then |or |&& )(?=hsmctl ({'|'.join(NOUNS.keys() - _WITHOUT_CONTEXT)})\b)")
_PRINTS_DOCUMENTS = {"help", "--help", "-h", "--help-all", "completion", "metrics", "config"}
_FINDS_ITS_CLUSTER = ("doctor", "status", "posture", "backup", "kms", "integration", "key copy", "token list")
"""Verbs that need no cluster, although they take one."""
_CAN_COST_A_KEY = (
    "allow_last_unwrapper",
    "allow_no_backup",
    "allow_old_backup",
    "allow_recent_use",
    "allow_unequal",
    "now",
)
_CONTEXT_OPTIONS = ("lab", "context", "profile", "endpoint_url")
_JSON_FORMATS = (Format.JSON, Format.JSONL, Format.OCSF)
_QUOTED = re.compile("'[^']*'|\"[^\"]*\"")
_WITH_COMMENT = re.compile(r"\b(hsmctl|aws|ssh) [a-z-].* # ")

made = []
"""The commands made since the last check."""
_passed = set()


class Parsed(NamedTuple):
    verb: click.Command
    context: click.Context
    words: list
    """Those after the verb."""
    values: dict
    """What was given, unconverted, by the name of its parameter."""


def watch_suggestions():
    """Check every command and every run from now on, also in forks. Returns a function that takes the new faults."""
    log = tempfile.TemporaryFile("a+b", buffering=0)  # noqa: SIM115 (open until the tests end)
    atexit.register(log.close)
    real_run = hsmctl.app.root.run
    printed = []

    def record(command, *_, **__):
        if sys._getframe(1).f_code.co_name != "as_typed":  # tests also type wrong commands
            made.append(command)

    def format_text(value, specification):
        text = str(value)
        if fault := flattening_fault(text, sys._getframe(1)):
            log.write(f"{fault}\n".encode(errors="replace"))
        return str.__format__(text, specification)

    def recording(method):
        def write(out, line):
            printed.append((out, out.runnable(line)))
            method(out, line)

        return write

    def run(arguments, *others, **named):
        printed.clear()
        code = real_run(arguments, *others, **named)
        faults = comment_faults(arguments, [line for out, line in printed if out.format not in _JSON_FORMATS])
        output = "\n".join(line for _, line in printed)
        if "hsmctl " in output and threading.current_thread() is threading.main_thread():
            out = printed[0][0]
            faults += output_faults(arguments, output, made, _listed_clusters(out), out.environ.get("HSMCTL_CONTEXT"))
        if os.getpid() != own_process:
            commands = list(made)
            faults += syntax_faults()
            made.extend(commands)  # for a run that surrounds this one
        for fault in faults:
            log.write(f"{fault}\n".encode(errors="replace"))
        return code

    def take_faults():
        printed.clear()
        log.seek(0)
        faults = log.read().decode().splitlines()
        log.truncate(0)
        log.seek(0)
        return sorted({*faults, *syntax_faults()})

    own_process = os.getpid()
    Command.__init__ = record
    Advice.__format__ = format_text
    HsmctlError.__format__ = format_text
    Output.write = recording(Output.write)
    Output.say = recording(Output.say)
    hsmctl.app.root.run = run
    return take_faults


def flattening_fault(text, frame):
    """What is wrong if the code of this frame puts the text into an f-string; empty if nothing."""
    module = frame.f_globals.get("__name__", "")
    if not module.startswith(("hsmctl.", "screens.")):
        return ""
    for part in parts_of(text):
        is_command = isinstance(part, AwsCommand) or (isinstance(part, Command) and _needs_context(part))
        if is_command and part.context is None:
            return f"{module}:{frame.f_lineno}: an f-string makes plain text of `" + part + "`; join it with +"
    return ""


def _needs_context(command):
    return command.verb.split()[0] not in _WITHOUT_CONTEXT - {"config", "ui"}


def _listed_clusters(out):
    """The clusters that the run has seen."""
    connection = vars(out.shell_context.__self__).get("connection")
    if connection is None or "account" not in vars(connection):
        return ()
    return connection.account.listed_so_far() or ()


def parse_words(words):
    """Parse the words after `hsmctl`, without running or opening anything."""
    line = _parse_once(*words)
    return line._replace(words=list(line.words), values=dict(line.values))


@lru_cache(maxsize=1024, typed=True)  # a Blank is equal to its text
def _parse_once(*words):
    context = click.Context(root, info_name="hsmctl")
    values, words, _ = root.make_parser(context).parse_args(list(words))
    verb = root
    while isinstance(verb, click.Group):
        name, verb, words = verb.resolve_command(context, words or ["?"])
        context = click.Context(verb, context, info_name=name)
    verb.choose_way(context, words)
    own_values, surplus, _ = verb.make_parser(context).parse_args(list(words))
    if surplus:
        raise click.UsageError(f"surplus arguments: {surplus}")
    given = {
        name: value for name, value in (values | own_values).items() if isinstance(value, str | int | tuple | list)
    }
    return Parsed(verb, context, words, {name: value for name, value in given.items() if value != ()})


def parsed(line):
    """The command for a line without `hsmctl`; the word REASON is a blank."""
    line = parse_words(shlex.split(line))
    command = line.verb.as_typed(line.context, line.words)
    return command.with_changes(
        options={name: Blank("REASON") for name, value in command.options.items() if value == ("REASON",)}
    )


def syntax_faults():
    """What the command tree refuses in the commands made since the last call."""
    faults = []
    while made:
        command = made.pop()
        if command not in _passed:
            if fault := _syntax_fault(command):
                faults.append(f"{command}: {fault}")
            else:
                _passed.add(str(command))
    return faults


def _syntax_fault(command):
    try:
        line = parse_words(command.words)
        for parameter in line.verb.get_params(line.context):
            value = line.values.get(parameter.name)
            is_complete = command.context is not None and parameter.name != "cluster"
            if value is None and parameter.required and is_complete:
                return f"{parameter.name} is missing"
            if isinstance(parameter.type, click.Choice) and type(value) is str:
                parameter.type.convert(value, parameter, line.context)
    except click.ClickException as error:
        return error.format_message()
    if line.values.get("allow_last_copy", "REASON") != "REASON" and not command.repeats:
        return "only the operator gives a reason for losing a last copy"
    if any(re.fullmatch(r"\$?'.*'", word) and len(word) > 2 for word in command.words):
        return "a word was quoted before it was given to Command"
    names = {command.cluster}
    if command.context and command.cluster:
        names.add(command.context.cluster_names.argument(command.cluster))
    if command.cluster and names.isdisjoint(_cluster_words(line.values)):
        return "it does not choose its cluster"
    return ""


def output_faults(arguments, output, commands, clusters, context_variable=None):
    """What is wrong with the commands in the output of a run, during which `commands` were made."""
    starts = [match.end() for match in _PRINTED.finditer(output)]
    if not starts or "Usage:" in output or _PRINTS_DOCUMENTS & set(arguments):
        return []
    try:
        typed = parse_words(arguments).values
    except click.ClickException:
        return []
    if context_variable and not typed.keys() & {"lab", "context"}:
        typed |= {"lab": True} if context_variable == "lab" else {"context": context_variable}
    written = sorted({command for command in commands if command.context is not None}, key=len, reverse=True)
    faults = []
    for start in starts:
        text = output[start:].partition("\n")[0]
        candidates = [command for command in written if text.startswith(_unescaped_start(command))]
        command = max(candidates, key=text.startswith, default=None)  # two can differ only behind a quoted word
        if command is None and "--help" not in text:
            faults.append(f"{text}: it is plain text, so it gets no context; see base/command.py")
        elif command:
            fault = (
                _syntax_fault(command)
                or _choice_fault(command, typed, sum(not cluster.is_temporary for cluster in clusters))
                or _subject_fault(command, typed, clusters, _text_above(output[:start]))
            )
            if fault:
                faults.append(f"{command}: {fault}")
    return faults


def comment_faults(arguments, lines):
    """The printed lines in which a command ends in a comment, which zsh takes for arguments."""
    if _PRINTS_DOCUMENTS & set(arguments):
        return []
    return [f"{line}: it ends in a comment" for line in lines if _WITH_COMMENT.search(_QUOTED.sub("", line))]


def _unescaped_start(command):
    """As much of it as is the same in every format."""
    return re.match(r"[\w ./:=,-]{,200}", command, re.ASCII)[0]


def _choice_fault(command, typed, cluster_count):
    line = parse_words(command.words)
    if "allow_last_copy" in line.values:
        return "no printed command accepts the loss of a last copy"
    for name in _CAN_COST_A_KEY:
        if (command.verb, name) == ("kms key delete", "now"):  # a used key is still refused, and KMS waits
            continue
        if line.values.get(name) not in (None, "REASON", typed.get(name)):
            return f"only the operator gives a reason for {name}, which can cost a key"
    if "contexts" not in typed and "--context" not in command.options:
        for name in _CONTEXT_OPTIONS:
            if line.values.get(name) != typed.get(name):
                return f"its {name} is not that of the run"
    if "region" in typed and "region" not in line.values and command.context.options["--region"]:
        return "it names no region"
    takes_cluster = any(parameter.name == "cluster" for parameter in line.verb.params)
    needs_cluster = takes_cluster and not command.verb.startswith(_FINDS_ITS_CLUSTER) and "--on" not in command.options
    lists_all = command.verb == "hsm list" and command.cluster is None
    if needs_cluster and not lists_all and "cluster" not in line.values and (cluster_count > 1 or "cluster" in typed):
        return "it names no cluster"
    return ""


def _cluster_words(values):
    return {values.get("cluster"), *values.get("clusters", ())} - {None}


def _text_above(output):
    """The last line and those that it belongs to, by their indentation, without other commands."""
    lines = []
    depth = len(output)
    for line in reversed(output.split("\n")):
        indent = len(line) - len(line.lstrip())
        if indent <= depth:
            lines.append(re.sub(r"hsmctl [^;]*", "", line))  # a line for Nagios has several problems
            depth = indent
        if depth == 0 and not line.startswith(("hint:", "next:")):
            break
    return "\n".join(lines)


def _subject_fault(command, typed, clusters, text_above):
    """Whether it chooses another cluster than the one that it is about."""
    if not command.cluster or isinstance(command.cluster, Blank):
        return ""
    ids_by_name = {cluster.name: cluster.cluster_id for cluster in clusters}
    chosen = ids_by_name.get(command.cluster, command.cluster)
    mentioned = set(re.findall(rf"cluster-[a-z0-9]{{11}}\b|{re.escape(chosen)}\b", text_above))
    for cluster in clusters:
        hsm_ids = {hsm.hsm_id for hsm in cluster.hsms}
        if cluster.cluster_id == chosen and hsm_ids & set(command.arguments):
            return ""
        is_named = cluster.name and re.search(rf"(^\W|[,:;]) {re.escape(cluster.name)}[:,]", text_above, re.MULTILINE)
        if is_named or any(hsm_id in text_above for hsm_id in hsm_ids):
            mentioned.add(cluster.cluster_id)
    if any(hsm.hsm_id in command.arguments for cluster in clusters for hsm in cluster.hsms):
        return "its HSM is in another cluster"
    typed_ids = {ids_by_name.get(word, word) for word in _cluster_words(typed)}
    if chosen in (ids_by_name.get(value, value) for value in typed.values() if isinstance(value, str)):
        return ""  # such as the source of a copy
    subjects = mentioned | typed_ids
    if subjects and chosen not in subjects and all(map(is_id, (chosen, *subjects))):
        return f"it is about {', '.join(sorted(subjects))}, under {text_above[:300]!r}"
    return ""
