"""The users of one emulated HSM: roles, password hashes, MFA and quorum keys, and failed logins.

Each HSM stores them in its own users.json; they are not replicated. The rules follow the user guide (HSM users): names
are not case-sensitive, and five wrong passwords lock a user on that HSM. A "verifier" is the salted hash of a password.
"""

import hashlib
import hmac
import json
import re
import secrets
import threading
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from functools import lru_cache
from pathlib import Path
from typing import Any

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.lab.folder import write_private

MAX_FAILURES = 5
_ROUNDS = 10_000


class UserRole(StrEnum):
    """The role of a user, as `cloudhsm-cli user list` shows it."""

    UNACTIVATED = "unactivated-admin"
    ADMIN = "admin"
    CRYPTO_USER = "crypto-user"
    APPLIANCE = "internal(APPLIANCE_USER)"


class LoginResult(StrEnum):
    """The result of a login, as a PKCS#11 return code."""

    OK = "CKR_OK"
    INCORRECT = "CKR_PIN_INCORRECT"
    LOCKED = "CKR_PIN_LOCKED"


@dataclass(frozen=True, slots=True, kw_only=True)
class User:
    """One user of one HSM."""

    name: str
    role: UserRole
    verifier: str | None = None
    """Salt and PBKDF2-HMAC-SHA256 of the password, in hex; None if the user cannot log in."""
    failures: int = 0
    """Wrong passwords since the last successful login."""
    public_key: str | None = None
    """The RSA key (PEM) for the second factor and for quorum approvals (user guide, quorum authentication)."""
    mfa: bool = False
    """Whether a login needs a second factor."""
    quorum: bool = False
    """Whether the user is registered for quorum approvals."""

    @property
    def locked(self) -> bool:
        """Whether too many logins have failed, so that an admin has to set a new password."""
        return self.failures >= MAX_FAILURES


class HsmUsers:
    """The users of one HSM; every change is written to the file before it takes effect."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        loaded = json.loads(path.read_text()) if path.exists() else [asdict(user) for user in _FACTORY_USERS]
        self._users = {entry["name"]: user_from(entry) for entry in loaded}

    def all(self) -> tuple[User, ...]:
        """All users, in the order of their creation."""
        return tuple(self._users.values())

    def get(self, name: str) -> User | None:
        """The user with this name, or None."""
        return self._users.get(name.lower())

    def add(self, name: str, role: UserRole, password: str) -> User:
        """Create a user.

        Raises:
            UsageError: CloudHSM does not accept the name or password.
            Conflict: a user has this name.
        """
        self.check_free(name)
        with self._lock:
            return self._store(User(name=name.lower(), role=role, verifier=_new_password_verifier(password)))

    def check_free(self, name: str) -> None:
        """Check that a new user can have this name."""
        if not re.fullmatch(r"[A-Za-z0-9_]{1,31}", name):
            why = "1 to 31 letters, digits and underscores are allowed"
            raise UsageError(f"user name {name!r} is not allowed", why, "choose another name")
        if self.get(name):
            raise Conflict(f"user {name} already exists", "names are not case-sensitive", "choose another name")

    def activate(self, password: str) -> None:
        """Activate the HSM by setting the first password of `admin`.

        Raises:
            UsageError: CloudHSM does not accept the password.
            Conflict: the HSM is already activated.
        """
        admin = self._users["admin"]
        if admin.role is not UserRole.UNACTIVATED:
            raise Conflict("the HSM is already activated", "the admin has a password", "log in as admin")
        with self._lock:
            self._store(replace(admin, role=UserRole.ADMIN, verifier=_new_password_verifier(password)))

    def authenticate(self, name: str, password: str) -> LoginResult:
        """Check a password; wrong ones are counted, and a right one resets the count."""
        with self._lock:
            user = self.get(name)
            if user is None or user.verifier is None:
                return LoginResult.INCORRECT
            if user.locked:
                return LoginResult.LOCKED
            is_correct = _matches(user.verifier, password)
            failures = 0 if is_correct else user.failures + 1
            if failures != user.failures:
                self._store(replace(user, failures=failures))
            return LoginResult.OK if is_correct else LoginResult.INCORRECT

    def require(self, name: str) -> User:
        """Return the user with this name. Raises Conflict if there is none."""
        user = self.get(name)
        if user is None:
            raise Conflict(f"no user {name}", "the HSM has no user with this name", "user list")
        return user

    def set_password(self, name: str, password: str, *, keep_mfa: bool = True, keep_quorum: bool = True) -> User:
        """Set a password and unlock the user; a user with a second factor loses its quorum registration.

        Raises:
            UsageError: CloudHSM does not accept the password.
            Conflict: the user does not exist.
        """
        user = self.require(name)
        mfa = user.mfa and keep_mfa
        quorum = user.quorum and keep_quorum and not user.mfa
        key = user.public_key if mfa or quorum else None
        new_verifier = _new_password_verifier(password)
        with self._lock:
            return self._store(replace(user, verifier=new_verifier, failures=0, mfa=mfa, quorum=quorum, public_key=key))

    def store(self, user: User) -> None:
        """Replace the user with the same name."""
        with self._lock:
            self._store(user)

    def remove(self, name: str) -> None:
        """Delete a user."""
        self.put(name, None, 0)

    def export_user(self, name: str) -> dict[str, object]:
        """A user with its credentials, as plain JSON; the inverse is `user_from`."""
        return asdict(self.require(name))

    def place(self, name: str) -> int:
        """The position of a user in the order of creation; after the last one if the user does not exist."""
        names = list(self._users)
        if name.lower() in names:
            return names.index(name.lower())
        return len(names)

    def put(self, name: str, user: User | None, place: int) -> None:
        """Set the user with this name at this position, or remove it if None; the rules are not checked."""
        with self._lock:
            others = [stored_user for stored_user in self._users.values() if stored_user.name != name.lower()]
            if user:
                others.insert(place, user)
            self._save_all({stored_user.name: stored_user for stored_user in others})

    def _store(self, user: User) -> User:
        self._save_all({**self._users, user.name: user})
        return user

    def _save_all(self, users: dict[str, User]) -> None:
        write_private(self._path, json.dumps([asdict(user) for user in users.values()], indent=1).encode())
        self._users = users


def user_from(entry: Mapping[str, Any]) -> User:
    """The user from its JSON form."""
    return User(**{**entry, "role": UserRole(entry["role"])})


def verifier(password: str) -> str:
    """The verifier of a password; does not check whether CloudHSM accepts the password."""
    salt = secrets.token_bytes(16)
    return (salt + _derive(salt, password)).hex()


_FACTORY_USERS = (User(name="admin", role=UserRole.UNACTIVATED), User(name="app_user", role=UserRole.APPLIANCE))
"""The users of an HSM before its activation."""


def _new_password_verifier(password: str) -> str:
    """Return the verifier of a new password. Raises UsageError if CloudHSM does not accept the password."""
    if not 8 <= len(password) <= 32 or ":" in password:
        raise UsageError("password not allowed", "it must have 8 to 32 characters and no colon", "choose another one")
    return verifier(password)


def _matches(verifier: str, password: str) -> bool:
    salt_and_hash = bytes.fromhex(verifier)
    return hmac.compare_digest(salt_and_hash[16:], _derive(salt_and_hash[:16], password))


@lru_cache(maxsize=64)
def _derive(salt: bytes, password: str) -> bytes:
    """Hash a password. The result is cached, because each of hsmctl's checks logs in to every HSM."""
    return hashlib.pbkdf2_hmac("sha256", password.encode(), salt, _ROUNDS)
