"""The permission that a function needs to remove a member's data. Only the gate `ha.irreversible` can issue one.

`Permission` is abstract, and refuses a subclass from any other module. It is defined here because the code that removes
data does not import the code that decides.
"""

from abc import ABC, abstractmethod
from enum import StrEnum

from pgctl.primitives.errors import ServerError

_GATE = "pgctl.ha.irreversible"


class Removal(StrEnum):
    PRESENT_DATA = "the member's present data"
    REPLACED_DATA = "the data that a clone has replaced"


class Permission(ABC):
    def __init_subclass__(cls) -> None:
        if cls.__module__ != _GATE:
            raise TypeError(f"only {_GATE} issues a permission to remove data")

    @abstractmethod
    def covers(self, removal: Removal) -> bool:
        """Returns whether the gate has allowed this removal."""


def require(permission: Permission | None, removal: Removal) -> None:
    """Raises ServerError unless the gate has allowed this removal."""
    if not isinstance(permission, Permission) or not permission.covers(removal):
        raise ServerError(f"{removal} are kept, because nothing has allowed their removal")
