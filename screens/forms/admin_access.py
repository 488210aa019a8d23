"""Unfolds a form's fields for a quorum approval and for an admin's MFA key when the change needs them.

Most forms keep these fields under "Advanced". `read_admin_needs` finds out whether a quorum guards the change and which
admins use MFA, and `with_admin_fields` wraps the form's `Layout` accordingly. The field `bundle` names the file in
which approvers sign the request.
"""

import os
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from typing import NamedTuple

from hsmctl.access.quorum import Quorums
from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, first
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import join_first_names, pluralize
from hsmctl.host.rules.quorum import OFF, QuorumTopic
from hsmctl.host.rules.user import ADMIN_NAME
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.key_fields import chosen_rows

_SERVICES = {
    "user": QuorumTopic.USER,
    "kms": QuorumTopic.USER,
    "quorum": QuorumTopic.QUORUM,
    "mtls": QuorumTopic.CLUSTER,
}
"""The quorum that guards a command's changes, by the first word of the command."""


class AdminNeeds(NamedTuple):
    """What a change needs besides a password."""

    approvals: int = 0
    """The number of approvals that the quorum requires; 0 without a quorum."""
    approvers: Sequence[str] = ()
    """Who can approve; empty if that is not known."""
    keyless_admins: frozenset[str] = frozenset()
    """The admins with MFA whose key the settings do not name."""

    def keyless_admin(self, form: Form, values: FieldValues) -> str:
        """Return the admin who logs in if the form must ask for their MFA key; else an empty string.

        The admin is the value of the field `admin`, or the default admin if that is empty. A form without that field
        logs in as the user in its field `name`.
        """
        if form.field("admin"):
            admin = first(values, "admin") or ADMIN_NAME
        else:
            admin = first(values, "name")
        return admin if admin.lower() in self.keyless_admins else ""

    def are_met(self, form: Form, values: FieldValues) -> bool:
        """Return whether these values name the files that are needed."""
        if self.approvals and not first(values, "bundle"):
            return False
        return bool(first(values, "admin_key")) or not self.keyless_admin(form, values)


def read_admin_needs(situation: FormSituation) -> AdminNeeds:
    """Find out what a change needs, on a thread and without a login. If that fails, its plan will say why."""
    form = situation.form
    if form.path[0] == "key":
        return AdminNeeds(_key_approvals(situation))
    service = _SERVICES.get(form.path[0])
    if service is None or situation.cluster is None or not form.field("admin_key"):
        return AdminNeeds()
    try:
        state = situation.connection.use(Quorums).state(situation.cluster)
    except HsmctlError:
        return AdminNeeds()
    approvals = 0
    if form.field("bundle"):
        # `values` has the approvals that each quorum requires: 0 if it is off, None if the HSMs disagree.
        approvals = state.values.get(service) or 0
    approvers = [admin.name for admin in state.admins if admin.approves]
    mfa_admins = frozenset(admin.name for admin in state.admins if admin.mfa)
    return AdminNeeds(approvals, approvers, mfa_admins.difference(situation.context.admin_keys))


def _key_approvals(situation: FormSituation) -> int:
    """Return the largest quorum of the chosen keys: that for changing them, or else that for using them."""
    form = situation.form
    if not form.field("bundle"):
        return 0
    reports = [report for row in chosen_rows(situation) for report in row.reports if report]
    quorums = [report.manage_quorum if form.changes else report.use_quorum for report in reports]
    # A quorum of `OFF` (1) needs no approval.
    return max((quorum for quorum in quorums if quorum and quorum > OFF), default=0)


def with_admin_fields(layout: Layout, situation: FormSituation) -> Layout:
    """Return a layout that shows the approval file and the MFA key if needed. Call it on a thread.

    The key's field is unfolded if any admin lacks a configured key, but has a remark only while such an admin is the
    chosen one.
    """
    needs = read_admin_needs(situation)
    if not (needs.approvals or needs.keyless_admins):
        return layout
    file_name = _free_file_name("-".join(situation.form.path))

    def unfold_if_needed(field: Field, values: FieldValues) -> Field:
        if field.name == "bundle" and needs.approvals:
            return _approval_field(field, needs, file_name)
        if field.name == "admin_key" and needs.keyless_admins:
            admin = needs.keyless_admin(situation.form, values)
            remark = (Mark.ATTENTION, f"{admin} logs in with MFA") if admin else None
            usual = "the file with the key" if admin else field.usual
            help_text = "File with the private key, or a pkcs11: URI."
            return replace(field, rare=False, remark=remark, usual=usual, help=help_text)
        return field

    def layout_with_admin_fields(values: FieldValues) -> Form:
        form = layout(values)
        return replace(form, fields=tuple(unfold_if_needed(field, values) for field in form.fields))

    return layout_with_admin_fields


def _approval_field(field: Field, needs: AdminNeeds, file_name: str) -> Field:
    remark = f"Needs {pluralize(needs.approvals, 'approval')}"
    if needs.approvers:
        remark += f" among {join_first_names(needs.approvers, 4)}"
    help_text = "hsmctl writes the request to this file, and waits until the approvers have signed it."
    return replace(field, rare=False, suggested=file_name, help=help_text, remark=(Mark.ATTENTION, remark))


def _free_file_name(stem: str) -> str:
    names = (f"{stem}-{number}.json" for number in count(1))
    return next(name for name in names if not os.path.lexists(name))
