"""Signs with a CloudHSM key whose use needs quorum approvals, for `key sign --bundle`.

PKCS#11 cannot pass approvals, so the data is hashed locally and cloudhsm-cli signs the digest on a client host. The
approval request is written to a *bundle* file, which the key's approvers sign. The signature is verified with the
public key, if that is visible, before it is returned.
"""

from collections.abc import Iterable, Sequence

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, DeviceError, UsageError
from hsmctl.base.polling import Wait
from hsmctl.cluster.approvals import ApprovalRequest, Approvals
from hsmctl.connection import Service
from hsmctl.host.rules.quorum import KEY_USAGE, approvals
from hsmctl.host.rules.user import Role
from hsmctl.key.finding.cli_reports import only_report
from hsmctl.key.finding.public_keys import known_public_key, reported_public_key
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.public_keys import is_valid_token_signature
from hsmctl.key.rules.algorithm_options import SignatureOptions
from hsmctl.key.rules.cli_key_words import sign_words
from hsmctl.key.rules.share_checks import key_approvers
from hsmctl.key.token_errors import explain_weak_hash
from hsmctl.key.using.signatures import Signature
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.algorithms import signature_input
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import find_one


class ApprovedSignatures(Service):
    """Collects the approvals for one signature and then creates the signature.

    `replicas` are the cluster's PKCS#11 tokens or HSMs; the key is searched for on the first that answers.
    """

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
        """Wait until the approvers have signed `bundle`, then sign the data; yield progress messages.

        First the key is found through PKCS#11, together with its public key if the token reveals which one that is.
        Then cloudhsm-cli, logged in as the crypto user, reports the key's quorum and approvers. The request is refused
        at once if fewer approvers are registered than approvals are needed. Otherwise `Approvals.collect` waits for
        them, and cloudhsm-cli signs. Without a public key the signature cannot be verified, and is returned with a
        warning.

        Raises UsageError if the token is not a cluster, or the algorithm cannot be used with approvals.

        Raises Conflict if the key may not sign, its quorum is unknown, or it has too few approvers.

        Raises DeviceError if the public key does not verify the signature.

        Args:
            name: The key as the operator has named it.
            parts: The data to sign, in chunks.
            options: The algorithm and hash, whether the data already is a digest (`prehashed`), and whether an ECDSA
                signature is returned in ASN.1 (`der`).
            bundle: The path of the file with the approval request.
            seconds: The time limit for finding the key. It does not limit the wait for approvals.
        """

        def find_signing_key(replica: Replica, token: Token) -> tuple[Replica, Key, bytes]:
            key = find_one(token, name, options.signers, replica.name)
            if key.identity.object_class is not ObjectClass.PRIVATE:
                return replica, key, b""
            return replica, key, known_public_key(token, key) or reported_public_key(token, key)

        replica, key, public_key = self.connection.token_opener.read(replicas, seconds, find_signing_key)
        if not replica.cluster_id:
            why = f"only the keys of a cluster have a quorum, and {replica.name} names no cluster"
            raise UsageError("--bundle", why, "omit it")
        signing = options.method(key)
        cli_arguments = sign_words(signing)
        what = f"cannot sign with {key.identity}"
        if "sign" not in key.attributes:
            raise Conflict(what, "the key does not permit signing", "choose another key")
        signed_input = signature_input(signing, parts, prehashed=options.prehashed)  # for rsa-pkcs, the DigestInfo
        # The approvers are shown the bare digest, without the DigestInfo's header.
        digest = signed_input.removeprefix(signing.prefix)
        login = self.connection.logins.get(replica)
        with (
            self.connection.console.open(replica.cluster_id) as console,
            console.login(login, Role.CRYPTO_USER) as session,
        ):
            report = only_report(session, key)
            if report.use_quorum is None:
                why = "cloudhsm-cli does not report its quorum, or the HSMs disagree"
                raise Conflict(what, why, Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"}))
            # A quorum value of 0 or 1 means that no approval is needed.
            approvals_needed = approvals(report.use_quorum)
            approvers = key_approvers(report, console.users())
            if len(approvers) < approvals_needed:
                why = (
                    f"it needs {approvals_needed} approvals; its registered approvers: {', '.join(approvers) or 'none'}"
                )
                raise Conflict(
                    what,
                    why,
                    Command("quorum register", Blank("USER"), cluster=SAME_CLUSTER, options={"--key": Blank("FILE")}),
                )
            request = ApprovalRequest(
                cluster_id=replica.cluster_id,
                service=KEY_USAGE,
                says=f"sign the {signing.hash} digest {digest.hex()} with {key.identity} ({report.reference})",
                asked_by=login.user,
                path=bundle,
                key_reference=report.reference,
            )
            approval = yield from self.use(Approvals).collect(session, request, approvals_needed, approvers)
            with explain_weak_hash(key, signing.hash):
                signature = session.sign(cli_arguments, report.reference, signed_input, approval)
        warning = "" if approvals_needed else "--bundle has no effect where no approvals are needed"
        if not public_key:
            warning = f"the signature was not verified, because the public key of {key.identity} is not visible"
        elif not is_valid_token_signature(public_key, signing, signed_input, signature):
            why = "its public key does not verify the signature that cloudhsm-cli returned"
            raise DeviceError(
                what, why, "check the version of cloudhsm-cli: " + Command("client check", cluster=SAME_CLUSTER)
            )
        if options.der:
            signature = KeyFormats().der_signature(signature)
        return Signature(
            key=key,
            replica=replica.cluster_id,
            algorithm=signing.algorithm,
            hash=signing.hash,
            signature=signature,
            warning=warning,
        )
