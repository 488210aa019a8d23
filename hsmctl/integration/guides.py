"""Prepares the output of `integration guide`: set-up instructions with the values of a cluster.

The guides cover products that hsmctl cannot configure itself, such as IIS and Vault; their text is in
`rules/guides.py`. hsmctl has no access to the product's host, so it checks only the cluster, the crypto user and the
keys.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.cluster.parked import intended_size
from hsmctl.connection import Service
from hsmctl.host.rules.user import Role, not_reported
from hsmctl.integration.rules.finding import bad, ok, unread, warn
from hsmctl.integration.rules.guides import GUIDES, GuideStep, GuideValues, vault_labels
from hsmctl.integration.rules.key_checks import cluster_finding
from hsmctl.integration.service_keys import ServiceKeys, find_replicas, login_of
from hsmctl.token.rules.key import ObjectClass, text
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import Uri


class IntegrationGuides(Service):
    """Fills in the guide for a product, and checks the cluster that the product is to use."""

    def guide(
        self, product: str, cluster: Cluster, option_values: GuideValues, password_file: str
    ) -> tuple[tuple[GuideStep, ...], tuple[Finding, ...]]:
        """Return the product's instructions, and findings about the cluster, the crypto user and the keys.

        The keys are skipped if the crypto user is missing or unhealthy.

        Args:
            option_values: The values from the command line; the rest comes from the cluster and the context.
            password_file: The file with the password of a crypto user other than the context's; empty to prompt for it.
        """
        context = self.connection.context_of(cluster)
        token = next((entry for entry in context.tokens if entry.cluster == cluster.cluster_id), None)
        values = replace(
            option_values,
            addresses=tuple(filter(None, (hsm.address or hsm.address6 for hsm in cluster.active_hsms))),
            customer_ca=str(context.customer_ca or ""),
            # The option wins, then the user of the cluster's entry in `tokens` or, without one, the context's.
            crypto_user=option_values.crypto_user or (token or context).user or "USER",
            token_label=token.label if token else "",
        )
        labels = vault_labels(values.key) if product == "vault" else tuple(filter(None, [values.key]))
        user_finding = self._check_user(cluster, values.crypto_user)
        key_findings = (
            self._check_keys(cluster, values.crypto_user, password_file, labels)
            if labels and user_finding.level is not FindingLevel.BAD
            else ()
        )
        # The settings `min_hsms` and `min_azs`, which can declare that a single zone is intended.
        size = intended_size(self.connection.context_of(cluster))
        return tuple(GUIDES[product](values)), (cluster_finding(cluster, size), user_finding, *key_findings)

    def _check_user(self, cluster: Cluster, name: str) -> Finding:
        """Check that the crypto user exists, is not locked, and is the same on all HSMs."""
        try:
            with self.connection.console.open(cluster.cluster_id) as console:
                user = next(
                    (listed_user for listed_user in console.users() if listed_user.name.lower() == name.lower()), None
                )
        except HsmctlError as error:
            return unread("crypto user", error)
        if user is None or user.role == Role.ADMIN:
            fix = Command("user create", name, cluster=SAME_CLUSTER, options={"--role": Blank("ROLE")})
            return bad("crypto user", f"the cluster has no crypto user {name}", fix)
        if not (user.healthy or user.has_defect):
            return unread("crypto user", not_reported(f"user {name}", "its role, lock or coverage"))
        if user.has_defect:
            return bad(
                "crypto user", f"{name} is locked, or differs between HSMs", Command("user list", cluster=SAME_CLUSTER)
            )
        return ok("crypto user", f"{name} exists and is not locked")

    def _check_keys(self, cluster: Cluster, user: str, password_file: str, labels: Sequence[str]) -> Iterator[Finding]:
        """Log in as the user, and check that every HSM has a secret or private key with each label.

        A label without any key is only a warning, because the guide may not have been followed yet.
        """
        try:
            replicas = find_replicas(self.connection, cluster.cluster_id, "")
            login = login_of(self.connection, replicas[0], user, password_file)
            names = tuple(KeyName(text=label, uri=Uri(label=label.encode())) for label in labels)
            service_keys = ServiceKeys(self.connection, replicas, login, names)
            secret_or_private = (
                identity
                for identity in service_keys.listed
                if identity.object_class in (ObjectClass.SECRET, ObjectClass.PRIVATE)
            )
            matching_keys = [identity for identity in secret_or_private if text(identity.label) in labels]
            yield from service_keys.check_presence(matching_keys)
            for label in sorted(set(labels) - {text(identity.label) for identity in matching_keys}):
                yield warn("key", f"{user} has no key {label}", "follow the steps, then run this command again")
        except Interrupted:
            raise
        except HsmctlError as error:
            yield unread("key", error)
