"""The password of an application's crypto user: refused while it is logged in, and the manual's way around that."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.forked_runs import CLIENT, hsmctl, own_lab

import hsmctl as package

MANUAL = Path(package.__file__).parent / "manual" / "users.md"


class Application:
    """A cloudhsm-cli that stays logged in."""

    def __init__(self, process: subprocess.Popen) -> None:
        self._process = process

    def ask(self, command: str) -> dict:
        self._process.stdin.write(f"{command}\n")
        self._process.stdin.flush()
        answer = ""
        while not answer.endswith("\n}\n"):
            line = self._process.stdout.readline()
            assert line, answer
            answer += line
        return json.loads(answer[answer.index("{") :])

    def can_sign(self) -> bool:
        key = "--key-filter attr.label=orders-sign attr.class=private-key"
        return self.ask(f"crypto sign ecdsa {key} --hash-function sha256 --data b3JkZXI=")["error_code"] == 0


@contextmanager
def application(user: str, password_file: str) -> Iterator[Application]:
    command = [CLIENT / "bin" / "cloudhsm-cli", "interactive"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        running = Application(process)
        password = Path(password_file).read_text().strip()
        assert running.ask(f"login --username {user} --role crypto-user --password {password}")["error_code"] == 0
        yield running


def manual_commands() -> list[str]:
    section = MANUAL.read_text().partition("### Change an application's password")[2].partition("\n## ")[0]
    return re.findall(r"^\$ hsmctl -c prod (.*?)(?: +#.*)?$", section, re.MULTILINE)


def test_the_password_is_changed_while_an_application_can_always_sign() -> None:
    create_user, share_keys, change_password = manual_commands()
    with own_lab("--hsms 2 --zones 2 --delay 0 --seed-keys 0") as folder:
        context = folder / "lab" / "context.toml"
        places = 'passwords.admin = { file = "secrets/admin" }\npasswords.ops_cu = { file = "secrets/ops_cu" }\n'
        context.write_text(context.read_text().replace("password = ", f"{places}password = ", 1))
        old_password = Path("lab/secrets/ops_cu").read_text()
        hsmctl("key generate EC --label orders-sign --for sign")
        with application("ops_cu", "lab/secrets/ops_cu") as old:
            refused = hsmctl(change_password, range(1, 256), "does not change the password while ops_cu is logged in")
            assert "stop the applications that use ops_cu" in refused.err.partition("not change the password of")[2]
            assert Path("lab/secrets/ops_cu").read_text() == old_password
            hsmctl(create_user)
            hsmctl(share_keys)
            assert old.can_sign()
        with application("ops_cu2", "ops_cu2.password") as new:
            hsmctl(change_password)
            assert new.can_sign()
        assert Path("lab/secrets/ops_cu").read_text() != old_password
        with application("ops_cu", "lab/secrets/ops_cu") as owner:
            assert owner.can_sign()
