"""The generated forms that also say what must exist before their command can run."""

from dataclasses import replace

from hsmctl.app.form_fields import Layout
from hsmctl.key.io.signing_key_file import BITS
from hsmctl.recovery.manifests import Manifests
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation


def restore_test(situation: FormSituation) -> Layout:
    """Say how to get a manifest, if this machine has none of the cluster."""
    cluster = situation.cluster
    if cluster and situation.connection.use(Manifests).stored_files(cluster.cluster_id):
        return generated_layout(situation)
    note = "First sign a manifest, the list of keys and users to compare with: press esc, then type :manifest"
    return _with_note(situation, note)


def sign_manifest(situation: FormSituation) -> Layout:
    """Say how to get the key that signs."""
    token = situation.cluster.cluster_id if situation.cluster else "CLUSTER_ID"
    note = (
        f"You need an RSA-{BITS} key. If you have no PEM file, create a key with + in Keys, and name it here as "
        f"pkcs11:token={token};object=LABEL"
    )
    return _with_note(situation, note)


def import_certificate(situation: FormSituation) -> Layout:
    """Say what a renewal needs."""
    note = (
        "To renew, first get the new certificate from your CA; :csr creates the request. "
        "Then name its key here, and select Replace."
    )
    return _with_note(situation, note)


def _with_note(situation: FormSituation, note: str) -> Layout:
    return generated_layout(replace(situation, form=replace(situation.form, note=note)))
