"""The cloudhsm-cli commands that need a login, as Python methods (user guide, cloudhsm_cli-reference).

`CliConsole.login` yields a `CliSession`. Its methods build the command line, reply to the prompts and parse the answer
with `read`, which is `cli_answers.py`. Files that the commands read and write are in a temporary folder on the client
host, readable only by the login's user.

A "token" here is a challenge that the HSM writes into a JSON file, and that must be signed for MFA or for a quorum. A
`factor` is a user's signing key for that. An `approval` is the content of a quorum token file that the approvers have
signed; None if the command needs no quorum.
"""

import base64
import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from hsmctl.base.clock import SystemClock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError, HsmctlError, TimedOut, Unreachable, UsageError
from hsmctl.base.progress import report_if_slow, track_listing
from hsmctl.base.secret import Secret
from hsmctl.host.approval import Approval, SigningKey
from hsmctl.host.io import cli_answers as read
from hsmctl.host.io.cli_answers import CliAnswer
from hsmctl.host.io.cli_channel import CliChannel
from hsmctl.host.io.cli_prompt import PASSWORD, PUBLIC_KEY, SIGNED_TOKEN, Reply
from hsmctl.host.io.cli_single import login_test_line
from hsmctl.host.io.host_files import HostFiles
from hsmctl.host.rules.cli_messages import ALREADY_IN_HSM, WRONG_PASSWORD, find_known_messages
from hsmctl.host.rules.cli_session_commands import (
    PartlyRefused,
    attribute_line,
    key_option,
    login_line,
    sharing_line,
    token_line,
)
from hsmctl.host.rules.cli_word import cli_word
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.quorum import OFF, QuorumToken, QuorumTopic, token_digest
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT, HsmInfo, Role
from hsmctl.token.login import Login
from hsmctl.token.rules.key_availability import NEEDED_HSMS, one_hsm_fix, waiting_for, with_likely_cause

_PAGE_OPTIONS: tuple[str, ...] = (" --max-items 1000", " --max-items 100", "")
"""The sizes of a page of keys, in the order in which they are tried. AWS documents only the default, which is 10."""
_ABOUT_PAGES = re.compile(r"max.?items|page", re.IGNORECASE)

_OPTION = re.compile(r"--[a-z-]+")


class CliSession:
    """A logged-in session."""

    def __init__(self, channel: CliChannel, files: HostFiles, user: str, *, checks_availability: bool = False) -> None:
        """Wrap a channel for one user.

        Args:
            checks_availability: Whether the SDK's key availability check, which needs two HSMs, applies to this user.
        """
        self._channel = channel
        self._page_options = _PAGE_OPTIONS
        self._files = files
        self._user = user
        self._checks_availability = checks_availability

    def hsms(self) -> tuple[HsmInfo, ...]:
        """The HSMs that this session is connected to."""
        return self._channel.hsms()

    def known_hsms(self) -> tuple[HsmInfo, ...]:
        """The HSMs that this session was last seen to be connected to. It is asked only if it never was."""
        return self._channel.connected_hsms or self.hsms()

    def ask(self, line: str) -> CliAnswer:
        """Run a command as it would be typed, and return its data. It must not ask questions."""
        return self._channel.ask(line)

    def log_in(self, login: Login, role: Role, factor: SigningKey | None, cluster_id: str = "") -> None:
        """Log in with the password, and with the MFA key if there is one; by default to the session's cluster."""
        if factor is None:
            self._channel.log_in(login, role, cluster_id)
            return
        token = self._files.new_temporary_path()
        replies: dict[str, Reply] = {PASSWORD: login.password, SIGNED_TOKEN: lambda: self._sign_file(token, factor)}
        self._channel.ask(login_line(login.user, role, cluster_id, mfa_file=token), replies)

    def check_logged_in(self, role: Role) -> bool:
        """Raise PartlyRefused if one of the HSMs has refused the login, which can succeed all the same.

        A command then fails, in words that AWS does not document. So any failure without a known cause counts. Returns
        false after another failure, which proves nothing.
        """
        if not self._channel.is_interactive:  # such a command has tested the login
            return True
        line = login_test_line(role, self.known_hsms()) if role is Role.ADMIN else "key list --max-items 1"
        try:
            self._channel.ask(line)
        except HsmctlError as error:
            is_about_role = role is Role.ADMIN and "crypto user" in error.why
            if not is_about_role and "must be logged in" in error.why:
                why = "the password differs on at least one HSM"
                raise PartlyRefused("login", why, Command("user list", cluster=SAME_CLUSTER)) from error
            may_be_forbidden = role is Role.ADMIN and line.startswith("key ")
            is_unexplained = isinstance(error, DeviceError) and not find_known_messages(error.why)
            if WRONG_PASSWORD.search(error.why) or (is_unexplained and not may_be_forbidden):
                raise PartlyRefused("login", error.why, unknown_message=error.why) from error
            return False
        return True

    def create_user(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        """Create the user on every connected HSM that lacks it."""
        words = f"user create --username {name} --role {role}{self._approval_option(approval)}"
        self._channel.ask(words, {PASSWORD: password})

    def delete_user(self, name: str, role: str, approval: Approval | None = None) -> None:
        """Delete the user on every connected HSM."""
        self._channel.ask(f"user delete --username {name} --role {role}{self._approval_option(approval)}")

    def change_password(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        """Set the password. This unlocks the user and ends the quorum registration of a user with MFA."""
        words = f"user change-password --username {name} --role {role}{self._approval_option(approval)}"
        self._channel.ask(words, {PASSWORD: password})

    def register_mfa(
        self,
        name: str,
        role: Role,
        password: Secret,
        factor: SigningKey,
        approval: Approval | None = None,
        *,
        change_quorum: bool = False,
    ) -> None:
        """Enable MFA. The key signs one token for each HSM; the password is set at the same time.

        With `change_quorum` the key also replaces the one with which the user approves.
        """
        token = self._files.new_temporary_path()
        key = self._files.put(factor.public_key)
        words = f"user change-mfa token-sign --username {name} --role {role} --token {token}"
        if change_quorum:
            words += " --change-quorum"
        self._channel.ask(
            words + self._approval_option(approval),
            {PASSWORD: password, SIGNED_TOKEN: lambda: self._sign_file(token, factor), PUBLIC_KEY: lambda: key},
        )

    def deregister_mfa(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        """Disable MFA. The password is set at the same time, and a quorum registration ends."""
        words = f"user change-mfa token-sign --username {name} --role {role} --deregister"
        self._channel.ask(words + self._approval_option(approval), {PASSWORD: password})

    def register_approver(self, factor: SigningKey) -> None:
        """Register the logged-in user as an approver with this key."""
        signed_token = self._sign_file(self._generate_token("registration"), factor)
        key = self._files.put(factor.public_key)
        self._channel.ask(f"user change-quorum token-sign register --public-key {key} --signed-token {signed_token}")

    def keeps_tokens(self) -> bool:
        """Return whether a quorum token survives the command that creates it, which needs the interactive mode."""
        return self._channel.has_session()

    def skip_token(self, service: str, reference: str = "") -> Approval:
        """Return an empty approval, on a host without the interactive mode that a token needs.

        The command that gets this approval is then refused, and the error lists all commands to type by hand, including
        the one for the token.
        """
        self._channel.skipped_lines.append(token_line(service, "FILE", reference))
        return {}

    def new_token(self, service: str, reference: str = "") -> Approval:
        """Create a quorum token for approvers to sign. It can be used once, and only in this session.

        Args:
            reference: The key, for a key service.
        """
        return _parse_token_file(self._files.read(self._generate_token(service, reference)))

    def set_quorum_value(self, service: QuorumTopic, value: int, approval: Approval | None = None) -> None:
        """Set the number of approvals that a service needs.

        Both 0 and 1 switch its quorum off, and are sent as `OFF`, which is 1.
        """
        words = f"quorum token-sign set-quorum-value --service {service} --value {max(value, OFF)}"
        self._channel.ask(words + self._approval_option(approval))

    def tokens(self) -> Sequence[QuorumToken] | None:
        """The open tokens; None if the cluster does not list them."""
        return read.open_tokens(self._channel.ask)

    def delete_tokens(self, *, everybody: bool) -> None:
        """Delete the user's own tokens, or the tokens of all users."""
        scope = "all" if everybody else "user"
        self._channel.ask(f"quorum token-sign delete --scope {scope}")

    def register_anchor(self, certificate: str, approval: Approval | None = None) -> None:
        """Register a trust anchor. The error "already installed" means that the HSMs without the anchor have it now."""
        path = self._files.put(certificate)
        try:
            self._channel.ask(f"cluster mtls register-trust-anchor --path {path}{self._approval_option(approval)}")
        except Conflict as error:
            if ALREADY_IN_HSM not in error.why:
                raise

    def deregister_anchor(self, reference: str, approval: Approval | None = None) -> None:
        """Remove a trust anchor."""
        words = f"cluster mtls deregister-trust-anchor --certificate-reference {reference}"
        self._channel.ask(words + self._approval_option(approval))

    def enforcement(self) -> str:
        """The enforcement level: none or cluster."""
        return read.enforcement(self._channel.ask("cluster mtls get-enforcement"))

    def set_enforcement(self, level: MtlsEnforcement, approval: Approval | None = None) -> None:
        """Set whether every connection needs a client certificate."""
        self._channel.ask(f"cluster mtls set-enforcement --level {level}{self._approval_option(approval)}")

    def keys(
        self, only: Mapping[str, str] | None = None, *, verbose: bool = True
    ) -> tuple[tuple[ReportedKey, ...], int | None]:
        """List the keys that the user can see, and return them with their total. No key is used.

        The total exceeds their number if the listing may lack a key that existed all the while. Otherwise it is None if
        cloudhsm-cli reports none.

        Args:
            only: Filters by cloudhsm-cli's attribute names: `label`, `class`, `id` as `0x…`, `key-reference`.
            verbose: If False, a key has only its reference and label.
        """
        pages = read.KeyPages()
        # `tally` collects the keys so far, for the progress display; `next_page` is where the next page starts.
        with track_listing("key", SystemClock()) as tally:
            line, answer = self._first_page(only or {}, verbose=verbose)
            while (next_page := pages.take(answer)) is not None:
                new_entries = list(pages.entries.values())[len(tally.items) :]
                tally.add(map(read.reported_key, new_entries), pages.total)
                answer = self._channel.ask(f"{line} --starting-token {next_page}")
        keys = self._with_true_labels(tuple(map(read.reported_key, pages.entries.values())), only or {})
        if pages.total is None and not pages.missed:
            return keys, None
        return keys, len(keys) + pages.missed

    def _with_true_labels(self, keys: tuple[ReportedKey, ...], only: Mapping[str, str]) -> tuple[ReportedKey, ...]:
        """Tell a label that differs between HSMs from the label `inconsistent`; cloudhsm-cli prints both alike.

        The HSMs do the searching, so a search for that word finds only the keys that have it. Any other such key gets
        the label by which it was found, or none.
        """
        unclear = {key.reference for key in keys if "label" in key.differing}
        if not unclear:
            return keys
        if "label" in only:
            labelled_so = unclear if only["label"] == INCONSISTENT else set()
        else:
            labelled_so = {key.reference for key in self.keys({"label": INCONSISTENT}, verbose=False)[0]}

        def with_true_label(key: ReportedKey) -> ReportedKey:
            if key.reference in labelled_so:
                return replace(key, differing=tuple(name for name in key.differing if name != "label"))
            return replace(key, label=only.get("label", ""))

        return tuple(with_true_label(key) if key.reference in unclear else key for key in keys)

    def count_keys(self) -> int:
        """Count the keys that the user can see, from one short page if that reports the total."""
        pages = read.KeyPages()
        pages.take(self._ask_about_keys("key list --max-items 1"))
        if pages.total is None:
            return len(self.keys(verbose=False)[0])
        return pages.total

    def do_pages_continue(self) -> bool:
        """Return whether a page of one key leads to a page with another, if there are more keys."""
        line = "key list --max-items 1"
        pages = read.KeyPages()
        next_page = pages.take(self._ask_about_keys(line))
        if next_page is not None:
            try:
                pages.take(self._ask_about_keys(f"{line} --starting-token {next_page}"))
            except UsageError:
                return False
        return len(pages.entries) >= min(2, pages.total or 0)

    def reference_pem(self, reference: str, encoding: str = "reference-pem") -> str:
        """Return the file by which OpenSSL's engine and provider find a private key; it holds no secret."""
        path = self._files.new_temporary_path()
        self._ask_about_keys(f"key generate-file --encoding {encoding} --path {path} {key_option(reference)}")
        return self._files.read(path)

    def generate_key(self, words: Sequence[str]) -> None:
        """Generate a key or pair; `words` are those after `key`."""
        self._ask_about_keys(f"key {_arguments(words)}")

    def unwrap_key(self, words: Sequence[str], reference: str, wrapped: bytes) -> None:
        """Unwrap a key with the key of this reference; `words` are those after `key unwrap`."""
        path = self._files.put(wrapped)
        self._ask_about_keys(f"key unwrap {_arguments(words)} --data-path {path} {key_option(reference)}")

    def sign(self, words: Sequence[str], reference: str, data: bytes, approval: Approval | None) -> bytes:
        """Sign data; `words` are those after `crypto sign`. An ECDSA signature is raw."""
        command = f"crypto sign {_arguments(words)} --data-path {self._files.put(data)}"
        command += f" --key-filter key-reference={cli_word(reference)}{self._approval_option(approval)}"
        return read.signature(self._ask_about_keys(command))

    def set_attribute(self, reference: str, name: str, value: str, approval: Approval | None = None) -> None:
        """Set an attribute on every connected HSM, with name and value as cloudhsm-cli writes them: `true`, `0x0a`."""
        self._ask_about_keys(attribute_line(reference, name, value) + self._approval_option(approval))

    def delete_key(self, reference: str) -> None:
        """Delete a key on every connected HSM."""
        self._ask_about_keys(f"key delete {key_option(reference)}")

    def share_key(self, reference: str, user: str, approval: Approval | None = None) -> None:
        """Share the key with another crypto user. Repeating it repairs HSMs that missed it."""
        self._ask_about_keys(sharing_line("share", reference, user) + self._approval_option(approval))

    def unshare_key(self, reference: str, user: str, approval: Approval | None = None) -> None:
        """Stop sharing the key with a user."""
        self._ask_about_keys(sharing_line("unshare", reference, user) + self._approval_option(approval))

    def replicate_user(self, name: str, source: str, clone: str) -> None:
        """Copy a crypto user with its password to a clone. An admin must be logged in to both clusters."""
        self._channel.ask(
            f"user replicate --username {cli_word(name)} --role crypto-user {_cluster_options(source, clone)}"
        )

    def replicate_key(self, reference: str, source: str, clone: str) -> None:
        """Copy a key to a clone. Its owner or an admin must be logged in to both clusters."""
        self._channel.ask(f"key replicate {key_option(reference)} {_cluster_options(source, clone)}")

    def check_two_hsms(self, what: str) -> None:
        """Raise Conflict if the key availability check applies and only one HSM is connected.

        cloudhsm-cli would fail too, but only after a long wait.
        """
        if self._checks_availability and len(self.known_hsms()) < NEEDED_HSMS:
            why = "cloudhsm-cli is connected to one HSM, and its key availability check needs two HSMs"
            raise Conflict(what, why, one_hsm_fix("cli"))

    def _first_page(self, only: Mapping[str, str], *, verbose: bool) -> tuple[str, CliAnswer]:
        """Return the `key list` command with the largest page that is accepted, and its answer.

        The size that worked is remembered, so that later listings do not try the larger ones again.
        """
        page_options = self._page_options
        while True:
            line = _key_list_command(only, page_options[0], verbose=verbose)
            try:
                answer = self._ask_about_keys(line)
            except HsmctlError as error:
                page_options = page_options[1:]
                if not page_options or not _may_refuse_page_size(error):
                    raise
            else:
                self._page_options = page_options
                return line, answer

    def _ask_about_keys(self, line: str) -> CliAnswer:
        """Run a command that the key availability check may delay, and explain the delay if it occurs.

        Raises Conflict at once if the check applies and only one HSM is connected.
        """
        if not self._checks_availability:
            return self._channel.ask(line)
        what = line.partition(" --")[0]
        self.check_two_hsms(what)
        try:
            with report_if_slow(waiting_for(f"cloudhsm-cli {what}")):
                return self._channel.ask(line)
        except TimedOut as error:
            raise with_likely_cause(error) from error

    def _generate_token(self, service: str, reference: str = "") -> str:
        """Create a token and return the path of its file."""
        return read.token_path(self._channel.ask(token_line(service, self._files.new_temporary_path(), reference)))

    def _approval_option(self, approval: Approval | None) -> str:
        """Write an approval to a temporary file on the host, and return the option that names it."""
        if approval is None:
            return ""
        return f" --approval {self._files.put(json.dumps(approval))}"

    def _sign_file(self, path: str, factor: SigningKey) -> str:
        """Sign a token file in place and return its path."""
        self._files.write(path, json.dumps(signed_tokens(_parse_token_file(self._files.read(path)), factor.sign)))
        return path


def _key_list_command(only: Mapping[str, str], page_option: str, *, verbose: bool) -> str:
    line = "key list"
    if verbose:
        line += " --verbose"
    line += page_option
    if only:
        line += " --filter " + " ".join(f"{_filter_name(name)}={cli_word(value)}" for name, value in only.items())
    return line


def _may_refuse_page_size(error: HsmctlError) -> bool:
    """Return whether a failed `key list` is worth repeating with a smaller page.

    The message for a page that is too large is unknown, so any message without a known cause counts. Unreachable is the
    exception. It stands both for a connection that failed and for output without JSON, which may be a rejected option;
    so it counts only if it mentions pages or --max-items.
    """
    if find_known_messages(error.why) or "logged in" in error.why:
        return False
    if isinstance(error, Unreachable):
        return _ABOUT_PAGES.search(error.why) is not None
    return isinstance(error, DeviceError | UsageError)


def _filter_name(name: str) -> str:
    """The name of an attribute in a filter."""
    if name == "key-reference":
        return name
    return f"attr.{name}"


def _cluster_options(source: str, clone: str) -> str:
    return f"--source-cluster-id {cli_word(source)} --destination-cluster-id {cli_word(clone)}"


def _arguments(words: Sequence[str]) -> str:
    """Options and their values as part of a command."""
    return " ".join(word if _OPTION.fullmatch(word) else cli_word(word) for word in words)


def signed_tokens(document: Mapping[str, Any], sign: Callable[[bytes], bytes]) -> dict[str, Any]:
    """Return a token file for MFA or registration with every token in it signed.

    The file is `{"tokens": [{"unsigned": BASE64, "signed": BASE64}, ...]}`. Each decoded `unsigned` is the digest to
    sign.
    """
    tokens = document.get("tokens")
    if not isinstance(tokens, list) or not all(isinstance(token, dict) for token in tokens):
        raise UsageError("the token file", "it has no list of tokens", "update hsmctl")
    return {**document, "tokens": [{**token, "signed": _signature(token, sign)} for token in tokens]}


def _signature(token: Mapping[str, Any], sign: Callable[[bytes], bytes]) -> str:
    return base64.b64encode(sign(token_digest(str(token.get("unsigned", ""))))).decode()


def _parse_token_file(text: str) -> Mapping[str, Any]:
    """Parse a token file.

    Raises:
        UsageError: it is not a JSON object.
    """
    try:
        document = json.loads(text)
    except ValueError as error:
        raise UsageError("the token file", "it is not JSON", "update hsmctl") from error
    if not isinstance(document, dict):
        raise UsageError("the token file", "it is not a JSON object", "update hsmctl")
    return document
