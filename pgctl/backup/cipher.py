"""Encrypts with the repository's passphrase: AES-256-GCM, under a key from scrypt.

`cryptography` is imported on demand, and an agent offloads both functions.
"""

import secrets
from functools import lru_cache

from pgctl.primitives.errors import PgctlError
from pgctl.primitives.offload import offloaded

_SALT = 16
_NONCE = 12


@offloaded
def encrypt(plain: bytes, passphrase: str) -> bytes:
    """Returns salt, nonce, and the ciphertext with its tag."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    salt = secrets.token_bytes(_SALT)
    nonce = secrets.token_bytes(_NONCE)
    return salt + nonce + AESGCM(_derive_key(passphrase, salt)).encrypt(nonce, plain, None)


@lru_cache(maxsize=2)  # a new primary reads the same text several times, from each of two repositories
@offloaded
def decrypt(sealed: bytes, passphrase: str) -> bytes:
    """Raises PgctlError if the passphrase is wrong, or a byte is."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    salt = sealed[:_SALT]
    nonce = sealed[_SALT : _SALT + _NONCE]
    try:
        return AESGCM(_derive_key(passphrase, salt)).decrypt(nonce, sealed[_SALT + _NONCE :], None)
    except (InvalidTag, ValueError) as error:
        raise PgctlError("it cannot be decrypted") from error


def _derive_key(passphrase: str, salt: bytes) -> bytes:
    from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

    return Scrypt(salt, length=32, n=2**15, r=8, p=1).derive(passphrase.encode())
