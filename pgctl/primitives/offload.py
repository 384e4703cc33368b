"""Runs a function in a short-lived process, so that a daemon does not keep the large library that the function loads.

Python cannot unload a library. `cryptography` would stay in an agent with 11 MiB, after one signature or one backup.

If the child gives no answer, the caller runs the function itself, because the result matters more than memory. That happens
if no process can be started. It also happens after an update of the package: the child refuses to run another release.
"""

import ast
import importlib
import logging
import subprocess
import sys
from collections.abc import Callable
from functools import wraps
from typing import ParamSpec, TypeVar, cast

from pgctl import __version__
from pgctl.primitives.errors import PgctlError

log = logging.getLogger(__name__)

P = ParamSpec("P")
T = TypeVar("T")

_TIMEOUT_S = 60.0
"""Only a hang should reach this limit: on an overloaded host the caller would be as slow as the child."""
_CHILD = f"""\
import sys
sys.path[:] = sys.argv[1:]
import pgctl
if pgctl.__version__ != {__version__!r}:
    sys.exit(1)
from pgctl.primitives import offload
offload.answer()
"""
"""The child's program. Its arguments are the parent's `sys.path`, so that it imports the same installation of pgctl."""


class _Process:
    is_daemon = False


def enable() -> None:
    """Turns offloading on for this process. A command does without it, because it ends soon anyway."""
    _Process.is_daemon = True


def offloaded(function: Callable[P, T]) -> Callable[P, T]:
    """Decorates a function, so that a daemon runs it in a child process.

    The function must stand at the top level of a module, have no side effect, take and return Python literals, and raise
    only PgctlError.
    """

    @wraps(function)
    def call(*arguments: P.args, **keywords: P.kwargs) -> T:
        if not _Process.is_daemon:  # true in the child too, which therefore does the work
            return function(*arguments, **keywords)
        # The call and its answer travel as Python literals: `ascii` writes them, and `ast.literal_eval` reads them.
        request = ascii((function.__module__, function.__name__, arguments, keywords)).encode()
        command = [sys.executable, "-I", "-c", _CHILD, *sys.path]
        try:  # the arguments may be keys, so they go through a pipe
            child = subprocess.run(command, input=request, capture_output=True, timeout=_TIMEOUT_S, check=True)
            result, failure = ast.literal_eval(child.stdout.decode())
        except (OSError, subprocess.SubprocessError, ValueError, SyntaxError) as error:
            log.info("doing a child process's work itself  function=%s error=%s", function.__name__, type(error).__name__)
            return function(*arguments, **keywords)
        if failure is not None:
            message, detail, hint = failure
            raise PgctlError(message, detail=detail, hint=hint)
        return cast(T, result)

    return call


def answer() -> None:
    """Runs in the child. It reads one call from standard input, and writes the pair (result, error), of which one is set."""
    module, name, arguments, keywords = ast.literal_eval(sys.stdin.read())
    function = getattr(importlib.import_module(module), name)
    try:
        sys.stdout.write(ascii((function(*arguments, **keywords), None)))
    except PgctlError as error:
        sys.stdout.write(ascii((None, (error.message, error.detail, error.hint))))
