"""A host is trusted by its certificate only if a known authority has really issued that to a host of this name."""

from dataclasses import replace

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    SSHCertificateBuilder,
    SSHCertificateType,
)
from host.test_ssh_host_key import HOST, settings, shown
from support.access.approval_files import write_key
from support.forked_runs import shell

from hsmctl.base.errors import Denied
from hsmctl.host.io.ssh_host_key import check_host_key, known_lines

AUTHORITY = Ed25519PrivateKey.generate()
HOST_KEY = Ed25519PrivateKey.generate()


def public_line(key):
    return key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


def certificate(kind=SSHCertificateType.HOST, signer=AUTHORITY, option=b""):
    builder = SSHCertificateBuilder().public_key(HOST_KEY.public_key()).type(kind)
    builder = builder.valid_principals([HOST.hostname.encode()]).valid_after(0).valid_before(2**64 - 1)
    if option:
        builder = builder.add_critical_option(option, b"")
    return shown(builder.sign(signer).public_bytes().decode()).blob


def connect(folder, blob, known_line=None):
    host = settings(folder, known_line or f"@cert-authority * {public_line(AUTHORITY)}")
    check_host_key(host, known_lines(host), replace(shown(public_line(HOST_KEY)), certificate=blob))


def test_a_certificate_of_the_known_authority_is_accepted(tmp_path):
    connect(tmp_path, certificate())


def test_a_certificate_that_only_names_the_authority_is_refused(tmp_path):
    blob = certificate(signer=HOST_KEY)
    before, _, signature = blob.rpartition(shown(public_line(HOST_KEY)).blob)
    with pytest.raises(Denied, match="has a wrong signature"):
        connect(tmp_path, before + shown(public_line(AUTHORITY)).blob + signature)


def test_the_certificate_of_a_user_proves_no_host(tmp_path):
    with pytest.raises(Denied, match="is for a user"):
        connect(tmp_path, certificate(SSHCertificateType.USER))


def test_a_certificate_with_a_critical_option_is_refused(tmp_path):
    with pytest.raises(Denied, match="has critical options"):
        connect(tmp_path, certificate(option=b"verify-required"))


def test_the_key_of_a_known_host_is_no_authority(tmp_path):
    with pytest.raises(Denied):
        connect(tmp_path, certificate(), f"* {public_line(AUTHORITY)}")


def test_a_signature_with_sha1_is_refused(tmp_path):
    authority = write_key(tmp_path / "authority")
    known_line = "@cert-authority * " + shell(f"ssh-keygen -y -f {authority}").stdout
    (tmp_path / "host.pub").write_text(public_line(HOST_KEY))

    def signed_with(algorithm):
        shell(f"ssh-keygen -s {authority} -t {algorithm} -h -I app1 -n {HOST.hostname} {tmp_path}/host.pub")
        return shown((tmp_path / "host-cert.pub").read_text()).blob

    connect(tmp_path, signed_with("rsa-sha2-256"), known_line)
    with pytest.raises(Denied, match="is signed with SHA-1"):
        connect(tmp_path, signed_with("ssh-rsa"), known_line)
