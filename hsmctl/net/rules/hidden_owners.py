"""Adds to a finding why part of the network was not read: AWS's error, or the account that owns it.

The rules that follow a path only notice that something is missing in the snapshot, and `add_reason` completes their
findings.

For a resource of an account that was not read, the fix is the setting that gives hsmctl access to that account. It must
not be an IAM permission, because no policy in the caller's account shows another account's resources.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.aws.denials import denial_hint
from hsmctl.base.command import Command
from hsmctl.base.settings.hints import access_hint
from hsmctl.base.text_format import list_names
from hsmctl.net.rules.accounts import Accounts
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, make_finding
from hsmctl.net.rules.missing_data import ACTIONS

_UNREAD = (FindingCode.PERMISSION_GAP, FindingCode.CROSS_ACCOUNT_OPAQUE)
"""The codes of findings about missing data: it was not read, or it is in another account or region."""


def add_reason(accounts: Accounts, finding: NetFinding, client_place: str = "") -> NetFinding:
    """Return a finding about missing data with the reason added; return other findings unchanged.

    A finding that names an IAM `action` gets the reason why that action returned no data. If AWS denied the action,
    the fix is to allow it, and that is all.

    Otherwise the resources that it concerns are tried in order: its `evidence`, and then those because of which the
    action's whole section was dropped (`hidden_ids`). The first that has a hidden owner decides. If that account's id
    is in the `evidence`, the finding already names it and stays. If not, the finding is replaced by one about that
    account, with the same severity.

    Args:
        client_place: The id of the client's VPC, or of the gateway that the client is behind. It is tried last, and
            only if the client's security groups are what is unknown.
    """
    if finding.code is FindingCode.CLIENT_NOT_FOUND and not finding.invisible:
        return _add_possible_accounts(accounts, finding)
    if finding.code not in _UNREAD:
        return finding
    if finding.action:
        reason = accounts.why_unread(finding.action, finding.evidence)
        finding = replace(finding, sentence=f"{finding.sentence} Reason: {reason}.")
        if finding.action in accounts.denied_actions:
            allow = f"allow {finding.action} in IAM: " + Command("iam policy", "viewer", cluster=None)
            return replace(finding, fix=denial_hint(reason, allow))
        if finding.action in map(ACTIONS.get, accounts.failed_sections):
            finding = replace(finding, fix="read the network again when AWS answers")
    candidates = [*finding.evidence, *accounts.hidden_ids.get(finding.action, ())]
    if finding.code is FindingCode.PERMISSION_GAP and not finding.action:  # the client's security groups are unknown
        candidates.append(client_place)
    for identifier in candidates:
        owner = accounts.hidden_owner(identifier)
        if owner in finding.evidence:  # it names the owner already
            break
        if owner:
            opaque = unread_owner_finding(accounts, identifier, "the path was not checked there", finding.direction)
            return replace(opaque, severity=finding.severity)
    return finding


def unread_owner_finding(accounts: Accounts, identifier: str, consequence: str, direction: Direction) -> NetFinding:
    """Return a finding that a resource belongs to an account that was not read.

    Args:
        identifier: The id of the resource, which must have a hidden owner.
        consequence: A clause that says what was therefore not checked.
        direction: Whether the finding is about the request's path or the reply's.
    """
    owner = accounts.hidden_owner(identifier)
    return make_finding(
        FindingCode.CROSS_ACCOUNT_OPAQUE,
        direction,
        f"{identifier} belongs to {describe_unread_account(accounts, owner)}, so {consequence}.",
        evidence=(identifier, owner),
        fix=access_hint(owner),
    )


def describe_unread_account(accounts: Accounts, account: str) -> str:
    """Return a phrase such as `account 444455556666, which …` that says why the account was not read."""
    if account in accounts.failures:
        return f"account {account}, which could not be read ({accounts.failures[account]})"
    return f"account {account}, which the context gives no access to"


def _add_possible_accounts(accounts: Accounts, not_found: NetFinding) -> NetFinding:
    """Add to a "client not found" finding the unread accounts in which the client may be."""
    known_owners = tuple(filter(None, map(accounts.hidden_owner, not_found.evidence)))
    unread_accounts = known_owners or accounts.unread_neighbors
    if not unread_accounts:
        return not_found
    candidates = _describe_unread_accounts(accounts, unread_accounts)
    sentence = f"{not_found.sentence} It may be in {candidates}; its address would show where."
    return replace(not_found, sentence=sentence, fix=access_hint(unread_accounts[0]), steps=())


def _describe_unread_accounts(accounts: Accounts, unread_accounts: Sequence[str]) -> str:
    if len(unread_accounts) == 1:
        return describe_unread_account(accounts, unread_accounts[0])
    return f"an account that was not read ({list_names(unread_accounts)})"
