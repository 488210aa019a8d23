"""Signs with a key that needs approvals. PKCS#11 cannot pass them, so cloudhsm-cli signs the digest."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.polling import Wait
from hsmctl.cluster.approvals import ApprovalRequest, Approvals
from hsmctl.connection import Service
from hsmctl.host.rules.quorum import KEY_USAGE, approvals
from hsmctl.host.rules.user import Role
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.algorithm_options import SignatureOptions
from hsmctl.key.rules.cli_key_words import sign_words
from hsmctl.key.rules.share_checks import key_approvers
from hsmctl.key.share import only_report
from hsmctl.key.signatures import Signature
from hsmctl.token.rules.algorithms import signature_input
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import find_one


class ApprovedSignatures(Service):
    """Collects approvals for one signature, and makes it."""

    def sign(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        parts: Iterable[bytes],
        options: SignatureOptions,
        bundle: str,
        *,
        seconds: float,
    ) -> Wait[Signature]:
        """Sign after the approvers have signed `bundle`. `seconds` does not limit the wait for them.

        Raises:
            UsageError: The token is not a cluster, or the algorithm takes no approvals.
            Conflict: The key may not sign, its quorum is unknown, or it has too few approvers.
        """
        replica, key = self.connection.token_opener.look(
            replicas, seconds, lambda replica, token: (replica, find_one(token, name, options.signers, replica.name))
        )
        if not replica.cluster_id:
            why = f"only the keys of a cluster have a quorum, and {replica.name} names no cluster"
            raise UsageError("--bundle", why, "omit it")
        signing = options.method(key)
        words = sign_words(signing)
        what = f"cannot sign with {key.identity}"
        if "sign" not in key.attributes:
            raise Conflict(what, "the key does not permit signing", "choose another key")
        digest = signature_input(signing, parts, prehashed=options.prehashed).removeprefix(signing.prefix)
        login = self.connection.login(replica)
        with (
            self.connection.console.open(replica.cluster_id) as console,
            console.login(login, Role.CRYPTO_USER) as session,
        ):
            report = only_report(session, key)
            if report.use_quorum is None:
                why = "cloudhsm-cli does not report its quorum, or the HSMs disagree"
                raise Conflict(what, why, "hsmctl sync check --via login")
            needed = approvals(report.use_quorum)
            approvers = key_approvers(report, console.users())
            if len(approvers) < needed:
                why = f"it needs {needed} approvals; its registered approvers: {', '.join(approvers) or 'none'}"
                raise Conflict(what, why, "hsmctl quorum register USER --key FILE")
            request = ApprovalRequest(
                cluster_id=replica.cluster_id,
                service=KEY_USAGE,
                says=f"sign the {signing.hash} digest {digest.hex()} with {key.identity} ({report.reference})",
                asked_by=login.user,
                path=bundle,
                key_reference=report.reference,
            )
            approval = yield from self.use(Approvals).collect(session, request, needed, approvers)
            signature = session.sign(words, report.reference, digest, approval)
        if options.der:
            signature = KeyFormats().der_signature(signature)
        return Signature(
            key=key, replica=replica.cluster_id, algorithm=signing.algorithm, hash=signing.hash, signature=signature
        )
