"""Generates the files and variables with which Java programs and Tomcat use keys on an HSM.

They connect through AWS's JCE provider or through SunPKCS11, as `Integration.library` says. The set-up follows the
CloudHSM user guide, page third-offload-linux-jsse.
"""

from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath

from hsmctl.integration.rules.file_parts import FilePart, MarkedBlock, OwnFile, lines
from hsmctl.integration.rules.host import main_file
from hsmctl.integration.rules.integration import HsmLibrary, Integration, Product, ServiceKey

_JCE_PROVIDER = "com.amazonaws.cloudhsm.jce.provider.CloudHsmProvider"
_TOMCAT_ENVIRONMENT_OPTION = (
    "-Dorg.apache.tomcat.util.digester.PROPERTY_SOURCE=org.apache.tomcat.util.digester.EnvironmentPropertySource"
)
"""The JVM option that lets server.xml refer to an environment variable instead of containing the PIN."""
_TOPIC = "configuration"
_REGISTER_SOURCE = """
import java.io.*;
import java.security.*;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;

class Register {
    public static void main(String[] words) throws Exception {
        String label = words[0];
        char[] password = System.getenv("KEYSTORE_PASSWORD").toCharArray();
        KeyStore store = KeyStore.getInstance("CLOUDHSM");
        store.load(null, null);
        Key key = store.getKey(label, null);
        if (!(key instanceof PrivateKey)) {
            throw new KeyStoreException("the provider finds no private key with the label " + label);
        }
        try (InputStream in = new FileInputStream(words[1]); OutputStream out = new FileOutputStream(words[2])) {
            var chain = CertificateFactory.getInstance("X.509").generateCertificates(in);
            store.setKeyEntry(label, key, password, chain.toArray(new Certificate[0]));
            store.store(out, password);
        }
    }
}
"""
_REGISTER_SCRIPT = (
    'new=$(mktemp -d) && trap \'rm -r "$new"\' EXIT && printf %s "$3" > "$new/Register.java" && '
    'tool=$(readlink -f "$(command -v keytool)") && "$0/run" "${tool%keytool}java" "$2" '
    '"$new/Register.java" "$1" "$0/rsa.crt" "$new/keystore" && cat "$new/keystore" > "$0/keystore"'
)
"""Runs Register.java. $0 is the integration's folder, $1 the key's label, $2 a JVM option and $3 the source."""


def java_variables(integration: Integration, pin: str) -> Mapping[str, str]:
    """Return the environment variables of the Java program. Every JVM reads JAVA_TOOL_OPTIONS."""
    options = [f"-Djava.security.properties={integration.path('java.security')}"]
    options += [_TOMCAT_ENVIRONMENT_OPTION] if integration.product is Product.TOMCAT else []
    if integration.library is HsmLibrary.SUNPKCS11:
        return {"JAVA_TOOL_OPTIONS": " ".join(options), "KEYSTORE_PASSWORD": pin}
    return {
        "JAVA_TOOL_OPTIONS": " ".join(options),
        "KEYSTORE_PASSWORD": "changeit",  # the key store file of the JCE provider holds only certificates
        "HSM_USER": integration.crypto_user,
        "HSM_PASSWORD": pin.removeprefix(f"{integration.crypto_user}:"),
        "CLASSPATH": _jce_classpath(integration),
    }


def java_parts(integration: Integration) -> Iterator[FilePart]:
    """Yield the provider's configuration, wrapper scripts for keytool and jarsigner, and Tomcat's connector."""
    yield from _provider_files(integration)
    for tool in ("keytool", "jarsigner"):
        script = lines("#!/bin/sh", f'exec {integration.path("run")} {tool} {_store_options(integration)} "$@"')
        yield OwnFile(path=integration.path(tool), topic=_TOPIC, content=script, mode=0o755)
    if integration.product is Product.TOMCAT:
        yield from _tomcat_blocks(integration)


def register_key_command(integration: Integration, key: ServiceKey) -> tuple[str, ...]:
    """Return the command that writes the key store file of AWS's JCE provider. The key is not exported.

    keytool cannot attach a certificate to a key that it has not generated. That takes `KeyStore.setKeyEntry` with the
    label as alias (user guide, alternative-keystore_5 and import_working_cert_using_keytool_5).
    """
    return (
        "sh",
        "-c",
        _REGISTER_SCRIPT,
        integration.path(),
        key.label,
        _library_path_option(integration),
        _REGISTER_SOURCE,
    )


def _provider_files(integration: Integration) -> Iterator[OwnFile]:
    """Yield the files that configure and register the security provider.

    It is registered after the `java_providers` that the host's Java already has, because with a higher priority it
    would take over work that belongs in software.

    The key store file of the JCE provider starts empty, and `register_key_command` fills it. Its content does not
    follow from the settings (`derived=False`), so it cannot be compared with them.
    """
    if integration.library is HsmLibrary.SUNPKCS11:
        slot = "slotListIndex = 0" if integration.token_slot is None else f"slot = {integration.token_slot}"
        content = lines("name = hsmctl", f'library = "{integration.module}"', slot)
        yield OwnFile(path=integration.path("sunpkcs11.cfg"), topic=_TOPIC, content=content)
        provider = f"SunPKCS11 {integration.path('sunpkcs11.cfg')}"
    else:
        yield OwnFile(path=integration.path("keystore"), topic=_TOPIC, owner=integration.user, derived=False)
        provider = _JCE_PROVIDER
    content = lines(f"security.provider.{integration.java_providers + 1}={provider}")
    yield OwnFile(path=integration.path("java.security"), topic=_TOPIC, content=content)


def _store_options(integration: Integration) -> str:
    """Return the options with which keytool and jarsigner open the HSM's key store."""
    if integration.library is HsmLibrary.SUNPKCS11:
        store = "-keystore NONE -storetype PKCS11 -providerName SunPKCS11-hsmctl"
    else:
        store = f'-keystore "${{KEYSTORE:-{integration.path("keystore")}}}" -storetype CLOUDHSM'
        store += f" -J-classpath '-J{_jce_classpath(integration)}' -J{_library_path_option(integration)}"
    return f"{store} -storepass:env KEYSTORE_PASSWORD"


def _library_path_option(integration: Integration) -> str:
    return f"-Djava.library.path={PurePosixPath(integration.module).parent.parent}/lib"


def _jce_classpath(integration: Integration) -> str:
    return f"{PurePosixPath(integration.module).parent}/*"


def _tomcat_blocks(integration: Integration) -> Iterator[MarkedBlock]:
    """Yield the TLS connector for server.xml and, with AWS's JCE provider, the class path for setenv.sh."""
    if integration.library is HsmLibrary.CLOUDHSM_JCE:
        # catalina.sh empties CLASSPATH and then reads setenv.sh.
        home = PurePosixPath(integration.home)
        base = home.parent if home.name == "conf" else f"/usr/share/{home.name}"
        content = lines(f'CLASSPATH="${{CLASSPATH:+$CLASSPATH:}}{_jce_classpath(integration)}"')
        yield MarkedBlock(path=f"{base}/bin/setenv.sh", topic="environment", content=content)
    address = f' address="{integration.address.strip("[]")}"' if integration.address else ""
    content = lines(
        f'<Connector port="{integration.port}"{address} scheme="https" secure="true" SSLEnabled="true"',
        '    sslImplementationName="org.apache.tomcat.util.net.jsse.JSSEImplementation">',
        '  <SSLHostConfig protocols="TLSv1.2+TLSv1.3">',
        *(line for key in integration.keys for line in _certificate_element(integration, key)),
        "  </SSLHostConfig>",
        "</Connector>",
    )
    yield MarkedBlock(path=main_file(integration), topic=_TOPIC, content=content, before=r"^(?=[ \t]*</Service>)")


def _certificate_element(integration: Integration, key: ServiceKey) -> Iterator[str]:
    yield f'    <Certificate type="{key.kind.upper()}" certificateKeyAlias="{key.label}"'
    if integration.library is HsmLibrary.SUNPKCS11:
        yield '        certificateKeystoreType="PKCS11" certificateKeystoreProvider="SunPKCS11-hsmctl"'
        yield '        certificateKeystoreFile=""'
    else:
        yield f'        certificateKeystoreType="CLOUDHSM" certificateKeystoreFile="{integration.path("keystore")}"'
    yield '        certificateKeystorePassword="${KEYSTORE_PASSWORD}" />'
