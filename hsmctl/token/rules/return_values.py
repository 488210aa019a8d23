"""Explains PKCS#11 return values (CKR_*): the meaning, the probable cause on CloudHSM, and the next step.

`hsmctl explain` prints these, and the errors of tokens take their hints from here. Meanings follow PKCS#11 3.2, section
5.1. Causes follow the CloudHSM user guide (PKCS#11 library: APIs, attributes, mechanisms, known issues, retries); a
cause that the guide does not give is marked "probably".
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from hsmctl.agent.ckr import RETURN_VALUES
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, join_text

VENDOR_DEFINED = 0x80000000
BUSY = 0xBB
"""CloudHSM's server code for a busy HSM; no CKR_* exists for it."""


class Meaning(NamedTuple):
    """The meaning and cause of a return value, and the next step."""

    means: str
    next: str


class Ckr(NamedTuple):
    """An explained return value."""

    name: str
    """CKR_*."""
    number: int
    says: str
    """The meaning."""
    cause: str
    """The most probable cause on CloudHSM."""
    next_step: str


def explain(name_or_number: str | int) -> Ckr | None:
    """Find a return value by name (with or without CKR_) or number (decimal, or hex with 0x); None if it is unknown."""
    if isinstance(name_or_number, int):
        return _BY_NUMBER.get(name_or_number)
    word = name_or_number.strip()
    if re.fullmatch(r"[0-9]{1,20}", word):
        return _BY_NUMBER.get(int(word))
    name = word.upper().removeprefix("CKR_")
    if name.startswith("0X"):
        if re.fullmatch(r"0X[0-9A-F]+", name):
            return _BY_NUMBER.get(int(name, 16))
        return None
    return CATALOGUE.get(f"CKR_{name}")


RETRIED = frozenset({"CKR_FUNCTION_FAILED", "CKR_DEVICE_ERROR", "CKR_BUSY_187"})
"""Return values of a busy HSM (server code 187, 0xBB); calls that change nothing are repeated (user guide)."""
LOST = frozenset({"CKR_SESSION_HANDLE_INVALID", "CKR_SESSION_CLOSED", "CKR_DEVICE_REMOVED", "CKR_USER_NOT_LOGGED_IN"})
"""Return values for a session that no longer exists."""

_ENTRIES = """\
OK|The call succeeded.|Nothing is wrong.|no action needed
CANCEL|The call was cancelled by the application.|A callback of the application asked for it.|check the application
HOST_MEMORY|This machine does not have enough memory for the call.|The machine, or the container's limit, is too small.|free memory, or raise the container's limit
SLOT_ID_INVALID|There is no slot with this number.|A slot number was saved: it changes with the configuration and with every cluster added.|choose the token by label or serial: `token list`
GENERAL_ERROR|The library failed and gives no reason.|The library could not read its configuration or reach an HSM when it was initialized.|read /opt/cloudhsm/run/cloudhsm-pkcs11.log*; then `net probe`
FUNCTION_FAILED|The call failed.|The key is on fewer than two HSMs (key availability check), the HSM is busy (server code 187, 0xBB), the session is read-only, FIPS mode forbids the algorithm, the key size or an ECDSA hash that is weaker than the curve, the data is larger than the HSM accepts (16 KB for GCM), or certificate storage is off or its quota is used up.|with one HSM, add a second or run configure-pkcs11 --disable-key-availability-check; to sign with P-384 or P-521, use --hash sha384 or sha512; otherwise try again after a second
ARGUMENTS_BAD|An argument is invalid.|Probably the parameters of a mechanism: for OAEP, the hash and the mask must use the same algorithm; for GCM, the IV must be a buffer of 12 zero bytes.|compare the mechanism's parameters with the user guide, PKCS#11 mechanisms
NO_EVENT|No slot event has happened.|CloudHSM has no slot events.|do not wait for slot events
NEED_TO_CREATE_THREADS|The library needs threads that the application does not allow.|C_Initialize was called with CKF_LIBRARY_CANT_CREATE_OS_THREADS.|initialize the library without that flag
CANT_LOCK|The library does not support the requested locking.|C_Initialize was given lock functions that the library does not use.|initialize the library with CKF_OS_LOCKING_OK
ATTRIBUTE_READ_ONLY|The attribute cannot be changed, or not to this value.|Only an admin can set CKA_TRUSTED. CKA_SENSITIVE, CKA_EXTRACTABLE and CKA_MODIFIABLE can be changed in one direction only.|use cloudhsm-cli key set-attribute
ATTRIBUTE_SENSITIVE|The attribute is secret and cannot be read.|Private and secret key values never leave a CloudHSM unencrypted.|`key wrap`, if the key is extractable
ATTRIBUTE_TYPE_INVALID|The object, or the library, does not know this attribute.|The program reads an attribute that CloudHSM does not have, such as CKA_EC_POINT on a private key.|leave the attribute out; EC_POINT is on the public key
ATTRIBUTE_VALUE_INVALID|A value in the template is not allowed.|CKA_PRIVATE or CKA_SENSITIVE is false, the key is Ed25519 in FIPS mode or imported, or its size or curve is not supported.|leave CKA_PRIVATE and CKA_SENSITIVE true; choose a type and size that hsmctl key generate --help lists
ACTION_PROHIBITED|The object's own attributes forbid this.|CKA_DESTROYABLE or CKA_MODIFIABLE is false.|`key show` lists its attributes
DATA_INVALID|The input is not valid for the mechanism.|Probably data that was not hashed, or not padded, for a raw mechanism.|use a mechanism that hashes or pads
DATA_LEN_RANGE|The input is too long, too short, or not a multiple of the block size.|HMAC, CBC and GCM take at most 16 KB at once in the HSM; CBC without padding takes whole blocks; ECDSA takes a digest.|split the data, or hash it first
DEVICE_ERROR|The device, or the connection to it, had an error.|The HSM is busy (before SDK 5.18, reading attributes fails in this way), the HSM was replaced, or the connection was lost.|try again; then `hsm list` and `net probe`
DEVICE_MEMORY|The device is full.|The cluster holds as many keys or sessions as its type allows (user guide, quotas).|`key list` shows how many keys exist; delete unused keys
DEVICE_REMOVED|The device was removed during the call.|The HSM was replaced or the connection was lost.|open the session again; `hsm list`
ENCRYPTED_DATA_INVALID|The data cannot be decrypted.|Another key, IV or associated data was used to encrypt it, or the data was changed. FIPS mode refuses all PKCS#1 v1.5 decryption in this way.|check the key with `key show`, the IV and the data
ENCRYPTED_DATA_LEN_RANGE|The encrypted data has an invalid length.|It was cut off, or is still encoded (base64, hex).|check how the data was transferred
AEAD_DECRYPT_FAILED|The data cannot be decrypted: its authentication tag does not match.|Another key, IV or associated data was used to encrypt it, or the data was changed.|check the key with `key show`, the IV and the associated data
FUNCTION_CANCELED|The call was cancelled.|Another thread closed the session.|use one session for each thread
FUNCTION_NOT_PARALLEL|The session does not run calls in parallel.|The program uses an obsolete function.|remove the call
FUNCTION_NOT_SUPPORTED|The library does not have this function.|CloudHSM has no C_SetAttributeValue for keys, no C_CopyObject, no C_InitToken and no C_SetPIN.|use cloudhsm-cli for attributes, sharing and passwords
KEY_HANDLE_INVALID|There is no key with this handle.|The handle belongs to another process or session, the key was deleted, or the HSM that answered does not have it yet.|find the key again; `sync check`
KEY_SIZE_RANGE|The mechanism does not support this key size.|RSA keys have 2048 to 4096 bits, in steps of 256; HMAC over PKCS#11 takes keys of up to 64 bytes.|choose another size
KEY_TYPE_INCONSISTENT|The mechanism needs another type of key.|An RSA mechanism on an EC key, or an HMAC mechanism on an AES key.|`key show` shows its type
KEY_NOT_NEEDED|A key was given but is not needed.|It was probably left from another operation.|leave the key out
KEY_CHANGED|Another key was used before.|The operation's state was saved with another key.|start the operation again
KEY_NEEDED|A key is missing.|The operation's state was saved with a key.|give the key
KEY_INDIGESTIBLE|The key's value cannot be hashed.|C_DigestKey does not exist in CloudHSM.|derive the key with a mechanism that is supported
KEY_FUNCTION_NOT_PERMITTED|The key's attributes do not permit this use.|CKA_SIGN, CKA_ENCRYPT, CKA_WRAP ... was not set when the key was created. Only sign and verify are on by default.|`key show`; `key enable`, or a new key with the right purpose
KEY_NOT_WRAPPABLE|This key cannot be wrapped with that key.|It has CKA_WRAP_WITH_TRUSTED and the wrapping key is not trusted, or it belongs to another user.|wrap it with a key that an admin has marked as trusted
KEY_UNEXTRACTABLE|The key cannot be exported.|It was created with CKA_EXTRACTABLE=False, which cannot be changed.|back up the cluster; copy the key only to clusters made from its backup
MECHANISM_INVALID|This mechanism is not supported, or not for this operation.|C_EncryptUpdate with GCM, the standard AES key wrap mechanisms (CloudHSM has its own), or a mechanism that FIPS mode does not allow, such as ECDSA with a hash that is weaker than the curve.|`token show` lists the supported mechanisms; to sign with P-384 or P-521, use --hash sha384 or sha512
MECHANISM_PARAM_INVALID|The mechanism's parameters are invalid.|An IV was given for GCM (CloudHSM generates its own), or OAEP or PSS use different algorithms for hash and mask.|let the HSM generate the IV; use one hash for both
OBJECT_HANDLE_INVALID|There is no object with this handle.|It was deleted, it is a session key of an HSM that was removed, or the HSM that answered does not have it yet.|find the object again; `sync check`
OPERATION_ACTIVE|Another operation is active in this session.|A search or a signature was started and not finished, perhaps by another thread.|use one session for each thread; finish active operations
OPERATION_NOT_INITIALIZED|No operation was started in this session.|The *Init call failed, or another thread ended the operation.|check the return value of the *Init call
PIN_INCORRECT|The PIN is wrong.|The PIN is USER:PASSWORD. The password is wrong, the user is not a crypto user, or the user is missing on the HSM that answered.|do not try again: five wrong PINs lock the user; `login status`
PIN_INVALID|The PIN contains invalid characters.|The colon between user and password is missing.|give it as USER:PASSWORD
PIN_LEN_RANGE|The PIN is too long or too short.|A password has 8 to 32 characters.|check where the password is read from
PIN_EXPIRED|The PIN has expired.|CloudHSM passwords do not expire; those of other tokens may.|set a new PIN with the token's own tool
PIN_LOCKED|The PIN is locked after too many wrong attempts.|Five wrong passwords lock a CloudHSM user, perhaps the one that the application uses.|an admin sets a new password: `user unlock`
SESSION_CLOSED|The session was closed during the call.|The HSM was replaced, or the connection was lost.|open the session again
SESSION_COUNT|There are too many sessions.|An application can have 1,024 sessions; some were not closed.|close sessions; use one for each thread
SESSION_HANDLE_INVALID|There is no session with this handle.|The process was forked, the library was initialized again, or the connection was lost.|open the session again; initialize the library after a fork
SESSION_PARALLEL_NOT_SUPPORTED|Parallel sessions are not supported.|CKF_SERIAL_SESSION was not set.|open the session with CKF_SERIAL_SESSION and CKF_RW_SESSION
SESSION_READ_ONLY|The session is read-only.|It was opened without CKF_RW_SESSION.|open the session read/write
SESSION_EXISTS|A session is open, but the call needs all sessions closed.|A token is being initialized while it is in use.|close every session first
SESSION_READ_ONLY_EXISTS|A read-only session is open, so the security officer cannot log in.|CloudHSM has no security officer over PKCS#11.|log in as a crypto user
SESSION_READ_WRITE_SO_EXISTS|The security officer is logged in, so no read-only session can be opened.|CloudHSM has no security officer over PKCS#11.|log in as a crypto user
BUSY_187|The HSM is busy: CloudHSM's server code 187.|The HSM has more requests than it can answer, a backup is running, or many clients log in at once.|try again with longer and longer pauses; add an HSM: `hsm add`
SIGNATURE_INVALID|The signature does not match the data and the key.|Other data, another key or another hash was used, or the signature is in DER form instead of r and s.|check the data, the key and the signature format
SIGNATURE_LEN_RANGE|The signature has an invalid length.|It is in DER form instead of r and s, or was made with a key of another size.|give r and s, one after the other
TEMPLATE_INCOMPLETE|The template has a required attribute missing.|RSA key pairs need MODULUS_BITS and PUBLIC_EXPONENT in the public template; AES and generic secret keys need VALUE_LEN. NSS unwraps EC and DSA keys only with its own attribute CKA_NSS_DB.|complete the template; for NSS, `key import`
TEMPLATE_INCONSISTENT|The template contradicts itself or the call.|It names an attribute that the call or the key type does not have, even as false: VALUE_LEN for unwrapping, ENCRYPT or WRAP for a generic secret or an EC key.|leave out attributes that the call defines or the key type does not have
TOKEN_NOT_PRESENT|There is no token in the slot.|The library is not configured, or reached no HSM.|run configure-pkcs11; then `net probe`
TOKEN_NOT_RECOGNIZED|The library does not recognize the token.|The token's files are damaged or from another version.|`token list`
TOKEN_WRITE_PROTECTED|The token cannot be written.|The folder of a software token is read-only.|check the owner and mode of the folder
UNWRAPPING_KEY_HANDLE_INVALID|The unwrapping key does not exist.|It was deleted, or the HSM that answered does not have it yet.|find the key again
UNWRAPPING_KEY_SIZE_RANGE|The mechanism does not support the unwrapping key's size.|It is probably not the key that was used for wrapping.|use the key that wrapped the data
UNWRAPPING_KEY_TYPE_INCONSISTENT|The mechanism needs another type of unwrapping key.|An AES mechanism with an RSA key, or the reverse.|use the mechanism that wrapped the data
USER_ALREADY_LOGGED_IN|The user is already logged in.|One login is valid for all sessions of a process in a slot.|do not log in again
USER_NOT_LOGGED_IN|No user is logged in.|The login failed, or the process was forked after it.|log in; after a fork, initialize and log in again
USER_PIN_NOT_INITIALIZED|The token has no user PIN yet.|The cluster is not activated, or the software token has no user.|`cluster activate`
USER_TYPE_INVALID|This user type does not exist.|Only crypto users can log in over PKCS#11, as CKU_USER.|log in as CKU_USER
USER_ANOTHER_ALREADY_LOGGED_IN|Another user is logged in.|A process can have one user in a slot.|use a process for each user
USER_TOO_MANY_TYPES|Too many users are logged in.|A process can have one user in a slot.|use a process for each user
WRAPPED_KEY_INVALID|The wrapped data does not hold a key.|Another key or mechanism was used to wrap it, or the data was changed.|use the key and the mechanism that wrapped it
WRAPPED_KEY_LEN_RANGE|The wrapped data has an invalid length.|It was cut off, or is still encoded.|check how the data was transferred
WRAPPING_KEY_HANDLE_INVALID|The wrapping key does not exist.|It was deleted, or the HSM that answered does not have it yet.|find the key again
WRAPPING_KEY_SIZE_RANGE|The mechanism does not support the wrapping key's size.|The RSA key is too small for the key to be wrapped.|use RSA-AES or an AES key wrap
WRAPPING_KEY_TYPE_INCONSISTENT|The mechanism needs another type of wrapping key.|An AES mechanism with an RSA key, or the reverse.|`key show` shows its type
RANDOM_SEED_NOT_SUPPORTED|The random generator does not accept a seed.|CloudHSM seeds itself.|leave the call out
RANDOM_NO_RNG|The token has no random generator.|The token is not a CloudHSM.|use another token
DOMAIN_PARAMS_INVALID|The curve, or the domain parameters, are not accepted.|CloudHSM does not support the curve; it has no DSA or DH.|hsmctl key generate EC --help lists the curves
CURVE_NOT_SUPPORTED|The curve is not supported.|CloudHSM supports secp224r1, P-256, P-384, P-521 and secp256k1; hsm2m in non-FIPS mode also Ed25519.|choose one of these curves
BUFFER_TOO_SMALL|The output buffer is too small.|The program guessed the length instead of asking for it. The HSM ran the operation anyway.|ask for the length first
SAVED_STATE_INVALID|The saved state is invalid.|CloudHSM cannot save operations.|start the operation again
INFORMATION_SENSITIVE|The information is secret.|The information is secret, like a sensitive attribute.|leave it out
STATE_UNSAVEABLE|The operation cannot be saved.|CloudHSM cannot save operations.|finish the operation in one process
CRYPTOKI_NOT_INITIALIZED|The library is not initialized.|C_Initialize was not called, or the process was forked after it.|initialize the library after the fork
CRYPTOKI_ALREADY_INITIALIZED|The library is already initialized.|Two parts of one process use the same library.|initialize it once in each process
MUTEX_BAD|A lock is invalid.|The application's own lock functions are faulty.|initialize the library with CKF_OS_LOCKING_OK
MUTEX_NOT_LOCKED|A lock that should be held is not.|The application's own lock functions are faulty.|initialize the library with CKF_OS_LOCKING_OK
NEW_PIN_MODE|The token needs a new one-time PIN.|CloudHSM has no one-time PINs.|see the token's own manual
NEXT_OTP|The token needs the next one-time PIN.|CloudHSM has no one-time PINs.|see the token's own manual
EXCEEDED_MAX_ITERATIONS|A calculation did not finish.|Probably the random generator is faulty.|generate the key again
FIPS_SELF_TEST_FAILED|The device's self-test failed.|The HSM is broken; CloudHSM replaces it.|`hsm list`; contact AWS Support
LIBRARY_LOAD_FAILED|The library could not load another library that it needs.|The installation is incomplete.|install the client library again
PIN_TOO_WEAK|The new PIN is too weak.|A CloudHSM password has 8 to 32 characters.|choose a longer one
PUBLIC_KEY_INVALID|The public key is invalid.|Its point is not on its curve.|check the key's encoding
FUNCTION_REJECTED|The device's owner or its policy rejected the call.|The key needs quorum approval, or the user does not have permission.|`quorum status`
TOKEN_RESOURCE_EXCEEDED|The device has too few resources for the call.|Too many sessions, keys or operations at once (user guide, quotas).|close unused sessions; try again later
OPERATION_CANCEL_FAILED|The operation could not be cancelled.|The HSM had already started it.|finish the operation, or close the session
KEY_EXHAUSTED|The key has made as many signatures as it can.|Only keys of stateful hash-based signatures (XMSS, LMS) run out; CloudHSM has none.|generate a new key
PENDING|The operation is still running.|The session is asynchronous; CloudHSM has no such sessions.|ask for the result later
SESSION_ASYNC_NOT_SUPPORTED|The token has no asynchronous sessions.|CKF_ASYNC_SESSION was set; CloudHSM does not know it.|open the session without CKF_ASYNC_SESSION
SEED_RANDOM_REQUIRED|The random generator needs a seed first.|CloudHSM seeds itself, so this is another token.|call C_SeedRandom
OPERATION_NOT_VALIDATED|The operation is not part of the token's validation, such as FIPS 140-3.|The token is set to allow validated operations only.|use an algorithm and a key size that are validated
TOKEN_NOT_INITIALIZED|The token is not initialized.|A software token was created but has no PIN yet; a cluster is not activated.|`cluster activate`; for a software token, its own tool
PARAMETER_SET_NOT_SUPPORTED|This parameter set is not supported.|CloudHSM supports ML-DSA-44, ML-DSA-65 and ML-DSA-87.|choose one of these with --size
"""
"""One line for each return value: `name|meaning|cause|next step`. Backticks mark a command of `_COMMANDS`."""
_COMMANDS = {
    command.verb: command
    for command in (
        Command(
            "key wrap",
            Blank("KEY"),
            cluster=SAME_CLUSTER,
            options={"--by": Blank("WRAPPING_KEY"), "--out": Blank("FILE")},
        ),
        Command("key show", Blank("KEY"), cluster=SAME_CLUSTER),
        Command("key enable", Blank("KEY"), cluster=SAME_CLUSTER),
        Command("user unlock", Blank("NAME"), cluster=SAME_CLUSTER),
        Command("key import", Blank("FILE"), cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
        Command("login status", cluster=None),
        Command("token list", cluster=SAME_CLUSTER),
        Command("net probe", cluster=SAME_CLUSTER),
        Command("hsm list", cluster=SAME_CLUSTER),
        Command("key list", cluster=SAME_CLUSTER),
        Command("sync check", cluster=SAME_CLUSTER),
        Command("token show", cluster=SAME_CLUSTER),
        Command("hsm add", cluster=SAME_CLUSTER),
        Command("cluster activate", cluster=SAME_CLUSTER),
        Command("quorum status", cluster=SAME_CLUSTER),
    )
}
"""The commands that the entries name between backticks."""


def _next_step(text: str) -> str:
    """Return the text with each command between backticks replaced by its `Command`."""
    return join_text("", (_COMMANDS.get(piece, piece) for piece in text.split("`")))


_NUMBERS = {**RETURN_VALUES, "BUSY_187": BUSY}
CATALOGUE: Mapping[str, Ckr] = {
    f"CKR_{name}": Ckr(f"CKR_{name}", _NUMBERS[name], says, cause, _next_step(step))
    for name, says, cause, step in (line.split("|") for line in _ENTRIES.strip().splitlines())
}
_BY_NUMBER = {entry.number: entry for entry in CATALOGUE.values()}
NAMES: Mapping[int, str] = {number: entry.name for number, entry in _BY_NUMBER.items() if number != BUSY}
"""The standard PKCS#11 return values, by number."""


def meaning(name: str) -> Meaning:
    """Explain a return value. For one that is not in the catalogue, the text is derived from its name."""
    entry = CATALOGUE.get(name)
    if entry is None:
        from_name = f"PKCS#11 name: {name.removeprefix('CKR_').replace('_', ' ').lower()}"
        return Meaning(from_name, "see the SDK's log: /opt/cloudhsm/run/cloudhsm-pkcs11.log*")
    return Meaning(f"{entry.says} On CloudHSM: {entry.cause}", entry.next_step)
