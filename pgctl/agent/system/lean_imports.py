"""Drops docstrings and the annotations of functions while the agent is imported. They take over 2 MiB, and are never read.

`python -OO` would also drop assertions, and needs bytecode files that no installer writes. Each module is stripped as soon
as it has run, so that the next one uses the freed memory: afterwards Python could not return it to the system.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib.machinery import SourceFileLoader
from types import FunctionType, ModuleType

_SHORT = 40


@contextmanager
def stripping() -> Iterator[None]:
    """Strips the modules that are imported inside the block. Use it before the first thread starts."""
    execute = SourceFileLoader.exec_module

    def execute_and_strip(self: SourceFileLoader, module: ModuleType) -> None:
        execute(self, module)
        _strip_module(module)

    SourceFileLoader.exec_module = execute_and_strip  # type: ignore[method-assign,assignment]
    try:
        yield
    finally:
        SourceFileLoader.exec_module = execute  # type: ignore[method-assign]


def _strip_module(module: ModuleType) -> None:
    module.__doc__ = ""
    values = list(vars(module).values())
    classes = [each for each in values if issubclass(type(each), type) and vars(each).get("__module__") == module.__name__]
    for each in classes:
        with suppress(TypeError):  # a class that is written in C
            each.__doc__ = ""
    members = [each for owner in classes for each in vars(owner).values()]
    getters = [each.fget for each in members if type(each) is property]
    for each in (*values, *members, *getters):
        if type(each) is FunctionType and each.__globals__ is vars(module):
            _strip(each)


def _strip(function: FunctionType) -> None:
    if str(function.__module__).startswith("pgctl."):  # a library may read its annotations
        del function.__annotations__
    constants = function.__code__.co_consts
    # Equal constants are stored once, so a short docstring might also be a literal of the function.
    if constants and constants[0] is function.__doc__ and len(constants[0] or "") > _SHORT:
        function.__doc__ = ""
        function.__code__ = function.__code__.replace(co_consts=("", *constants[1:]))
