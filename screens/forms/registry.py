"""Chooses and assembles the form for a shell command.

A command without an entry in `JOBS` gets a layout that is generated from its options. `layout_for` chooses between the
two, and adds what all forms share.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.app.form_fields import Layout
from hsmctl.screens.forms.access import add_client, create_user
from hsmctl.screens.forms.admin_access import with_admin_fields
from hsmctl.screens.forms.cluster import add_hsm, cluster_up
from hsmctl.screens.forms.compare import compare
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation, Job, with_typed_fields
from hsmctl.screens.forms.key_change import delete_keys, disable_or_enable_keys, rotate_key, set_attributes, share_keys
from hsmctl.screens.forms.key_fields import with_short_names
from hsmctl.screens.forms.key_lint import with_lint_remarks
from hsmctl.screens.forms.key_output import encrypt_or_decrypt, with_suggested_file
from hsmctl.screens.forms.key_use import request_certificate, sign, verify
from hsmctl.screens.forms.key_wrap import unwrap_key, wrap_key
from hsmctl.screens.forms.new_key import derive_secret, generate_key, import_key
from hsmctl.screens.forms.picks import with_picks
from hsmctl.screens.state.words.window_wording import with_fields_named

JOBS: Mapping[tuple[str, ...], Job] = {
    ("client", "add"): add_client,
    ("cluster", "up"): cluster_up,
    ("hsm", "add"): add_hsm,
    ("key", "csr"): request_certificate,
    ("key", "decrypt"): encrypt_or_decrypt,
    ("key", "delete"): delete_keys,
    ("key", "derive"): derive_secret,
    ("key", "disable"): disable_or_enable_keys,
    ("key", "enable"): disable_or_enable_keys,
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
    ("sync", "diff"): compare,
    ("user", "create"): create_user,
}


def layout_for(situation: FormSituation, *, at_once: bool = False) -> Layout:
    """Return the layout of a command's form, a function from the current values to the form; runs on a thread.

    Six functions add to the form, in this order:

    1. `with_picks` gives fields their lists to pick from, such as regions. It may ask AWS. It comes first, because the
       job and the generated layout take their fields from its result.
    2. `with_typed_fields` adds the fields that the user typed on the `:` line and that the job does not ask for, so
       that no typed value is lost. The generated layout does not need this.
    3. `with_admin_fields` moves the approval file and the admin's MFA key out of "Advanced" if the change needs them.
    4. `with_short_names` shows the selected keys by label. The command still gets their PKCS#11 URIs.
    5. `with_lint_remarks` puts a warning beside a field whose value would make a key break a lint rule.
    6. `with_fields_named` rewrites help texts to name a field by its label instead of its `--option`.

    Steps 3 to 5 add no field. They follow step 2 so that they see every field. Step 6 is last so that it sees the final
    labels and help texts.

    Args:
        situation: The command's fields, and what the screen knows, such as its cluster and selected rows.
        at_once: Whether the form is submitted without waiting for the user. It is then the generated form, so that no
            suggestion is added to what was typed.
    """
    situation = replace(situation, form=with_picks(situation))
    job = JOBS.get(situation.form.path)
    layout = generated_layout(situation)
    if job and not at_once:
        layout = with_typed_fields(job(situation), situation)
    layout = with_admin_fields(layout, situation)
    layout = with_lint_remarks(with_short_names(layout, situation), situation)
    return lambda values: with_fields_named(layout(values), situation.form.fields)
