"""Encrypts and decrypts with the repository's passphrase: AES-256-GCM, under a key from scrypt.

`cryptography` is imported on demand, and an agent runs both functions in a child process (see `offload`).
"""

import secrets
from functools import lru_cache

from pgctl.primitives.errors import PgctlError
from pgctl.primitives.offload import offloaded

_SALT_BYTES = 16
_NONCE_BYTES = 12


@offloaded
def encrypt(plain: bytes, passphrase: str) -> bytes:
    """Returns salt, nonce, and the ciphertext with its tag."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    salt = secrets.token_bytes(_SALT_BYTES)
    nonce = secrets.token_bytes(_NONCE_BYTES)
    return salt + nonce + AESGCM(_derive_key(passphrase, salt)).encrypt(nonce, plain, None)


@lru_cache(maxsize=2)  # a new primary reads the same text several times, from each of two repositories
@offloaded
def decrypt(sealed: bytes, passphrase: str) -> bytes:
    """Reverses `encrypt`. Raises PgctlError if the passphrase is wrong or the ciphertext is damaged."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    salt = sealed[:_SALT_BYTES]
    nonce = sealed[_SALT_BYTES : _SALT_BYTES + _NONCE_BYTES]
    try:
        return AESGCM(_derive_key(passphrase, salt)).decrypt(nonce, sealed[_SALT_BYTES + _NONCE_BYTES :], None)
    except (InvalidTag, ValueError) as error:
        raise PgctlError("it cannot be decrypted") from error


def _derive_key(passphrase: str, salt: bytes) -> bytes:
    from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

    return Scrypt(salt, length=32, n=2**15, r=8, p=1).derive(passphrase.encode())
