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
    """Returns a new key, and the self-signed certificate of a CA for it."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = _subject(name)
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest
    builder = _new_builder(subject, key.public_key(), issuer=subject, now=now, days=days)
    return _key_text(key), _sign_to_pem(_with_ca_extensions(builder, key_id, issuer_id=key_id), key)


def new_request(name: str) -> tuple[str, str]:
    """Returns a new key, and a certificate request for it. Raises PgctlError."""
    key = _key_text(ec.generate_private_key(ec.SECP256R1()))
    return key, request_for(key, name)


def request_for(key: str, name: str) -> str:
    """Returns a certificate request for an existing key. Raises PgctlError."""
    with _explained(f'cannot request a certificate for "{name}"'):
        return _sign_to_pem(x509.CertificateSigningRequestBuilder().subject_name(_subject(name)), _load_key(key))


def sign(
    request: str, ca_certificate: str, ca_key: str, *, name: str, addresses: Sequence[str], now: Wall, days: int
) -> str:
    """Returns a host's certificate. Only subject and key come from the request, never an extension. Raises PgctlError."""
    with _explained(f"cannot sign the certificate of {name}"):
        csr = x509.load_pem_x509_csr(request.encode())
        issuer = _load_certificate(ca_certificate)
        key = _load_key(ca_key)
        if not csr.is_signature_valid:
            raise ValueError("the signature of the request is invalid")
        if key.public_key() != issuer.public_key():
            raise ValueError("the CA's key does not match its certificate")
        certificate = (
            _new_builder(csr.subject, csr.public_key(), issuer.subject, now, days)
            .add_extension(_alternative_names(name, addresses), critical=False)
            .add_extension(_SERVER_AND_CLIENT, critical=False)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier(_key_id(issuer), None, None), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(csr.public_key()), critical=False)
        )
        return _sign_to_pem(certificate, key)


def cross_sign(certificate: str, ca_certificate: str, ca_key: str, now: Wall) -> str:
    """Returns a CA's certificate signed again by this issuer, with the same name, key and expiry. Raises PgctlError."""
    with _explained("cannot sign the certificate of the CA"):
        original = _load_certificate(certificate)
        issuer = _load_certificate(ca_certificate)
        days = (original.not_valid_after_utc.timestamp() - int(now)) / 86400
        builder = _new_builder(original.subject, original.public_key(), issuer.subject, now, days)
        return _sign_to_pem(_with_ca_extensions(builder, _key_id(original), _key_id(issuer)), _load_key(ca_key))


def plain_key(key: str) -> str:
    """Returns the key in the form that pgctl writes, without any certificates beside it. Raises PgctlError."""
    with _explained("cannot read the key"):
        return _key_text(_load_key(key))


def has_key(certificate: str, key: str) -> bool:
    """Returns whether the certificate is for this private key. Raises PgctlError."""
    with _explained("cannot compare a key with its certificate"):
        return _load_certificate(certificate).public_key() == _load_key(key).public_key()


def is_issued_by(certificate: str, issuer: str) -> bool:
    """Returns whether the first certificate in `certificate` is signed by the first one in `issuer`."""
    try:
        _load_certificate(certificate).verify_directly_issued_by(_load_certificate(issuer))
    except (InvalidSignature, *_INVALID_INPUT_ERRORS):
        return False
    return True


def allowed_depth(certificate: str) -> float:
    """Returns how many levels of certificates may be below this one; 0 if it may not sign any. Raises PgctlError."""
    with _explained("cannot read a certificate"):
        extensions = [extension.value for extension in _load_certificate(certificate).extensions]
    constraints = next((extension for extension in extensions if isinstance(extension, x509.BasicConstraints)), None)
    forbids_signing = any(isinstance(extension, x509.KeyUsage) and not extension.key_cert_sign for extension in extensions)
    if constraints is None or not constraints.ca or forbids_signing:
        return 0
    return math.inf if constraints.path_length is None else constraints.path_length + 1


def identity(certificate: str) -> str:
    """Returns the id of a certificate's key and its expiry, which cross-signing does not change. Raises PgctlError."""
    with _explained("cannot read a certificate"):
        parsed = _load_certificate(certificate)
        key_id = x509.SubjectKeyIdentifier.from_public_key(parsed.public_key()).digest
        return f"{key_id.hex()} {parsed.not_valid_after_utc}"


def subject_of(certificate: str) -> str:
    """Returns the subject of a certificate, such as CN=pgctl. Raises PgctlError."""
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
    """Parses a private key. An operator's own CA may have another type of key than the one that `new_ca` creates."""
    key = load_pem_private_key(text.encode(), password=None)
    if not isinstance(key, _Key):
        raise TypeError("it is not an ECDSA, RSA or EdDSA key")
    return key


def _key_id(certificate: x509.Certificate) -> bytes:
    """Returns the key identifier that the certificate states, or else the one that its key gives."""
    stated_ids = (
        extension.value for extension in certificate.extensions if isinstance(extension.value, x509.SubjectKeyIdentifier)
    )
    computed_id = x509.SubjectKeyIdentifier.from_public_key(certificate.public_key())
    return next(stated_ids, computed_id).digest


def _with_ca_extensions(builder: x509.CertificateBuilder, key_id: bytes, issuer_id: bytes) -> x509.CertificateBuilder:
    return (
        builder.add_extension(x509.SubjectKeyIdentifier(key_id), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier(issuer_id, None, None), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_SIGNS_CERTIFICATES, critical=True)
    )


def _sign_to_pem(builder: x509.CertificateBuilder | x509.CertificateSigningRequestBuilder, key: _Key) -> str:
    algorithm = hashes.SHA256() if isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) else None
    return builder.sign(key, algorithm).public_bytes(Encoding.PEM).decode()


def _alternative_names(name: str, addresses: Sequence[str]) -> x509.SubjectAlternativeName:
    """Returns the host's name and addresses, and those by which local programs connect, as an extension."""
    others = map(_general_name, (*addresses, "localhost", "127.0.0.1", "::1"))
    return x509.SubjectAlternativeName(dict.fromkeys([x509.DNSName(name), *others]))


def _general_name(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(text))
    except ValueError:
        return x509.DNSName(text)


def names_in(certificate: str) -> tuple[str, ...]:
    """Returns the names and addresses for which a certificate is valid; none if it cannot be read."""
    try:
        extensions = x509.load_pem_x509_certificate(certificate.encode()).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, x509.ExtensionNotFound):
        return ()
    return tuple(str(name.value) for name in names if isinstance(name, x509.DNSName | x509.IPAddress))


def _new_builder(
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
