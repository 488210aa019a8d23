"""The service behind `quorum sign`, with which an approver signs a request for approval.

The command that needs approval has written the bundle and waits for signatures. This module signs the token with the
approver's RSA key and writes the bundle back. It needs no connection to the cluster.
"""

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.cluster.approvals import fingerprint, registered_keys
from hsmctl.cluster.io.approval_bundle import FileBundles
from hsmctl.connection import Service
from hsmctl.host.rules.quorum import KEY_MANAGEMENT, KEY_USAGE, ApprovalBundle
from hsmctl.host.rules.user import Role, check_name
from hsmctl.key.admin_login.admins import Admins


class ApprovalSigner(Service):
    """Signs bundles, without a connection to AWS or an HSM."""

    def read(self, path: str) -> ApprovalBundle:
        """Read a bundle.

        Raises:
            UsageError: the file is missing or not a bundle.
        """
        return FileBundles().read(path)

    def sign(self, path: str, user: str, key: str, *, replaced: bool = False) -> ApprovalBundle:
        """Add a user's signature to the bundle in a file, and return the signed bundle.

        Raises UsageError if the file is not a bundle or the key is not an RSA-2048 key. Raises Denied if other users
        can read the key file or its passphrase is wrong. Raises Conflict if the token has expired, or the user cannot
        approve or has registered another key.

        Args:
            key: The path of the private key, or its PKCS#11 URI.
            replaced: Skip the comparison with the recorded approvers and keys, because the key was replaced from
                another machine.
        """
        bundle = self.read(path)
        if bundle.expires_at <= self.clock.now():
            why = f"it expired at {bundle.expires_at:%H:%M:%S} UTC"
            raise Conflict("the quorum token of this bundle", why, f"ask {bundle.asked_by} for a new bundle")
        signing_key = self.use(Admins).signing_key(key)
        name = check_name(user)
        if not replaced:
            self._check_key(bundle, name, fingerprint(signing_key.public_key))
        role = Role.CRYPTO_USER if bundle.service in (KEY_MANAGEMENT, KEY_USAGE) else Role.ADMIN
        signed_bundle = bundle.with_signature(name, role, signing_key.sign(bundle.digest))
        FileBundles().write(path, signed_bundle)
        return signed_bundle

    def _check_key(self, bundle: ApprovalBundle, name: str, key_fingerprint: str) -> None:
        """Refuse a signature that the HSMs would refuse, as far as the bundle and the local journal show.

        Both can hold the fingerprint of the key that the user has registered.
        """
        if bundle.approvers and name not in bundle.approvers:
            why = f"the registered approvers are {', '.join(bundle.approvers)}"
            raise Conflict(
                f"{name} cannot approve",
                why,
                Command("quorum register", name, cluster=SAME_CLUSTER, options={"--key": Blank("KEY")})
                + ", then ask for a new bundle",
            )
        in_bundle = bundle.approvers.get(name, "")
        in_journal = registered_keys(self.journal, bundle.cluster_id).get(name, "")
        fingerprints = {in_bundle, in_journal} - {""}
        if fingerprints and key_fingerprint not in fingerprints:
            prefixes = " or ".join(digest[:16] for digest in sorted(fingerprints))
            why = f"{name} registered the key with SHA-256 {prefixes}…"
            fix = "sign with that key; if it was replaced from another machine, add --replaced"
            raise Conflict(f"this is not the approval key of {name}: {key_fingerprint[:16]}…", why, fix)
