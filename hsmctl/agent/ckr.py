"""Calls the C interface of a PKCS#11 library through ctypes, and names its functions and return values (CKR_*).

Key operations normally go through python-pkcs11. The following use `DirectCalls` instead, for these reasons:

- AES-GCM encryption and key wrapping: python-pkcs11 asks for the output's length first, and NSS then leaves out the
  tag or the padding.
- Signatures and MACs in parts: python-pkcs11 needs all parts within one call, but they arrive in separate requests.
- C_GetMechanismInfo: python-pkcs11 passes uninitialized memory, and SoftHSM only adds its flags to what is there.
- C_Initialize: python-pkcs11 requests no locks and passes no parameters.
- The login, listings, proofs and a token's description: they also run on client hosts without python-pkcs11, which
  also lists three times slower.
- Searching, reading public values, and creating or destroying a certificate: python-pkcs11 reads each object that it
  finds or creates up to twenty times, and CloudHSM answers only 10 reads of certificates in a second.
- `key bench`: with P-256, python-pkcs11 signs a sixth slower than C.

Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

import ctypes
import time
from collections.abc import Callable, Mapping

WORD = ctypes.c_ulong
"""CK_ULONG; as wide as a pointer on every system that hsmctl supports (LP64)."""
NOT_LOADED = "CKR_LIBRARY_LOAD_FAILED"
"""The return value for a library that cannot be loaded."""
_SLACK = 8192
"""How much longer than the input an output may be, in bytes; an ML-DSA-87 signature has 4,627."""


class Refused(Exception):
    """An error from the library, or a request that the agent rejects.

    `ckr` is the name of a PKCS#11 return value, or empty if none applies. `what` is the message.
    """

    def __init__(self, ckr: str, what: str) -> None:
        super().__init__(f"{what} ({ckr})" if ckr else what)
        self.ckr = ckr
        self.what = what

    def reply(self, number: object) -> dict[str, object]:
        """Return the error reply to the request whose id is `number`."""
        return {"id": number, "error": {"ckr": self.ckr, "what": self.what}}


class DirectCalls:
    """The functions of a loaded library. Every method raises Refused if the library does not return CKR_OK.

    Sessions and keys are handles. A `mechanism` is a CK_MECHANISM built with ctypes, except in `mechanism_info`, and
    `attributes` are raw values by their CKA_* numbers.
    """

    def __init__(self, path: str) -> None:
        """Load the library; raises Refused if that fails."""
        prototype = ctypes.CFUNCTYPE(WORD)
        self.table = ctypes.POINTER(ctypes.c_void_p)()
        try:
            ctypes.CDLL(path).C_GetFunctionList(ctypes.byref(self.table))
            functions = {name: prototype(self.table[index]) for name, index in FUNCTIONS.items()}
        except (OSError, AttributeError, ValueError) as error:
            raise Refused(NOT_LOADED, f"cannot load {path}: {error}") from error
        functions["C_GetAttributeValue"].argtypes = (WORD, WORD, ctypes.c_void_p, WORD)
        self.functions: dict[str, Callable[..., int]] = {**functions}

    def call(self, name: str, *arguments: object, expected: tuple[int, ...] = (0,)) -> int:
        """Call a function by its name, with integers as CK_ULONG, and return its value, one of `expected`."""
        value = self.functions[name](*[WORD(value) if isinstance(value, int) else value for value in arguments])
        if value not in expected:
            raise Refused(ckr_name(value), f"{name} failed")
        return value

    def output(self, name: str, *arguments: object, least: int = 0) -> bytes:
        """Call a function whose last arguments are an output buffer and its length, and return the output.

        The length is not asked for first; the call is repeated only if the buffer was too small.

        Args:
            least: The expected size of the output; the buffer gets `_SLACK` bytes more.
        """
        length = WORD(least + _SLACK)
        while True:
            buffer = ctypes.create_string_buffer(length.value)
            try:
                self.call(name, *arguments, buffer, ctypes.byref(length))
            except Refused as refused:
                if refused.ckr != "CKR_BUFFER_TOO_SMALL" or length.value <= len(buffer):
                    raise
            else:
                return buffer.raw[: length.value]

    def find(self, session: int, attributes: Mapping[int, bytes], most: int | None = None) -> list[int]:
        """Return the handles of all objects with these attributes, or of `most`. The search is always finalized."""
        page = (WORD * (most or 1000))()
        count = WORD(1)
        handles: list[int] = []
        self._call_rationed("C_FindObjectsInit", session, _template(attributes), len(attributes))
        try:
            while count.value and (most is None or len(handles) < most):
                self.call("C_FindObjects", session, page, len(page), ctypes.byref(count))
                handles += page[: count.value]
        finally:
            self.call("C_FindObjectsFinal", session)
        return handles[:most]

    def create_certificate(self, session: int, attributes: Mapping[int, bytes]) -> int:
        """Create a certificate, and return its handle."""
        handle = WORD()
        self._call_rationed("C_CreateObject", session, _template(attributes), len(attributes), ctypes.byref(handle))
        return handle.value

    def change_certificate(self, session: int, handle: int, attributes: Mapping[int, bytes]) -> None:
        """Set attributes of a certificate."""
        self._call_rationed("C_SetAttributeValue", session, handle, _template(attributes), len(attributes))

    def destroy_certificate(self, session: int, handle: int) -> None:
        """Destroy a certificate."""
        self._call_rationed("C_DestroyObject", session, handle)

    def _call_rationed(self, name: str, *arguments: object) -> None:
        """Call a function that can reach certificate storage, and retry once after a second if it fails.

        CloudHSM accepts one write and ten reads or searches in a second for each HSM, and before SDK 5.18 its library
        does not retry.
        """
        if self.call(name, *arguments, expected=(0, RETURN_VALUES["FUNCTION_FAILED"])):
            time.sleep(1.1)
            self.call(name, *arguments)

    def encrypt(self, session: int, mechanism: object, key: int, data: bytes) -> bytes:
        """Encrypt data in one call."""
        self.call("C_EncryptInit", session, mechanism, key)
        return self.output("C_Encrypt", session, data, len(data), least=len(data))

    def wrap(self, session: int, mechanism: object, by: int, key: int) -> bytes:
        """Wrap the key with the handle `key` under the key with the handle `by`."""
        return self.output("C_WrapKey", session, mechanism, by, key)

    def begin_parts(self, session: int, mechanism: object, key: int, *, verifying: bool) -> None:
        """Start to make or verify a signature or MAC."""
        self.call("C_VerifyInit" if verifying else "C_SignInit", session, mechanism, key)

    def add_part(self, session: int, data: bytes, *, verifying: bool) -> None:
        """Add the next part of the data."""
        self.call("C_VerifyUpdate" if verifying else "C_SignUpdate", session, data, len(data))

    def sign_parts(self, session: int) -> bytes:
        """Return the signature or MAC of all parts."""
        return self.output("C_SignFinal", session)

    def verify_parts(self, session: int, signature: bytes) -> bool:
        """Return whether this is the signature or MAC of all parts."""
        verdicts = tuple(RETURN_VALUES[name] for name in ("OK", "SIGNATURE_INVALID", "SIGNATURE_LEN_RANGE"))
        return not self.call("C_VerifyFinal", session, signature, len(signature), expected=verdicts)

    def mechanisms(self, slot_id: int) -> set[int]:
        """Return the numbers of the mechanisms that a token lists."""
        count = WORD()
        self.call("C_GetMechanismList", slot_id, None, ctypes.byref(count))
        mechanism_list = (WORD * count.value)()
        self.call("C_GetMechanismList", slot_id, mechanism_list, ctypes.byref(count))
        return set(mechanism_list[: count.value])

    def mechanism_info(self, slot_id: int, mechanism: int) -> list[int]:
        """Return the smallest and the largest key size of a mechanism, and its flags."""
        info = (WORD * 3)()
        self.call("C_GetMechanismInfo", slot_id, mechanism, info)
        return list(info)


class _CkAttribute(ctypes.Structure):
    """CK_ATTRIBUTE."""

    _fields_ = (("code", WORD), ("value", ctypes.c_char_p), ("length", WORD))


def _template(attributes: Mapping[int, bytes]) -> object:
    """Return the attributes as a C array of CK_ATTRIBUTE."""
    return (_CkAttribute * len(attributes))(
        *(_CkAttribute(code, value, len(value)) for code, value in attributes.items())
    )


def numbers(text: str) -> dict[str, int]:
    """Parse a table of alternating names and hexadecimal numbers into a dictionary."""
    words = text.split()
    return {words[index]: int(words[index + 1], 16) for index in range(0, len(words), 2)}


def ckr_name(value: int) -> str:
    """Return the name of a return value of PKCS#11 3.2; an unknown one is `CKR_` and its hexadecimal number."""
    return f"CKR_{_NAMES.get(value, f'0x{value:08X}')}"


FUNCTIONS = numbers("""
    C_Initialize 01 C_Finalize 02 C_GetInfo 03 C_GetFunctionList 04 C_GetSlotList 05 C_GetSlotInfo 06 C_GetTokenInfo 07
    C_GetMechanismList 08 C_GetMechanismInfo 09 C_InitToken 0A C_InitPIN 0B C_SetPIN 0C C_OpenSession 0D
    C_CloseSession 0E C_CloseAllSessions 0F C_GetSessionInfo 10 C_GetOperationState 11 C_SetOperationState 12 C_Login 13
    C_Logout 14 C_CreateObject 15 C_CopyObject 16 C_DestroyObject 17 C_GetObjectSize 18 C_GetAttributeValue 19
    C_SetAttributeValue 1A C_FindObjectsInit 1B C_FindObjects 1C C_FindObjectsFinal 1D C_EncryptInit 1E C_Encrypt 1F
    C_EncryptUpdate 20 C_EncryptFinal 21 C_DecryptInit 22 C_Decrypt 23 C_DecryptUpdate 24 C_DecryptFinal 25
    C_DigestInit 26 C_Digest 27 C_DigestUpdate 28 C_DigestKey 29 C_DigestFinal 2A C_SignInit 2B C_Sign 2C
    C_SignUpdate 2D C_SignFinal 2E C_SignRecoverInit 2F C_SignRecover 30 C_VerifyInit 31 C_Verify 32 C_VerifyUpdate 33
    C_VerifyFinal 34 C_VerifyRecoverInit 35 C_VerifyRecover 36 C_DigestEncryptUpdate 37 C_DecryptDigestUpdate 38
    C_SignEncryptUpdate 39 C_DecryptVerifyUpdate 3A C_GenerateKey 3B C_GenerateKeyPair 3C C_WrapKey 3D C_UnwrapKey 3E
    C_DeriveKey 3F
""")
"""The index of each function in CK_FUNCTION_LIST, counted in words; index 0 is the version."""
RETURN_VALUES = numbers("""
    OK 000 CANCEL 001 HOST_MEMORY 002 SLOT_ID_INVALID 003 GENERAL_ERROR 005 FUNCTION_FAILED 006 ARGUMENTS_BAD 007
    NO_EVENT 008 NEED_TO_CREATE_THREADS 009 CANT_LOCK 00A ATTRIBUTE_READ_ONLY 010 ATTRIBUTE_SENSITIVE 011
    ATTRIBUTE_TYPE_INVALID 012 ATTRIBUTE_VALUE_INVALID 013 ACTION_PROHIBITED 01B DATA_INVALID 020 DATA_LEN_RANGE 021
    DEVICE_ERROR 030 DEVICE_MEMORY 031 DEVICE_REMOVED 032 ENCRYPTED_DATA_INVALID 040 ENCRYPTED_DATA_LEN_RANGE 041
    AEAD_DECRYPT_FAILED 042 FUNCTION_CANCELED 050 FUNCTION_NOT_PARALLEL 051 FUNCTION_NOT_SUPPORTED 054
    KEY_HANDLE_INVALID 060 KEY_SIZE_RANGE 062 KEY_TYPE_INCONSISTENT 063 KEY_NOT_NEEDED 064 KEY_CHANGED 065
    KEY_NEEDED 066 KEY_INDIGESTIBLE 067 KEY_FUNCTION_NOT_PERMITTED 068 KEY_NOT_WRAPPABLE 069 KEY_UNEXTRACTABLE 06A
    MECHANISM_INVALID 070 MECHANISM_PARAM_INVALID 071 OBJECT_HANDLE_INVALID 082 OPERATION_ACTIVE 090
    OPERATION_NOT_INITIALIZED 091 PIN_INCORRECT 0A0 PIN_INVALID 0A1 PIN_LEN_RANGE 0A2 PIN_EXPIRED 0A3 PIN_LOCKED 0A4
    SESSION_CLOSED 0B0 SESSION_COUNT 0B1 SESSION_HANDLE_INVALID 0B3 SESSION_PARALLEL_NOT_SUPPORTED 0B4
    SESSION_READ_ONLY 0B5 SESSION_EXISTS 0B6 SESSION_READ_ONLY_EXISTS 0B7 SESSION_READ_WRITE_SO_EXISTS 0B8
    SIGNATURE_INVALID 0C0 SIGNATURE_LEN_RANGE 0C1 TEMPLATE_INCOMPLETE 0D0 TEMPLATE_INCONSISTENT 0D1
    TOKEN_NOT_PRESENT 0E0 TOKEN_NOT_RECOGNIZED 0E1 TOKEN_WRITE_PROTECTED 0E2 UNWRAPPING_KEY_HANDLE_INVALID 0F0
    UNWRAPPING_KEY_SIZE_RANGE 0F1 UNWRAPPING_KEY_TYPE_INCONSISTENT 0F2 USER_ALREADY_LOGGED_IN 100
    USER_NOT_LOGGED_IN 101 USER_PIN_NOT_INITIALIZED 102 USER_TYPE_INVALID 103 USER_ANOTHER_ALREADY_LOGGED_IN 104
    USER_TOO_MANY_TYPES 105 WRAPPED_KEY_INVALID 110 WRAPPED_KEY_LEN_RANGE 112 WRAPPING_KEY_HANDLE_INVALID 113
    WRAPPING_KEY_SIZE_RANGE 114 WRAPPING_KEY_TYPE_INCONSISTENT 115 RANDOM_SEED_NOT_SUPPORTED 120 RANDOM_NO_RNG 121
    DOMAIN_PARAMS_INVALID 130 CURVE_NOT_SUPPORTED 140 BUFFER_TOO_SMALL 150 SAVED_STATE_INVALID 160
    INFORMATION_SENSITIVE 170 STATE_UNSAVEABLE 180 CRYPTOKI_NOT_INITIALIZED 190 CRYPTOKI_ALREADY_INITIALIZED 191
    MUTEX_BAD 1A0 MUTEX_NOT_LOCKED 1A1 NEW_PIN_MODE 1B0 NEXT_OTP 1B1 EXCEEDED_MAX_ITERATIONS 1B5
    FIPS_SELF_TEST_FAILED 1B6 LIBRARY_LOAD_FAILED 1B7 PIN_TOO_WEAK 1B8 PUBLIC_KEY_INVALID 1B9 FUNCTION_REJECTED 200
    TOKEN_RESOURCE_EXCEEDED 201 OPERATION_CANCEL_FAILED 202 KEY_EXHAUSTED 203 PENDING 204
    SESSION_ASYNC_NOT_SUPPORTED 205 SEED_RANDOM_REQUIRED 206 OPERATION_NOT_VALIDATED 207 TOKEN_NOT_INITIALIZED 208
    PARAMETER_SET_NOT_SUPPORTED 209
""")
"""The return values CKR_* by their names without the prefix."""
_NAMES = {value: name for name, value in RETURN_VALUES.items()}
