"""Follows a page of the manual as a reader does, with a lab in the place of AWS.

The steps of a page are its TOML blocks, its console blocks, and the commands in its sentences. They run as printed,
except that example ids and addresses become the lab's and every context gets `emulator = true`. Addresses are also
the region, the place of the SSH configuration, and that of /opt/cloudhsm. An `sh` block is for another machine.
In a test with `compares_output`, each command must also print what the page shows.
"""

import json
import os
import re
import shlex
import tomllib
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from zipfile import ZipFile

from support.aws.attached_policies import AttachedPolicies
from support.forked_runs import Ended, Operator, hsmctl, shell
from support.lab.rehearsal import Rehearsal
from support.shown_output import Example, block_examples, compare_output, replace_words

from hsmctl.base.manual_pages import manual_text

PASSPHRASE = "of the CA key"
"""What the reader types when openssl asks."""
_STEP = re.compile(r"```(?P<language>\w*)\n(?P<block>.*?)```|`(?P<inline>hsmctl\s[^`]+)`", re.S)
_EXAMPLE_INSTANCES = {
    "app1": "i-0a1b2c3d4e5f60718",
    "app2": "i-1b2c3d4e5f6071829",
    "app3": "i-2c3d4e5f60718293a",
    "app4": "i-3d4e5f60718293a4b",
}
_ONLY_EMULATOR = 'default_context = "emulator"\n[context.emulator]\nemulator = true\n'


@dataclass(frozen=True)
class Step:
    text: str
    is_toml: bool = False
    shown: str = ""
    """The output below a command."""
    exit_code: int = 0


class ManualPage:
    """One page and how far it was followed. Its settings go into `config`, merged with those that are there.

    With `procedure`, it is only the part from that heading to the next "If it stops".
    """

    def __init__(
        self, name: str, lab: Rehearsal, config: str, operator: Operator | None = None, *, procedure: str = ""
    ) -> None:
        self._lab = lab
        self._config = lab.folder / config
        self._operator = operator
        self.text = manual_text(name)
        if procedure:
            self.text = self.text.split(f"# {procedure}\n")[1].split("# If it stops\n")[0]
        self.steps = list(_steps(self.text))
        """Those that are left."""
        self.replacements = _example_ids(lab)
        """The lab's words by the example's; add the placeholders of a page."""
        self._policies: AttachedPolicies | None = None

    def end_at_next_heading(self) -> None:
        self.steps = list(_steps(self.text.split("\n##")[0]))

    def allow_only(self, *roles: str, options: str = "-c prod") -> None:
        """No later request may need more than these policies, which the page names, or the next that it prints."""
        for role in roles:
            assert re.search(rf"`{role}`|iam policy {role}", self.text)
        printed = [self.type(f"hsmctl iam policy {role} {options}") for role in roles]
        self._policies = AttachedPolicies(self._lab.folder, self._lab.settings["account_id"])
        self._policies.attach(*map(_printed_policy, printed))

    def follow(self, until: str | None = None, skip: Collection[str] = ()) -> dict[str, Ended]:
        """Do the steps before the first one that has the text `until`, or all; returns the commands' results.

        Steps with a text of `skip` stay for `run`.
        """
        results = {}
        end = self.steps.index(self._step(until)) if until else len(self.steps)
        skipped = [self._step(text) for text in skip]
        for step in self.steps[:end]:
            if step in skipped:
                continue
            if step.is_toml:
                self.steps.remove(step)
                self.configure(step.text)
            else:
                results[step.text] = self._run(step)
        return results

    def run(self, text: str, code: int | None = None) -> Ended:
        """Run the first command that has this text; its exit code is `code`, or else the one that the page shows."""
        return self._run(self._step(text), code)

    def script(self) -> str:
        """The only `sh` block."""
        (block,) = re.findall(r"```sh\n(.*?)```", self.text, re.S)
        return block

    def leave_out(self, *texts: str) -> None:
        """Drop the first step with each text."""
        for text in texts:
            self.steps.remove(self._step(text))

    def configure(self, toml: str) -> None:
        """Add settings to the configuration file."""
        document = tomllib.loads(self._config.read_text()) if self._config.exists() else {}
        _merge(document, tomllib.loads(replace_words(toml, self.replacements)))
        for context in document["context"].values():
            context["emulator"] = True
            context["ssh_config"] = str(self._lab.folder / ".ssh" / "config")  # ssh does not look in HOME
            for client in context.get("clients", ()):
                installation = self._lab.installation(client["name"])  # the lab's address of /opt/cloudhsm
                client.update(cli=str(installation.bin / "cloudhsm-cli"), config_folder=str(installation.etc))
        self._config.write_text("".join(f"{key} = {_toml(value)}\n" for key, value in document.items()))

    def type(self, line: str, code: int = 0) -> Ended:
        """Run a command line with the page's configuration, also one that the page does not print."""
        program, *words = shlex.split(replace_words(line, self.replacements), comments=True)
        if program == "openssl":  # without a terminal, it reads a passphrase from standard input
            ended = shell(shlex.join(("setsid", "--wait", program, *words)), (code,), f"{PASSPHRASE}\n" * 2)
            return Ended(ended.returncode, ended.stdout, ended.stderr, seconds=0, cpu=0, mebibytes=0)
        assert program == "hsmctl", line
        config = self._config
        # Without a file there is no place for emulator = true.
        if "--profile" in words and words[:2] != ["config", "init"] and not config.exists():
            config = config.with_name("only-emulator.toml")
            config.write_text(_ONLY_EMULATOR)

        def prepare() -> None:
            _as_reader(config)
            if self._policies:
                self._policies.enforce()

        ended = hsmctl(shlex.join(words), (code,), operator=self._operator, prepare=prepare)
        if self._policies:
            assert not self._policies.denied, line
            if "iam policy" in line:
                self._policies.attach(_printed_policy(ended))
        return ended

    def _run(self, step: Step, code: int | None = None) -> Ended:
        self.steps.remove(step)
        example = Example(step.text, step.shown, step.exit_code)
        ended = self.type(step.text, example.exit_code if code is None else code)
        compare_output(example, ended.text, self.replacements)
        if "config set clients." in step.text:
            self.configure("")  # the new host needs the lab's paths
        return ended

    def _step(self, text: str) -> Step:
        matching = [step for step in self.steps if text in step.text]
        assert matching, f"no step with {text!r} is left"
        return matching[0]


def prepare_reader(lab: Rehearsal) -> None:
    """Give the reader what the pages assume: `ssh app1.internal` and so on, sudo there, and the hardware roots."""
    entries = Path(lab.settings["ssh_config"]).read_text()
    (lab.folder / ".ssh").mkdir()
    (lab.folder / ".ssh" / "config").write_text(re.sub(r"(?m)^Host (\w+)$", r"Host \1.internal", entries))
    for host in lab.hosts:
        lab.allow_sudo(host)
    aws_root, manufacturer_root = map(Path, lab.settings["hardware_roots"])
    (lab.folder / "AWS_CloudHSM_Root-G1.crt").write_text(aws_root.read_text())
    with ZipFile(lab.folder / "liquidsecurity2_ar_v1.zip", "w") as archive:
        archive.write(aws_root, "a-root-that-signed-other-hardware.crt")
        archive.write(manufacturer_root, manufacturer_root.name)


def _printed_policy(ended: Ended) -> str:
    """The JSON, without the warnings that a terminal shows around it."""
    return ended.out[ended.out.index("{") : ended.out.rindex("}") + 1]


def _steps(page: str) -> Iterator[Step]:
    for match in _STEP.finditer(page):
        if match["inline"]:
            yield Step(" ".join(match["inline"].split()))
        elif match["language"] == "toml":
            yield Step(match["block"], is_toml=True)
        elif match["language"] == "console":
            for example in block_examples(match["block"]):
                yield Step(example.line, shown=example.shown, exit_code=example.exit_code)


def _example_ids(lab: Rehearsal) -> dict[str, str]:
    settings = lab.settings
    return {
        "eu-central-1": settings["region"],
        "111122223333": settings["account_id"],
        **{_EXAMPLE_INSTANCES[name]: host.source for name, host in lab.hosts.items()},
        **dict(zip(("subnet-0a1b2c3d", "subnet-1a2b3c4d"), settings["subnets"].values(), strict=False)),
    }


def _as_reader(config: Path) -> None:
    """Only the page says which context and profile to use; the profile has the lab's endpoint."""
    os.environ.update(HSMCTL_CONFIG=str(config), PAGER="cat")
    for name in ("HSMCTL_CONTEXT", "HSMCTL_LAB_HOME", "AWS_PROFILE", "AWS_ENDPOINT_URL"):
        del os.environ[name]


def _merge(table: dict, added: Mapping) -> None:
    """The source of a password replaces the old one; entries of lists are the same if their names are."""
    for key, value in added.items():
        if key == "passwords":
            table.setdefault(key, {}).update(value)
        elif isinstance(value, dict) and key != "password":
            _merge(table.setdefault(key, {}), value)
        elif isinstance(value, list) and value and isinstance(value[0], dict):
            entries = {entry["name"]: entry for entry in table.get(key, ())}
            for entry in value:
                entries.setdefault(entry["name"], {}).update(entry)
            table[key] = list(entries.values())
        else:
            table[key] = value


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {_toml(member)}" for key, member in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return json.dumps(value)
