"""A server's state as part of a sentence. The states themselves are Patroni's, and not all of them follow "is"."""

from pgctl.model.members.member import State

_PREDICATES: dict[str, str] = {
    State.INITIALIZING: "is initializing a new cluster",
    State.INITDB_FAILED: "failed to run initdb",
    State.RUNNING_CUSTOM_BOOTSTRAP: "is running its bootstrap script",
    State.CUSTOM_BOOTSTRAP_FAILED: "failed to run its bootstrap script",
    State.CREATING_REPLICA: "is being cloned",
    State.STARTING_AFTER_CUSTOM_BOOTSTRAP: "is starting after its bootstrap script",
    State.START_FAILED: "failed to start",
    State.RESTART_FAILED: "failed to restart",
    State.STOP_FAILED: "failed to stop",
    State.CRASHED: "has crashed",
    **dict.fromkeys(("", "unknown"), "is in an unknown state"),
}


def predicate(state: str | None) -> str:
    """What follows a member's name: `is stopped`, `failed to start`."""
    return _PREDICATES.get(state or "", f"is {state}")
