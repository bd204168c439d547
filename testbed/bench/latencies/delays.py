"""Describes the hosts of a scenario, the links between them, and their disks."""

import dataclasses
from collections.abc import Mapping

CORES = (1, 2, 3)
EDGE = 4
HOSTS = (*CORES, EDGE)


@dataclasses.dataclass(frozen=True)
class Link:
    """The path between two hosts. Each direction has the whole bandwidth, and a buffer of its own."""

    round_trip_ms: float
    # 0 means unlimited.
    mb_per_s: float = 0
    # A packet that would wait longer than this for its turn is dropped.
    buffer_ms: float = 0


@dataclasses.dataclass(frozen=True)
class Delays:
    """The round trip between cores, the time of a sync, and the round trip between the edge and a core."""

    core_ms: float
    sync_ms: float
    edge_ms: float
    # Links that differ from the rest, with the lower host first.
    exceptions: Mapping[tuple[int, int], Link] = dataclasses.field(default_factory=dict)

    def link(self, a: int, b: int) -> Link:
        usual = Link(self.edge_ms if EDGE in (a, b) else self.core_ms)
        return self.exceptions.get((min(a, b), max(a, b)), usual)

    @property
    def commit_ms(self) -> float:
        """The least time of a write at its leader."""
        return self.core_ms + self.sync_ms

    @property
    def busy_commit_ms(self) -> float:
        """The same among other writes, whose sync is half done on average."""
        return self.commit_ms + self.sync_ms / 2

    @property
    def edge_commit_ms(self) -> float:
        """The least time of a write from the edge."""
        return self.edge_ms + self.commit_ms
