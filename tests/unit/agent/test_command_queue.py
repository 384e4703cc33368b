"""Commands from the REST API to the loop."""

import select

from pgctl.agent.shared.command_queue import MAX_WAITING, Command, CommandQueue, Reply
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.rest.operation import NO_BODY, Level, Operation


def command(path: str) -> Command:
    return Command(Operation("POST", path, Level.OPERATE, NO_BODY, str), None, lambda reply: None)


def test_it_wakes_the_loop_and_gives_commands_in_turn() -> None:
    wakeup = Wakeup()
    command_queue = CommandQueue(wakeup)
    assert command_queue.put(command("/reload")) and command_queue.put(command("/restart"))
    assert select.select([wakeup], [], [], 0)[0]
    assert [command_queue.take().operation.path for _ in range(2)] == ["/reload", "/restart"]
    assert command_queue.take() is None and command_queue.empty
    wakeup.close()


def test_a_full_queue_refuses_and_takes_again_once_one_is_taken() -> None:
    wakeup = Wakeup()
    command_queue = CommandQueue(wakeup)
    assert all(command_queue.put(command("/reload")) for _ in range(MAX_WAITING))
    assert not command_queue.put(command("/restart"))
    command_queue.take()
    assert command_queue.put(command("/restart"))
    wakeup.close()


def test_a_reply_is_plain_text_unless_told() -> None:
    assert Reply(200, "<b>").content_type.startswith("text/plain")
