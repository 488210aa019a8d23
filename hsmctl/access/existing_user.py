"""Finds the user that `user create --if-missing` would create, and refuses one that differs from the request."""

from dataclasses import replace

from hsmctl.access.password_proofs import PasswordProofs
from hsmctl.access.proof_result import PASSWORD_TEST
from hsmctl.access.user import UserAccounts
from hsmctl.access.user_settings import UserSettings
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import AlreadyExists, Conflict, PinError, SourceBlocked
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.cluster.silent_hsms import SilentHsms
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.user import KMS_USER, HsmUser, Role, acting_admin, as_admin, check_name
from hsmctl.password.passwords import Passwords
from hsmctl.password.places import PasswordPlaces
from hsmctl.token.login import Login


class ExistingUser(Service):
    """Compares a user's role, health and stored password with a request."""

    def find(self, cluster: Cluster, access: AdminAccess, name: str, role: Role, sink: str) -> Fulfilled | None:
        """Return the fulfilled request, or None if there is no such user; raise Conflict if the user may differ."""
        name = check_name(name)
        listing = self.use(UserAccounts).list(cluster, access.host)
        user = next((user for user in listing.users if user.name == name), None)
        if user is None:
            return None
        if user.troubles:
            admin = acting_admin(self.connection.for_advice(listing.users, cluster, access.admin))
            raise _difference(name, user.problems, as_admin(user.troubles[0].repair(name), admin))
        if user.role != role:
            raise _difference(name, f"its role is {user.role}, not {role}", "choose another name")
        if listing.connected < cluster.member_count:
            why = self.use(SilentHsms).shortfall(cluster, listing.host, listing.connected)
            raise Conflict(f"cannot check user {name} on every HSM", why, Command("client check", cluster=SAME_CLUSTER))
        self.use(PasswordPlaces).check_sink(cluster, name, sink)
        place = self.use(Passwords).place(name, sink, cluster)
        results = {
            "user": name,
            "coverage": user.coverage,
            PASSWORD_TEST: self._test_password(cluster, access, user, place),
        }
        plan = self.connection.plan("user", f"create user {name}", cluster, ())
        if place or role is Role.CRYPTO_USER:
            plan = replace(plan, settings=self.use(UserSettings).settings_after_creation(cluster, name, place))
        return Fulfilled(plan, results)

    def _test_password(self, cluster: Cluster, access: AdminAccess, user: HsmUser, place: str) -> str:
        """Log in with the stored password, and return the outcome in words."""
        if not place:
            return "not tested: the password is not stored"
        if user.name == KMS_USER:
            return "not tested: KMS changes this password"
        passwords = self.use(Passwords)
        where = passwords.describe_place(place, user.name)
        fix = "give --sink the place of its password"
        if not passwords.has(place, user.name, cluster):
            raise _difference(user.name, f"{where} has no password", fix)
        if user.mfa:
            return "not tested: the user has MFA"
        try:
            self.use(PasswordProofs).log_in(access, Login(user.name, passwords.read_saved(place, user.name, cluster)))
        except PinError as error:
            if error.unknown_message:
                raise
            if isinstance(error, SourceBlocked):
                raise _difference(user.name, error.why, error.hint) from error
            raise _difference(user.name, f"the password in {where} was refused", fix) from error
        return "a login works"


def _difference(name: str, why: str, fix: str) -> AlreadyExists:
    return AlreadyExists(f"user {name} exists, but not as requested", why, fix)
