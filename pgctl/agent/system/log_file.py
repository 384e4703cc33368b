"""A rotating log file. It is a separate module because `logging.handlers` is costly to import."""

import os
from io import TextIOWrapper
from logging.handlers import RotatingFileHandler


class RotatingFile(RotatingFileHandler):
    """Sets the configured mode on each new file before the first line is written."""

    def __init__(self, path: str, mode: int | None, max_bytes: int, backup_count: int) -> None:
        self._mode = mode
        super().__init__(path, mode="a", maxBytes=max_bytes, backupCount=backup_count, encoding="utf-8")

    def _open(self) -> TextIOWrapper:
        stream = super()._open()
        if self._mode is not None:
            os.fchmod(stream.fileno(), self._mode)
        return stream
