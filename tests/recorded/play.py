"""Recorded command lines and what they answered: read, written, run again and compared.

The record is a text of entries with an empty line between:

    $ CLUSTER=$(hsmctl cluster list -o name)      a run; its answer goes by the name CLUSTER from here on
    $ NAME=value hsmctl …                         a run with a variable in its environment
    < correct horse                               a line to type when the run asks for one
    exit 0, stdout                                its exit code, and the streams it wrote to
    writes lab.prom                               its answer is this file: metrics, or a JSON document
    corrected data.age: the reason                a value that has changed on purpose, with a step in upgrading.md
    grows data.kinds                              a list, or a count of things, to which later versions may add
    {"schema": …}                                 its answer, as far as programs read it

`<varies>` stands for what differed between two recordings, `[]` in a path for every element of a list.
Lines with `#` are comments.
"""

import atexit
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import xml.etree.ElementTree as ElementTree
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
DATA = HERE.parent / "data" / "recorded"
FILES = DATA / "files"
LAST_RELEASE = DATA / "0.12.0"
RECORDS = ("commands.txt", "services.txt", "cluster_up.txt")
"""The files of `LAST_RELEASE` that have command lines. Each is run against a lab of its own."""
VARIES = "<varies>"
WORDS = ("verdict", "before", "after", "found", "algorithm")
"""Fields whose text programs read; any other text with a space in it is for people and may change."""
WIDTH = 120
SECONDS = 200
"""Until a run is ended."""

_INVENTED = (
    (r"\b(?:cluster|hsm|backup)-[a-z2-7]{11}\b", "<{}>"),
    (r"\b(?:eni|subnet|vpc|sg|acl|rtb|igw|i|rtbassoc|aclassoc|tgw|pcx|vpce|dopt|ami|r)-[0-9a-f]{8,17}\b", "<{}>"),
    (r"\b\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|\+00:00| UTC)?", "<time>"),
    (r"\b127\.\d+\.\d+\.\d+(?::\d+)?(?:/\d+)?", "<address>"),
    (r"\bid=(?:%[0-9A-F]{2}){8,}", "id=<id>"),
    (r"\b[0-7][0-9A-HJKMNP-TV-Z]{25}\b", "<ulid>"),
    (r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "<uuid>"),
    (r"\b(?:0x)?[0-9a-f]{16,}\b", "<hex>"),
    (r"\b(?!111122223333)\d{12}\b", "<account>"),
)


@dataclass
class Entry:
    """One run."""

    line: str
    comment: str = ""
    typed: list[str] = field(default_factory=list)
    ended: str = ""
    writes: str = ""
    corrected: dict[str, str] = field(default_factory=dict)
    """Reasons by the path of the value, or by `exit 0, stdout`."""
    grows: list[str] = field(default_factory=list)
    """Paths of lists and counts to which later versions may add."""
    answer: Any = None

    @property
    def command(self) -> tuple[str, str | None]:
        """What is typed after `hsmctl`, and the name its answer goes by."""
        match = re.fullmatch(r"(?:(\w+)=\$\()?(?:\w+=\S+ )*hsmctl ?(.*?)(\))?", self.line)
        return (match[2] if match[1] or not match[3] else match[2] + match[3]), match[1]

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables that stand before `hsmctl`."""
        return dict(re.findall(r"(\w+)=([^\s$]+) ", re.match(r"(.*?)hsmctl(?: |$)", self.line)[1]))


def read(path: Path) -> list[Entry]:
    """The entries of a record."""
    return [entry(block) for block in path.read_text().split("\n\n") if re.search(r"^\$", block, re.M)]


def entry(block: str) -> Entry:
    """The entry of a block of lines."""
    comment, _, rest = ("\n" + block).partition("\n$ ")
    line, *lines = rest.splitlines()
    found = Entry(line=line, comment=comment.strip("\n"))
    while lines and lines[0].startswith(("<", "exit ", "writes ", "corrected ", "grows ")):
        first = lines.pop(0)
        if first.startswith("<"):
            found.typed.append(first[2:])
        elif first.startswith("exit "):
            found.ended = first
        elif first.startswith("writes "):
            found.writes = first.removeprefix("writes ")
        elif first.startswith("grows "):
            found.grows.append(first.removeprefix("grows "))
        else:
            where, _, why = first.removeprefix("corrected ").partition(": ")
            found.corrected[where] = why
    found.answer = json.loads("\n".join(lines)) if lines else None
    return found


def write(entries: Iterable[Entry], path: Path) -> None:
    """Write a record."""
    path.write_text("\n\n".join(map(block, entries)) + "\n")


def block(entry: Entry) -> str:
    """The lines of an entry."""
    lines = [entry.comment] if entry.comment else []
    lines += [f"$ {entry.line}", *(f"< {line}" for line in entry.typed), entry.ended]
    lines += [f"writes {entry.writes}"] if entry.writes else []
    lines += [f"grows {where}" for where in entry.grows]
    lines += [f"corrected {where}: {why}" for where, why in entry.corrected.items()]
    lines += [] if entry.answer is None else [shaped(entry.answer)]
    return "\n".join(lines)


def shaped(value: object, margin: str = "", room: int = WIDTH) -> str:
    """JSON with as much on a line as fits there."""
    flat = json.dumps(value, ensure_ascii=False)
    if len(margin) + len(flat) <= room or not isinstance(value, dict | list) or not value:
        return flat
    inner = margin + " "
    if isinstance(value, dict):
        rows = [f"{json.dumps(name)}: {shaped(each, inner, room - len(name) - 4)}" for name, each in value.items()]
    else:
        rows = [shaped(each, inner, room) for each in value]
    lines = [rows[0]]
    for row in rows[1:]:
        fits = "\n" not in lines[-1] + row and len(inner) + len(lines[-1]) + len(row) < room
        lines[-1] += f", {row}" if fits else ","
        lines += [] if fits else [row]
    opened, closed = "{}" if isinstance(value, dict) else "[]"
    return opened + f"\n{inner}".join(lines) + closed


class Player:
    """Runs command lines in one folder, with one hsmctl."""

    def __init__(self, folder: Path, python: str) -> None:
        self.folder = folder
        self.python = python
        self.places = {str(folder): "$FOLDER", str(Path(python).parents[1]): "$VENV"}
        self.names: dict[str, str] = {}
        places = {"HSMCTL_LAB_HOME": "lab", "HSMCTL_STATE_HOME": "state", "HSMCTL_CONFIG": "config.toml", "HOME": "."}
        self.environment = {name: str(folder / place) for name, place in places.items()} | {
            "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "LANG": "C.UTF-8",
            "TZ": "UTC",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": "http://127.0.0.1:9",
            "MOTO_EC2_LOAD_DEFAULT_AMIS": "false",
        }
        # A preloaded library that moves the date must reach the lab as well as the commands.
        self.environment |= {name: value for name, value in os.environ.items() if name.startswith("LD_")}

    def run(self, entry: Entry) -> tuple[Entry, dict[str, Any]]:
        """The entry as it ends and answers now."""
        command, name = entry.command
        words = shlex.split(re.sub(r"\$\{(\w+): -6\}", lambda match: self.names[match[1]][-6:], command))
        words = [re.sub(r"\$(\w+)", lambda match: self.names[match[1]], word) for word in words]
        request = {
            "words": words,
            "typed": [self.content(line) for line in entry.typed],
            "folder": str(self.folder),
            "environment": self.environment | entry.variables,
            "seconds": SECONDS,
        }
        ran = _ask_server(self.python, request)
        if name:
            self.names[name] = ran["out"].strip().strip('"')
        streams = [stream for stream, text in (("stdout", ran["out"]), ("stderr", ran["err"])) if text]
        ended = f"exit {ran['code']}, {' and '.join(streams) or 'silent'}"
        answer = None if name else told(words, ran["out"]) if ran["out"] else refused(ran["err"])
        if entry.writes and (file := self.folder / entry.writes).exists():
            answer = told(["-o", "prometheus" if file.suffix == ".prom" else "json"], file.read_text())
        return replace(entry, ended=ended, answer=self.plain(answer)), ran

    def content(self, line: str) -> str:
        """The line to type; `@FILE` is what that file holds."""
        return (self.folder / line[1:]).read_text().strip() if line.startswith("@") else line

    def plain(self, value: Any) -> Any:
        """The value without what the lab invents: ids, addresses, times."""
        match value:
            case str():
                return self._plain_text(value)
            case list():
                return [self.plain(each) for each in value]
            case dict():
                return {self._plain_text(name): self.plain(each) for name, each in value.items()}
        return value

    def _plain_text(self, text: str) -> str:
        for name, found in sorted(self.names.items(), key=lambda item: -len(item[1])):
            text = text.replace(found, f"${name}")
            text = f"${{{name}: -6}}" if text == found[-6:] else text
        for place, stands in self.places.items():
            text = text.replace(place, stands)
        for pattern, stands in _INVENTED:
            text = re.sub(pattern, lambda match, stands=stands: stands.format(match[0].partition("-")[0]), text)
        return text


def told(words: list[str], text: str) -> object:
    """What a program reads of an answer: a document, lines, or None of a text for people."""
    formats = [after for word, after in pairwise(words) if word in ("-o", "--output")]
    form = formats[-1] if formats else "json" if "--query" in words else "table"
    match form:
        case "json":
            return document(text)
        case "jsonl" | "ocsf":
            return [document(line) for line in text.splitlines()]
        case "name":
            return text.splitlines()
        case "nagios":
            says, _, figures = text.partition(" | ")
            return {"line": says.partition(" - ")[0].strip()} | dict(re.findall(r"(\w+)=(\d+)", figures))
        case "prometheus":
            samples = re.findall(r"^(\w+)(?:\{(.*)\})? ", text, re.M)
            label = re.compile(r'(\w+)="(?:[^"\\]|\\.)*"')
            return {name: " ".join(sorted(label.findall(labels))) for name, labels in samples}
        case "junit" if text.startswith("<"):
            return {each.tag: " ".join(each.keys()) for each in ElementTree.fromstring(text).iter()}
        case "csv":
            return text.splitlines()[:1]
    return None


def refused(text: str) -> object:
    """The error as programs read it, after what was written for people; None if there is none."""
    return document(text[text.rfind('{"error": ') :])


def document(text: str) -> object:
    """The text as JSON, or None if it is for people."""
    try:
        return json.loads(text)
    except ValueError:
        return None


@contextmanager
def player(folder: Path, python: str = sys.executable, files: Path | None = FILES) -> Iterator[Player]:
    """A player in a folder with these files and a private key; its lab is gone afterwards."""
    if files:
        shutil.copytree(files, folder, dirs_exist_ok=True)
    (folder / "approver.pem").touch(0o600)
    (folder / "approver.pem").write_bytes(_private_key())
    playing = Player(folder, python)
    try:
        yield playing
    finally:
        playing.run(Entry("hsmctl lab reset --yes"))


@cache
def _private_key() -> bytes:
    return subprocess.run(["openssl", "genrsa", "2048"], check=True, capture_output=True).stdout


def _ask_server(python: str, request: dict[str, Any]) -> dict[str, Any]:
    """Run one command. An interrupted server is replaced, or its answer would go to the next command."""
    server = _server(python)
    line = ""
    try:
        server.stdin.write(json.dumps(request) + "\n")
        server.stdin.flush()
        line = server.stdout.readline()
    finally:
        if not line:
            server.kill()
            _server.cache_clear()
    return json.loads(line)


@cache
def _server(python: str) -> subprocess.Popen[str]:
    """One for all players of this process, because its start takes seconds."""
    server = subprocess.Popen([python, HERE / "server.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    atexit.register(server.communicate)
    return server


def differences(then: Entry, now: Entry) -> dict[str, str]:
    """What a program that read the recorded entry would miss in the one of now; each by its path."""
    found = {}
    if then.ended != now.ended:
        found[then.ended] = now.ended
    if then.ended.partition(",")[0] == now.ended.partition(",")[0]:  # the same exit code, on whichever streams
        compare(then.answer, now.answer, "", found, then.grows)
    corrected = [re.escape(each).replace(r"\[\]", r"\[\d+\]") for each in then.corrected]
    return {where: what for where, what in found.items() if not any(re.match(each, where) for each in corrected)}


def compare(then: object, now: object, where: str, found: dict[str, str], grows: Sequence[str] = ()) -> None:
    """Put every difference into `found`."""
    if then in (now, VARIES) or (isinstance(then, str) and isinstance(now, str) and for_people(then, where)):
        return
    may_grow = bool({where or "answer", re.sub(r"\[\d+\]", "[]", where)} & {*grows})
    if may_grow and isinstance(then, int) and isinstance(now, int) and now > then:
        return
    if isinstance(then, dict) and isinstance(now, dict):
        for name, each in then.items():
            path = f"{where}.{name}".strip(".")
            if name in now:
                compare(each, now[name], path, found, grows)
            else:
                found[path] = "gone"
    elif isinstance(then, list) and isinstance(now, list) and may_grow:
        for place, each in enumerate(then):
            path = f"{where}[{place}]"
            found.update(min((missing(each, other, path, grows) for other in now), key=len, default={path: "gone"}))
    elif isinstance(then, list) and isinstance(now, list) and len(then) == len(now):
        for place, (each, other) in enumerate(zip(then, aligned(then, now), strict=True)):
            compare(each, other, f"{where}[{place}]", found, grows)
    else:
        found[where or "answer"] = f"{json.dumps(then)} → {json.dumps(now)}"


def for_people(text: str, where: str) -> bool:
    """Whether it is a sentence and no word that programs compare."""
    return " " in text and "." in where and where.rpartition(".")[2] not in WORDS


def aligned(then: list[Any], now: list[Any]) -> list[Any]:
    """The elements of `now` in the order of `then`, where ids that the lab invents may have sorted them."""
    if not re.search(r"<\w+>|\$[A-Z]", json.dumps(then)):
        return now
    rest, placed = list(now), []
    for each in then:
        nearest = min(rest, key=lambda other: len(missing(each, other)))
        rest.remove(nearest)
        placed.append(nearest)
    return placed


def missing(then: object, now: object, where: str = ".", grows: Sequence[str] = ()) -> dict[str, str]:
    """What `compare` finds."""
    found: dict[str, str] = {}
    compare(then, now, where, found, grows)
    return found


def merged(then: object, now: object) -> object:
    """Two recordings of one answer, with what differs marked as varying."""
    if then in (now, VARIES):
        return then
    if isinstance(then, dict) and isinstance(now, dict) and then.keys() == now.keys():
        return {name: merged(each, now[name]) for name, each in then.items()}
    if isinstance(then, list) and isinstance(now, list) and len(then) == len(now):
        return [merged(each, other) for each, other in zip(then, aligned(then, now), strict=True)]
    return VARIES
