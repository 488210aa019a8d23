"""Parses the value of --subject into an X.509 distinguished name.

Operators copy names from OpenSSL, keytool and Windows, which differ in separators, quoting and attribute names. This
file rewrites all those forms as strict RFC 4514, and lets `cryptography` parse that.
"""

import re
from collections.abc import Iterator

from cryptography import x509
from cryptography.x509.oid import NameOID

from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import printable

_NAMES = {
    NameOID.COMMON_NAME: "CN commonName",
    NameOID.COUNTRY_NAME: "C countryName",
    NameOID.STATE_OR_PROVINCE_NAME: "ST S stateOrProvinceName",
    NameOID.LOCALITY_NAME: "L localityName",
    NameOID.STREET_ADDRESS: "street streetAddress",
    NameOID.POSTAL_CODE: "postalCode",
    NameOID.ORGANIZATION_NAME: "O organizationName",
    NameOID.ORGANIZATIONAL_UNIT_NAME: "OU organizationalUnitName",
    NameOID.ORGANIZATION_IDENTIFIER: "organizationIdentifier",
    NameOID.BUSINESS_CATEGORY: "businessCategory",
    NameOID.JURISDICTION_COUNTRY_NAME: "jurisdictionC jurisdictionCountryName",
    NameOID.JURISDICTION_STATE_OR_PROVINCE_NAME: "jurisdictionST jurisdictionStateOrProvinceName",
    NameOID.JURISDICTION_LOCALITY_NAME: "jurisdictionL jurisdictionLocalityName",
    NameOID.SERIAL_NUMBER: "serialNumber",
    NameOID.EMAIL_ADDRESS: "emailAddress email E",
    NameOID.DOMAIN_COMPONENT: "DC domainComponent",
    NameOID.USER_ID: "UID userId",
    NameOID.TITLE: "title T",
    NameOID.GIVEN_NAME: "GN givenName G",
    NameOID.SURNAME: "SN surname",
    NameOID.INITIALS: "initials",
    NameOID.GENERATION_QUALIFIER: "generationQualifier",
    NameOID.PSEUDONYM: "pseudonym",
    NameOID.DN_QUALIFIER: "dnQualifier",
    NameOID.UNSTRUCTURED_NAME: "unstructuredName",
    x509.ObjectIdentifier("2.5.4.13"): "description",
}
"""The accepted names of each attribute, separated by spaces; the first is shown in error messages."""
_OIDS = {name.upper(): oid.dotted_string for oid, names in _NAMES.items() for name in names.split()}
_EXAMPLE = "--subject CN=www.example.com,O=Example"


def parse_subject(text: str) -> x509.Name:
    """Parse a name in RFC 4514 form, also with blanks and quoted values, or OpenSSL's `/O=Example/CN=www`.

    Attributes without a value are left out, as OpenSSL does; RFC 5280 does not allow them.

    Raises UsageError if the name has another form, an unknown attribute, or no value at all.
    """
    separator = "/" if text.lstrip().startswith("/") else ","
    parts = [part for part in _rfc4514_parts(text, separator) if part]
    if text and not parts:
        raise _invalid_subject_error(text, "none of its attributes has a value")
    if separator == "/":
        parts.reverse()  # OpenSSL's form has the opposite order
    try:
        return x509.Name.from_rfc4514_string(",".join(parts))
    except ValueError as error:
        raise _invalid_subject_error(
            text, str(error) or "a backslash or # begins an invalid escape (RFC 4514)"
        ) from error


def subject_difference(old: x509.Name, new: x509.Name) -> str:
    """Say how the subject of a CA's new certificate differs from the old one; empty if it does not."""
    if old == new:
        return ""
    if set(old) == set(new):
        return "its subject has the same parts in another order (OpenSSL prints them in reverse)"
    return f"it has another subject, {printable(new.rfc4514_string())}"


def _rfc4514_parts(text: str, separator: str) -> Iterator[str]:
    """Yield each component of a name in the form of RFC 4514. A plus sign joins attributes only before `NAME=`."""
    end = rf"{separator}|\+(?=\s*[\w.]+\s*=)|\Z"
    # The groups are the name, a value in double quotes, a value without quotes, and what ends the value.
    attribute = re.compile(rf'([^={separator}]*)=\s*(?:"((?:\\.|[^"\\])*)"\s*|((?:\\.|.)*?))({end})', re.DOTALL)
    rest = text
    joined = list[str]()
    while rest := rest.lstrip(f"{separator} \t\r\n"):
        match = attribute.match(rest)
        if not match:
            why = f"'{rest.partition(separator)[0].strip()}' is not NAME=VALUE"
            raise _invalid_subject_error(
                text, f"{why}; put a value with '{separator}' in double quotes, or write \\{separator}"
            )
        name, quoted, plain, after = match.groups()
        oid = _attribute_oid(text, name.strip())
        typed_value = plain if quoted is None else quoted
        if value := _escape_value(typed_value, separator):
            joined.append(f"{oid}={value}")
        if after != "+":
            yield "+".join(joined)
            joined = []
        rest = rest[match.end() :]


def _attribute_oid(text: str, name: str) -> str:
    number = name.upper().removeprefix("OID.")
    if re.fullmatch(r"[0-2](\.(0|[1-9][0-9]*))+", number):
        return number
    if name.upper() not in _OIDS:
        known_names = ", ".join(names.split()[0] for names in _NAMES.values())
        raise _invalid_subject_error(
            text, f"the attribute '{name}' is unknown", f"give its OID, such as 2.5.4.41=VALUE, or: {known_names}"
        )
    return _OIDS[name.upper()]


def _escape_value(value: str, separator: str) -> str:
    """Strip the blanks around a value, and add the escapes that RFC 4514 requires."""
    value = re.sub(r"(?<!\\)\s+\Z", "", value.lstrip())
    value = re.sub(r'\\.|[,+;"<>]', _escape_character, value)
    is_der = separator == "," and re.fullmatch(r"#([0-9A-Fa-f]{2})+", value)
    if value.startswith("#") and not is_der:
        return f"\\{value}"
    return value


def _escape_character(match: re.Match[str]) -> str:
    """Return a special character with exactly one backslash before it; a slash needs none in RFC 4514."""
    if match[0] == "\\/":
        return "/"
    return match[0].rjust(2, "\\")


def _invalid_subject_error(text: str, why: str, fix: str = _EXAMPLE) -> UsageError:
    return UsageError(f"invalid subject {text}", why, fix)
