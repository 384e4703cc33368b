"""Creates keys and certificates with the library `cryptography`. All texts are PEM. Only `ca` imports this, on demand.

Keys are ECDSA P-256, in unencrypted PKCS #8. The key identifiers and the CA's key usage are there because strict
verification requires them (RFC 5280), which is the default from Python 3.13 on.
"""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Wall

_SIGNS_CERTIFICATES = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)
_SERVER_AND_CLIENT = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])


def new_ca(now: Wall, days: int) -> tuple[str, str]:
    """A new key, and the self-signed certificate of a CA for it."""
    key, subject = ec.generate_private_key(ec.SECP256R1()), _subject("pgctl")
    certificate = (
        _builder(subject, key.public_key(), subject, now, days)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_SIGNS_CERTIFICATES, critical=True)
        .sign(key, hashes.SHA256())
    )
    return _key_text(key), certificate.public_bytes(Encoding.PEM).decode()


def new_request(name: str) -> tuple[str, str]:
    """A new key, and a certificate request for it. Raises PgctlError."""
    key = ec.generate_private_key(ec.SECP256R1())
    try:
        request = x509.CertificateSigningRequestBuilder().subject_name(_subject(name)).sign(key, hashes.SHA256())
    except ValueError as error:
        raise PgctlError(f'cannot request a certificate for "{name}"', detail=str(error)) from error
    return _key_text(key), request.public_bytes(Encoding.PEM).decode()


def sign(
    request: str, ca_certificate: str, ca_key: str, *, name: str, addresses: Sequence[str], now: Wall, days: int
) -> str:
    """The certificate of a host. Only subject and key come from the request, never an extension. Raises PgctlError."""
    try:
        asked = x509.load_pem_x509_csr(request.encode())
        issuer = x509.load_pem_x509_certificate(ca_certificate.encode())
        key = load_pem_private_key(ca_key.encode(), password=None)
        if not asked.is_signature_valid:
            raise ValueError("the signature of the request is invalid")
        # An operator's own CA may have another type of key than the one that `new_ca` creates.
        if not isinstance(
            key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey
        ):
            raise TypeError("the CA's key is not an ECDSA, RSA or EdDSA key")
        if key.public_key() != issuer.public_key():
            raise ValueError("the CA's key does not match its certificate")
        own_ids = [each.value.digest for each in issuer.extensions if isinstance(each.value, x509.SubjectKeyIdentifier)]
        key_id = own_ids[0] if own_ids else x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest
        certificate = (
            _builder(asked.subject, asked.public_key(), issuer.subject, now, days)
            .add_extension(_alternative_names(name, addresses), critical=False)
            .add_extension(_SERVER_AND_CLIENT, critical=False)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier(key_id, None, None), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(asked.public_key()), critical=False)
            .sign(key, hashes.SHA256() if isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) else None)
        )
    except (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension) as error:
        raise PgctlError(f"cannot sign the certificate of {name}", detail=str(error)) from error
    return certificate.public_bytes(Encoding.PEM).decode()


def _alternative_names(name: str, addresses: Sequence[str]) -> x509.SubjectAlternativeName:
    """The host's name and addresses, and those by which local programs connect."""
    others = map(_general_name, (*addresses, "localhost", "127.0.0.1", "::1"))
    return x509.SubjectAlternativeName(dict.fromkeys([x509.DNSName(name), *others]))


def _general_name(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(text))
    except ValueError:
        return x509.DNSName(text)


def names_in(certificate: str) -> tuple[str, ...]:
    """The names and addresses for which a certificate is valid; none if it cannot be read."""
    try:
        extensions = x509.load_pem_x509_certificate(certificate.encode()).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, x509.ExtensionNotFound):
        return ()
    return tuple(str(each.value) for each in names if isinstance(each, x509.DNSName | x509.IPAddress))


def _builder(
    subject: x509.Name, key: CertificatePublicKeyTypes, issuer: x509.Name, now: Wall, days: int
) -> x509.CertificateBuilder:
    start = datetime.fromtimestamp(int(now), UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .issuer_name(issuer)
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(start + timedelta(days=days))
    )


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _key_text(key: ec.EllipticCurvePrivateKey) -> str:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
