"""The catalogue of errors of AWS's JCE provider, as Java programs print them.

`error_explanation.py` searches a text for each entry's fragments, and shows what the error means (`means`) and what to
do about it (`next`).
"""

from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.host.rules.cli_messages import REPORTED_BY_USERS


class JavaMessage(NamedTuple):
    """A known error."""

    texts: tuple[str, ...]
    """Fragments of the error's text; any one of them identifies it, ignoring case."""
    means: str
    next: str
    page: str = REPORTED_BY_USERS
    """The page of the user guide, or who reported the text."""


_PACKAGE = "cloudhsm.jce.jni.exception"
JAVA_MESSAGES = (
    JavaMessage(
        (
            f"{_PACKAGE}.FailedLoginException",
            "Incorrect credentials are passed",
            "Incorrect authentication credentials",
        ),
        "the user name or password is wrong; every retry counts towards locking the user",
        "stop the program, and correct HSM_USER and HSM_PASSWORD; system properties override the environment",
    ),
    JavaMessage(
        (f"{_PACKAGE}.AccountLockedException",),
        "the user is locked after too many wrong passwords",
        "stop every program that has the wrong password; then an admin sets a new password, which unlocks the user",
        "java-lib-javadocs_5",
    ),
    JavaMessage(
        ("AccountAlreadyLoggedInException",),
        "the provider is logged in already, for example with HSM_USER and HSM_PASSWORD",
        "log in only once: in the code, or with these variables",
        "java-lib-javadocs_5",
    ),
    JavaMessage(
        (f"{_PACKAGE}.AuthenticationException", "AccountAlreadyLoggedOutException"),
        "the provider is not logged in as a user who may do this",
        "set HSM_USER and HSM_PASSWORD to those of a crypto user, or log in before the first operation",
        "java-lib-javadocs_5",
    ),
    JavaMessage(
        ("Provider connection was lost", "Communication with the device was lost"),
        "the provider lost its connection to the HSMs; it has also been reported for programs that did not log in",
        "check that HSM_USER and HSM_PASSWORD are set, then: " + Command("net probe", cluster=SAME_CLUSTER),
    ),
    JavaMessage(
        ("should return only one key for the provided alias",),
        "several keys have this label, and the provider's key store takes the label as the alias",
        "find them with "
        + Command("key list", cluster=SAME_CLUSTER)
        + ", and give all but one another label: "
        + Command("key rename", Blank("KEY"), Blank("LABEL"), cluster=SAME_CLUSTER),
    ),
    JavaMessage(
        ("Could not find the given key label",),
        "the user sees no key with this label; a key without the attribute TOKEN vanishes when its program ends",
        Command("key list", cluster=SAME_CLUSTER)
        + ", as the same user; set KeyAttribute.TOKEN when the program creates a key",
    ),
    JavaMessage(
        ("InternalException: Key does not meet the availability requirements",),
        "the provider sees the key on fewer than two HSMs: it reaches only one, or the key is not synchronized yet",
        Command("client check", cluster=SAME_CLUSTER)
        + "; in code, KEY_AVAILABILITY_CHECK set to true switches the check off",
    ),
    JavaMessage(
        ("max number of sessions in session pool",),
        "operations that the program began and never finished have used up the sessions; 5.9.0 fixed that",
        "restart the program, and upgrade cloudhsm-jce; until then end every operation, for example with doFinal()",
        "ki-jce-sdk",
    ),
    JavaMessage(
        ("Illegal reflective access by com.amazonaws.cloudhsm", "java.security.KeyStore.keyStoreSpi accessible"),
        "providers before 5.8 read a private field of Java's KeyStore: Java 11 warns of that, and Java 17 refuses it",
        "upgrade cloudhsm-jce, or start Java with --add-opens java.base/java.security=ALL-UNNAMED",
        "ki-jce-sdk",
    ),
    JavaMessage(
        ("for provider CloudHSM",),
        "this version of the provider does not offer the algorithm under that name",
        "look it up in the provider's supported mechanisms; upgrade cloudhsm-jce, or do not name the provider for it",
    ),
    JavaMessage(
        ("has unsigned entries - com/amazonaws/cloudhsm",),
        "Oracle's JDK accepts only signed providers, and this jar mixes AWS's classes with others",
        "put /opt/cloudhsm/java/* on the class path instead of packing it into the program's jar",
    ),
    JavaMessage(
        ("could not queue the request",),
        "the HSM is busy and has throttled the request",
        "retry after a pause, spread the load, or add an HSM",
        "troubleshoot-hsm-throttling",
    ),
    JavaMessage(
        ("ProviderInitializationException",),
        "the provider could not start; it has its own configuration, cloudhsm-jce.cfg",
        Command("client check", cluster=SAME_CLUSTER),
        "java-lib-javadocs_5",
    ),
    JavaMessage(
        (f"{_PACKAGE}.KeyUsageException",),
        "the key may not be used for this operation",
        "compare the key's attributes, such as sign or decrypt, with the operation: "
        + Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
        "java-lib-javadocs_5",
    ),
    JavaMessage(
        ("Non CloudHsm key is not supported",),
        "the provider was given a key that is not in the HSM, such as one from a file or from another provider",
        "load the key from the CloudHSM key store, or import it; for software keys, name another provider",
    ),
    JavaMessage(
        ("ReadOnly cannot be created",),
        "the program opened a read-only PKCS#11 session, which Client SDK 5 refuses before version 5.5",
        "upgrade cloudhsm-pkcs11, or let the program open its sessions with CKF_RW_SESSION",
    ),
    JavaMessage(
        ("AddAttributeException",),
        "a key attribute was set twice, or its value has the wrong type",
        "correct the program's KeyAttributesMap",
        "java-lib-javadocs_5",
    ),
    JavaMessage(
        ("JCE cannot authenticate the provider CloudHSM",),
        "Oracle's JDK accepts only signed providers, and repacking AWS's jar removes its signature",
        "put /opt/cloudhsm/java/* on the class path instead of packing it into the program's jar",
    ),
    JavaMessage(
        ("CloudHSM not found", "no such provider: CloudHSM"),
        "Java has not registered the provider, or could not create its key store; a line 'Caused by' says why",
        "add CloudHsmProvider to java.security, and /opt/cloudhsm/java/* to the class path",
    ),
    JavaMessage(
        ("ClassNotFoundException: com.amazonaws.cloudhsm", "NoClassDefFoundError: com/amazonaws/cloudhsm"),
        "the provider's jar is not on the class path",
        "install cloudhsm-jce, and add /opt/cloudhsm/java/* to the class path",
        "java-library-install_5",
    ),
    JavaMessage(
        ("ClassNotFoundException: com.cavium.", "NoClassDefFoundError: com/cavium/", "package com.cavium."),
        "the program was written for Client SDK 3, whose classes SDK 5 does not have",
        "port it to CloudHsmProvider and the classes in com.amazonaws.cloudhsm.jce, or upgrade the product",
    ),
    JavaMessage(
        ("libcloudhsm_jce.so: failed to map segment",),
        "the provider unpacks its native library into Java's temporary folder, from which no code may run",
        "start Java with -Djava.io.tmpdir=FOLDER, on a file system without noexec",
    ),
)
