"""Has `WalFiles`, a set of WAL files that takes one bit for each segment, as an archive may have millions. Pure."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

SEGMENT = r"([0-9A-F]{24})(?:-[0-9a-f]{40})?(?:\.(?:gz|bz2|lz4|xz|zst))?"
"""Matches the file of a complete segment, whose name may end with pgBackRest's checksum and a suffix such as `.zst`."""
_MOST_IN_DIRECTORY = 4096
"""So many segments fit into a directory if they have the smallest size, 1 MB."""


def directory_of(segment: str) -> str:
    """Returns the name of the directory in which pgBackRest keeps a segment. It stands for 4 GB of one timeline."""
    return segment[:16]


@dataclass(frozen=True)
class WalFiles:
    """History files and complete segments, by their names in pg_wal."""

    histories: frozenset[str] = frozenset()
    directories: Mapping[str, int] = field(default_factory=dict)
    """Bit n of a value is set if the directory has its segment n."""

    @classmethod
    def of(cls, names: Iterable[str]) -> "WalFiles":
        """Returns the set of the history files and complete segments among these names. Others are ignored."""
        histories = set()
        directories: dict[str, int] = {}
        for name in names:
            if re.fullmatch(SEGMENT, name) and (bit := int(name[16:24], 16)) < _MOST_IN_DIRECTORY:
                directory = directory_of(name)
                directories[directory] = directories.get(directory, 0) | 1 << bit
            elif re.fullmatch(r"[0-9A-F]{8}\.history", name):
                histories.add(name)
        return cls(frozenset(histories), directories)

    def __or__(self, other: "WalFiles") -> "WalFiles":
        merged = {name: bits | self.directories.get(name, 0) for name, bits in other.directories.items()}
        return WalFiles(self.histories | other.histories, {**self.directories, **merged})

    def __sub__(self, other: "WalFiles") -> "WalFiles":
        remaining = {name: bits & ~other.directories.get(name, 0) for name, bits in self.directories.items()}
        return WalFiles(self.histories - other.histories, {name: bits for name, bits in remaining.items() if bits})

    def since(self, segment: str) -> "WalFiles":
        """Returns the history files, and the segments whose names do not sort before this one."""
        earlier = {name: bits for name, bits in self.directories.items() if name < directory_of(segment)}
        index_in_directory = int(segment[16:], 16)
        earlier[directory_of(segment)] = (1 << index_in_directory) - 1  # all bits below that one
        return self - WalFiles(directories=earlier)

    def runs(self) -> Iterator[tuple[str, range]]:
        """Yields each run of consecutive segments within a directory, in the order of their names."""
        for directory, bits in sorted(self.directories.items()):
            lowest_bit_first = f"{bits:b}"[::-1]
            for ones in re.finditer("1+", lowest_bit_first):
                yield directory, range(*ones.span())

    def segments(self) -> Iterator[str]:
        """Yields the name of every segment, in order."""
        return (f"{directory}{bit:08X}" for directory, run in self.runs() for bit in run)

    @property
    def ends(self) -> list[str]:
        """The last segment of each timeline, in order."""
        last_by_timeline = {}
        for directory, bits in sorted(self.directories.items()):
            if bits:
                last_by_timeline[directory[:8]] = f"{directory}{bits.bit_length() - 1:08X}"
        return list(last_by_timeline.values())

    @property
    def landmarks(self) -> frozenset[str]:
        """The history files and the last segment of each timeline, which are enough to choose a history."""
        return self.histories.union(self.ends)
