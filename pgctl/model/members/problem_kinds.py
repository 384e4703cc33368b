"""The kinds of problem that a member reports in its key, so that no reader has to recognize a sentence. Values only."""

from enum import StrEnum


class ProblemKind(StrEnum):
    """The values are published. A reader must expect others, and problems without a kind."""

    NOT_SERVING = "not serving"
    WRAPAROUND = "wraparound"
    FULL_DISK = "full disk"
    RESTORED = "restored"
    NEEDS_DECISION = "needs decision"
    ABANDONED_DATA = "abandoned data"
    FAILURE = "failure"
    NAME = "name"
    NEXT_START = "next start"
    FAILED_START = "failed start"
    SLOW_REPLAY = "slow replay"
    HELD_REPLAY = "held replay"
    SLOW_STANDBY = "slow standby"
    OUTDATED_DCS = "outdated DCS"
    LOST_SLOT = "lost slot"
    UNREADY_SLOT = "unready slot"
    REJECTED_PARAMETER = "rejected parameter"
