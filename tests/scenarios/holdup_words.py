"""What a scenario says of things that hold up a promotion or a commit, beside the words of `reader`.

replay blocked                                 after `server`: its replay waits for a query
replay delayed 3600                            or for recovery_min_apply_delay
"""

from dataclasses import replace


def replay(draft, words):
    blockers = ("a query (pid 7)",) if words.flag("blocked") else ()
    draft.server = replace(draft.server, replay_blockers=blockers, delayed_by=words.number("delayed") or 0.0)


READERS = {"replay": replay}
