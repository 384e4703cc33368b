"""Answers `repo-ls` as pgBackRest does, for an archive of 16 MB segments."""

import json

from pgctl.primitives.errors import ServerError


def segment(number, timeline=1):
    return f"{timeline:08X}{number // 256:08X}{number % 256:08X}"


class FakeArchive:
    """`times` has the segments and history files. `listed` gets each directory of segments that is asked for."""

    def __init__(self, times, records=()):
        self.records = dict(records)
        self.times = dict(times)
        self.listed = []
        self.empty = set()
        self.unreadable = set()

    def __call__(self, words, _seconds):
        directory = "".join(words[-1].split("/")[3:])
        if directory in self.unreadable:
            raise ServerError("permission denied")
        if directory:
            self.listed.append(directory)
            entries = {f"{name}-{'0' * 40}.zst": {"time": at} for name, at in self.times.items() if name[:16] == directory}
        else:
            entries = {name[:16]: {"time": at} for name, at in self.times.items()} | {name: {} for name in self.empty}
            entries |= {name: {"time": at} for name, at in self.records.items()}
        return [json.dumps({".": {"type": "path"}, **entries})]
