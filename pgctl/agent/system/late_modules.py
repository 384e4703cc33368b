"""Keeps a running agent from importing a module of a later release, after an update has replaced the package.

The agent imports its own modules at its start, except those that bring a large library with them. Their code is read at the
start too, and runs at their first import.
"""

import sys
from importlib import util
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import CodeType

NAMES = ("pgctl.setup.certificates.x509",)


class _PreloadedModule(SourceFileLoader):
    """Reads one module's code at once, and later serves its import from memory, as both its finder and its loader."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._code = super().get_code(name)

    def get_code(self, fullname: str) -> CodeType | None:
        return self._code

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self, origin=self.path) if name == self.name else None


def preload() -> None:
    """Reads the code of the modules in `NAMES`, without running it. Call this once, when the agent starts."""
    for name in NAMES:
        if (spec := util.find_spec(name)) is not None and isinstance(spec.loader, SourceFileLoader):
            sys.meta_path.insert(0, _PreloadedModule(name, spec.loader.path))
