"""Chooses and assembles the form for a shell command.

A command without an entry in `JOBS` gets a layout that is generated from its options. `layout_for` chooses between the
two, and adds what all forms share.
"""

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.app.form_fields import Layout
from hsmctl.screens.forms.access import add_client, change_password, create_user
from hsmctl.screens.forms.admin_access import with_admin_fields
from hsmctl.screens.forms.cluster import add_hsm, cluster_up
from hsmctl.screens.forms.compare import compare
from hsmctl.screens.forms.dismissal import dismiss
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation, Job, with_typed_fields
from hsmctl.screens.forms.key_change import change_whole_keys, rotate_key, set_attributes, share_keys
from hsmctl.screens.forms.key_lint import with_lint_remarks
from hsmctl.screens.forms.key_output import encrypt_or_decrypt, with_suggested_file
from hsmctl.screens.forms.key_use import request_certificate, sign, verify
from hsmctl.screens.forms.key_wrap import unwrap_key, wrap_key
from hsmctl.screens.forms.new_key import derive_secret, generate_key, import_key
from hsmctl.screens.forms.password_choice import with_admin_passwords
from hsmctl.screens.forms.picks import with_picks
from hsmctl.screens.forms.prerequisites import import_certificate, restore_test, sign_manifest
from hsmctl.screens.state.words.window_wording import with_fields_named

JOBS: Mapping[tuple[str, ...], Job] = {
    ("backup", "drill"): restore_test,
    ("client", "add"): add_client,
    ("cluster", "up"): cluster_up,
    ("hsm", "add"): add_hsm,
    ("key", "cert", "import"): import_certificate,
    ("key", "csr"): request_certificate,
    ("key", "decrypt"): encrypt_or_decrypt,
    ("key", "delete"): change_whole_keys,
    ("key", "derive"): derive_secret,
    ("key", "disable"): change_whole_keys,
    ("key", "enable"): change_whole_keys,
    ("key", "encrypt"): encrypt_or_decrypt,
    ("key", "export"): with_suggested_file,
    ("key", "generate"): generate_key,
    ("key", "import"): import_key,
    ("key", "issue"): with_suggested_file,
    ("key", "rotate"): rotate_key,
    ("key", "selfsign"): request_certificate,
    ("key", "set"): set_attributes,
    ("key", "share"): share_keys,
    ("key", "sign"): sign,
    ("key", "unshare"): share_keys,
    ("key", "unwrap"): unwrap_key,
    ("key", "verify"): verify,
    ("key", "wrap"): wrap_key,
    ("recovery", "manifest"): sign_manifest,
    ("sync", "diff"): compare,
    ("sync", "dismiss"): dismiss,
    ("user", "change-password"): change_password,
    ("user", "create"): create_user,
}


def layout_for(situation: FormSituation, *, at_once: bool = False) -> Layout:
    """Return the layout of a command's form, a function from the current values to the form; runs on a thread.

    The order matters: jobs take their fields from `with_picks`, and `with_fields_named` needs the final labels.

    Args:
        at_once: Whether the form is submitted without waiting for the user. It is then the generated form, so that no
            suggestion is added to what was typed.
    """
    situation = replace(situation, form=with_picks(situation))
    job = JOBS.get(situation.form.path)
    layout = generated_layout(situation)
    if job and not at_once:
        layout = with_typed_fields(job(situation), situation)
    layout = with_admin_passwords(layout, situation)
    layout = with_admin_fields(layout, situation)
    layout = with_lint_remarks(layout, situation)
    return lambda values: with_fields_named(layout(values), situation.form.fields)
