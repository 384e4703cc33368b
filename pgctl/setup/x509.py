"""Creates keys and certificates with the library `cryptography`. All texts are PEM. It is imported on demand.

Keys are ECDSA P-256, in unencrypted PKCS #8. The key identifiers and the CA's key usage are there because strict
verification requires them (RFC 5280), which is the default from Python 3.13 on.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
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
_Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey
_INVALID_INPUT_ERRORS = (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension)


def new_ca(now: Wall, days: int, name: str = "pgctl") -> tuple[str, str]:
    """A new key, and the self-signed certificate of a CA for it."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = _subject(name)
    own = x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest
    return _key_text(key), _sign_to_pem(_as_ca(_builder(subject, key.public_key(), subject, now, days), own, own), key)


def new_request(name: str) -> tuple[str, str]:
    """A new key, and a certificate request for it. Raises PgctlError."""
    key = _key_text(ec.generate_private_key(ec.SECP256R1()))
    return key, request_for(key, name)


def request_for(key: str, name: str) -> str:
    """A certificate request for an existing key. Raises PgctlError."""
    with _explained(f'cannot request a certificate for "{name}"'):
        return _sign_to_pem(x509.CertificateSigningRequestBuilder().subject_name(_subject(name)), _load_key(key))


def sign(
    request: str, ca_certificate: str, ca_key: str, *, name: str, addresses: Sequence[str], now: Wall, days: int
) -> str:
    """The certificate of a host. Only subject and key come from the request, never an extension. Raises PgctlError."""
    with _explained(f"cannot sign the certificate of {name}"):
        asked, issuer, key = x509.load_pem_x509_csr(request.encode()), _load_certificate(ca_certificate), _load_key(ca_key)
        if not asked.is_signature_valid:
            raise ValueError("the signature of the request is invalid")
        if key.public_key() != issuer.public_key():
            raise ValueError("the CA's key does not match its certificate")
        certificate = (
            _builder(asked.subject, asked.public_key(), issuer.subject, now, days)
            .add_extension(_alternative_names(name, addresses), critical=False)
            .add_extension(_SERVER_AND_CLIENT, critical=False)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier(_key_id(issuer), None, None), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(asked.public_key()), critical=False)
        )
        return _sign_to_pem(certificate, key)


def cross_sign(certificate: str, ca_certificate: str, ca_key: str, now: Wall) -> str:
    """Another certificate for the name and key of a CA, until the same day, from this issuer. Raises PgctlError."""
    with _explained("cannot sign the certificate of the CA"):
        known, issuer = _load_certificate(certificate), _load_certificate(ca_certificate)
        days = (known.not_valid_after_utc.timestamp() - int(now)) / 86400
        built = _builder(known.subject, known.public_key(), issuer.subject, now, days)
        return _sign_to_pem(_as_ca(built, _key_id(known), _key_id(issuer)), _load_key(ca_key))


def plain_key(key: str) -> str:
    """The key alone, in the form that pgctl writes. Raises PgctlError."""
    with _explained("cannot read the key"):
        return _key_text(_load_key(key))


def has_key(certificate: str, key: str) -> bool:
    """Whether the certificate is for this private key. Raises PgctlError."""
    with _explained("cannot compare a key with its certificate"):
        return _load_certificate(certificate).public_key() == _load_key(key).public_key()


def is_issued_by(certificate: str, issuer: str) -> bool:
    """Whether the first certificate of one text is signed by the first of the other."""
    try:
        _load_certificate(certificate).verify_directly_issued_by(_load_certificate(issuer))
    except (InvalidSignature, *_INVALID_INPUT_ERRORS):
        return False
    return True


def allowed_depth(certificate: str) -> float:
    """How many levels of certificates it may have below it: 0 for that of no CA. Raises PgctlError."""
    with _explained("cannot read a certificate"):
        found = [each.value for each in _load_certificate(certificate).extensions]
    basic = next((each for each in found if isinstance(each, x509.BasicConstraints)), None)
    if basic is None or not basic.ca or any(isinstance(each, x509.KeyUsage) and not each.key_cert_sign for each in found):
        return 0
    return math.inf if basic.path_length is None else basic.path_length + 1


def identity(certificate: str) -> str:
    """Its key and its expiry, which stay when it is cross-signed. Raises PgctlError."""
    with _explained("cannot read a certificate"):
        found = _load_certificate(certificate)
        return f"{x509.SubjectKeyIdentifier.from_public_key(found.public_key()).digest.hex()} {found.not_valid_after_utc}"


def subject_of(certificate: str) -> str:
    """Such as CN=pgctl. Raises PgctlError."""
    with _explained("cannot read a certificate"):
        return _load_certificate(certificate).subject.rfc4514_string()


@contextmanager
def _explained(message: str) -> Iterator[None]:
    try:
        yield
    except _INVALID_INPUT_ERRORS as error:
        raise PgctlError(message, detail=str(error)) from error


def _load_certificate(text: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(text.encode())


def _load_key(text: str) -> _Key:
    """An operator's own CA may have another type of key than the one that `new_ca` creates."""
    key = load_pem_private_key(text.encode(), password=None)
    if not isinstance(key, _Key):
        raise TypeError("it is not an ECDSA, RSA or EdDSA key")
    return key


def _key_id(certificate: x509.Certificate) -> bytes:
    named = (each.value for each in certificate.extensions if isinstance(each.value, x509.SubjectKeyIdentifier))
    return next(named, x509.SubjectKeyIdentifier.from_public_key(certificate.public_key())).digest


def _as_ca(built: x509.CertificateBuilder, key_id: bytes, issuer_id: bytes) -> x509.CertificateBuilder:
    return (
        built.add_extension(x509.SubjectKeyIdentifier(key_id), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier(issuer_id, None, None), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_SIGNS_CERTIFICATES, critical=True)
    )


def _sign_to_pem(built: x509.CertificateBuilder | x509.CertificateSigningRequestBuilder, key: _Key) -> str:
    algorithm = hashes.SHA256() if isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) else None
    return built.sign(key, algorithm).public_bytes(Encoding.PEM).decode()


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
    subject: x509.Name, key: CertificatePublicKeyTypes, issuer: x509.Name, now: Wall, days: float
) -> x509.CertificateBuilder:
    start = datetime.fromtimestamp(int(now), UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .issuer_name(issuer)
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(start + timedelta(seconds=round(days * 86400)))
    )


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _key_text(key: _Key) -> str:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
