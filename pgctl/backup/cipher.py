"""Encrypts with the repository's passphrase: AES-256-GCM, under a key from scrypt. Imported only for that: see `service`."""

import secrets

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

_SALT, _NONCE = 16, 12


def encrypt(plain: bytes, passphrase: str) -> bytes:
    """Returns salt, nonce, and the ciphertext with its tag."""
    salt, nonce = secrets.token_bytes(_SALT), secrets.token_bytes(_NONCE)
    return salt + nonce + _cipher(passphrase, salt).encrypt(nonce, plain, None)


def decrypt(sealed: bytes, passphrase: str) -> bytes:
    """Raises ValueError if the passphrase is wrong, or a byte is."""
    salt, nonce = sealed[:_SALT], sealed[_SALT : _SALT + _NONCE]
    try:
        return _cipher(passphrase, salt).decrypt(nonce, sealed[_SALT + _NONCE :], None)
    except InvalidTag as error:
        raise ValueError("it cannot be decrypted") from error


def _cipher(passphrase: str, salt: bytes) -> AESGCM:
    return AESGCM(Scrypt(salt, length=32, n=2**15, r=8, p=1).derive(passphrase.encode()))
