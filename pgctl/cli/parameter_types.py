"""The types of values that the global options share with the commands."""

import math
from typing import Any

import click

from pgctl.primitives.units import parse_duration

PATH = click.Path(readable=False)
"""Tab completes a file name for this type. It checks nothing, because the command may read the file as another user."""


class Duration(click.FloatRange):
    """A number of seconds, which may also be written with units, as in `90s` or `5m`."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            seconds = float(value)
        except ValueError:
            try:
                seconds = parse_duration(value)
            except ValueError as error:
                self.fail(str(error), param, ctx)
        if math.isnan(seconds):
            self.fail(f'"{value}" is not a duration', param, ctx)
        return super().convert(seconds, param, ctx)
