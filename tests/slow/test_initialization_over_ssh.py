"""From an empty lab to a cluster under quorum and mutual TLS, over real SSH, with the commands an operator types.

Passwords are typed at a terminal. Meanwhile every new process of this machine, and in the end every file, is searched
for them.
"""

import secrets
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from slow.process_watch import watching_processes
from support.forked_runs import CLIENT, Operator, data, hsmctl, own_lab, require, shell

pytestmark = pytest.mark.slow
APPROVERS = ("alice", "bob", "chen", "dara")
TOKEN_SECONDS = 30


def test_initialization_quorum_and_mutual_tls_show_no_password() -> None:
    require("sshd", "openssh-server")
    require("openssl", "openssl")
    with own_lab("--empty") as folder:
        session = Initialization(folder)
        with watching_processes() as seen:
            session.activate()
            session.admins()
            session.approved_user()
            session.mutual_tls()
        assert any(b"cloudhsm_cli" in text and bytes(folder) in text for text in seen)
        assert [text for text in seen if session.shows_password(text)] == []
        assert session.written() == []


class Initialization:
    """One session at a terminal, its files and the passwords its people know."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.passwords = {name: secrets.token_urlsafe(12) for name in (*APPROVERS, "carol")}
        self.cluster = ""

    def activate(self) -> None:
        """From nothing to an activated cluster of three HSMs."""
        self.run("cluster", "create")
        (self.cluster,) = data("cluster list", "[].cluster_id")
        self.run("cluster", "init", *self.confirm)
        self.run("client", "configure", "app1")
        self.run("client", "install-ca", "app1")
        sinks = {"admin": self.folder / "admin", "admin2": self.folder / "admin2"}
        options = ("--sink", f"file:{sinks['admin']}", "--second-sink", f"file:{sinks['admin2']}")
        self.run("cluster", "activate", *options, *self.confirm)
        self.passwords |= {name: path.read_text().strip() for name, path in sinks.items()}
        self.run("hsm", "add", "--count", "2")
        self.run("user", "create", "alice", "--role", "admin", expect=5)  # two of three HSMs would miss her
        self.run("client", "configure", "app1")

    def admins(self) -> None:
        """Four approvers; two have to approve changes of users, three those of quorum values."""
        for name in APPROVERS:
            self.run("user", "create", name, "--role", "admin")
        for name in APPROVERS:
            key = self.openssl("genrsa", "-out", f"{name}.pem", "2048")
            self.run("quorum", "register", name, "--key", key)
        self.run("quorum", "set", "user", "2")
        self.run("quorum", "set", "quorum", "3")
        self.run("quorum", "status")

    def approved_user(self) -> None:
        """A user whom two have to approve, the first token expiring before anybody signed."""
        wanted = ("user", "create", "carol", "--role", "crypto-user")
        self.run(*wanted, expect=5)
        self.shorten_tokens()
        bundle = str(self.folder / "carol.json")

        def sign() -> None:
            first = self.token(bundle, "")
            self.token(bundle, first)
            for name in APPROVERS[:2]:
                words = ("quorum", "sign", bundle, "--user", name, "--key", str(self.folder / f"{name}.pem"))
                self.run(*words)

        with ThreadPoolExecutor(1) as elsewhere:
            signing = elsewhere.submit(sign)
            self.run(*wanted, "--bundle", bundle)
            signing.result()
        self.run("user", "list")

    def mutual_tls(self) -> None:
        """Client certificates in the order that locks nobody out; enforced last, and refused before."""
        enforce = ("mtls", "enforce", *self.confirm)
        self.run(*enforce, expect=5)
        certificate, key = self.client_certificate()
        self.run("mtls", "register", str(self.folder / "clients-ca.pem"))
        self.run(*enforce, expect=5)
        for host in ("app1", "local"):
            options = ("--client-cert", certificate, "--client-key", key)
            self.run("client", "configure", host, *options)
        self.run("mtls", "status")
        self.run(*enforce)
        self.run("user", "list")
        self.run("sync", "check", "--via", "host")

    @property
    def confirm(self) -> tuple[str, str]:
        """The option that confirms a change."""
        return "--confirm", self.cluster[-6:]

    def run(self, *words: str, expect: int = 0) -> None:
        """Run a command at a terminal, which must show no password."""
        ends = {
            f"password of {name}{again}": typed for name, typed in self.passwords.items() for again in ("", ", again")
        }
        shown = hsmctl(shlex.join(words), [expect], operator=Operator(ends)).text
        assert [name for name, password in self.passwords.items() if password in shown] == []

    def token(self, bundle: str, before: str) -> str:
        """The text of the next bundle, when there is another than before."""
        deadline = time.monotonic() + 3 * TOKEN_SECONDS
        while time.monotonic() < deadline:
            text = Path(bundle).read_text() if Path(bundle).exists() else ""
            if text and text != before:
                return text
            time.sleep(0.2)
        pytest.fail("no token came")

    def shorten_tokens(self) -> None:
        """Let the lab's tokens expire sooner than after ten minutes."""
        login = f"login --username admin --role admin --password {self.passwords['admin']}"
        typed = f"{login}\nquorum token-sign set-timeout --generated {TOKEN_SECONDS}\nquit\n"
        shell(f"{CLIENT}/bin/cloudhsm-cli interactive", stdin=typed)

    def client_certificate(self) -> tuple[str, str]:
        """The certificate and the key of the clients, issued by a CA of their own."""
        subject = ("-nodes", "-days", "730", "-newkey", "rsa:2048", "-subj")
        self.openssl("req", "-x509", "-keyout", "clients-ca.key", "-out", "clients-ca.pem", *subject, "/CN=clients")
        request = ("-nodes", "-newkey", "rsa:2048", "-subj", "/CN=app1")
        self.openssl("req", "-new", "-keyout", "client.key", "-out", "client.csr", *request)
        issuing = ("-CA", "clients-ca.pem", "-CAkey", "clients-ca.key", "-CAcreateserial", "-days", "365")
        self.openssl("x509", "-req", "-in", "client.csr", *issuing, "-out", "client.crt")
        return str(self.folder / "client.crt"), str(self.folder / "client.key")

    def openssl(self, *words: str) -> str:
        """Run openssl in the folder; the path of the file it wrote, which is its owner's alone."""
        shell(f"umask 077; openssl {shlex.join(words)}")
        return str(self.folder / words[words.index("-out") + 1])

    def written(self) -> list[Path]:
        """Files with a password in them, the sinks and the lab's own secrets apart."""
        own = {self.folder / "admin", self.folder / "admin2"}
        files = (path for path in self.folder.rglob("*") if path.is_file() and path not in own)
        return [path for path in files if path.parent.name != "secrets" and self.shows_password(path.read_bytes())]

    def shows_password(self, text: bytes) -> bool:
        return any(password.encode() in text for password in self.passwords.values())
