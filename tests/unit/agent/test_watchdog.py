"""The watchdog: pinged only where the reset comes before the lease's end, closed only when told."""

from pathlib import Path

import pytest

from pgctl.agent.fencing import watchdog as watchdogs
from pgctl.agent.fencing.watchdog import Watchdog, requested_timeout
from pgctl.agent.fencing.watchdog_devices import FileDevice, LinuxDevice
from pgctl.config.sections import WatchdogSection
from pgctl.model.settings.settings_table import NEW_CLUSTER
from pgctl.primitives.units import Instant
from tests.unit.agent.fakes import FakeClock, FakeWatchdog, FakeWatchdogDevice, fake_watchdog

TTL = 30.0


class WatchedLeader:
    def __init__(self, tmp_path: Path, mode: str = "automatic", margin: int = 5) -> None:
        self.clock, self.device, self.mark = FakeClock(), FakeWatchdogDevice(), tmp_path / "watchdog"
        self.watchdog: FakeWatchdog = fake_watchdog(self.device, self.clock, mode, str(tmp_path), margin)

    def extend(self, left: float, ttl: float = TTL) -> float:
        """Seconds for which the leader lock is believed, of a lease with so many left."""
        return self.watchdog.extend(Instant(self.clock.now() + left), ttl) - self.clock.now()


@pytest.fixture
def leader(tmp_path: Path) -> WatchedLeader:
    return WatchedLeader(tmp_path)


def test_it_is_opened_once_and_the_mark_names_it(leader: WatchedLeader) -> None:
    assert leader.watchdog.arm(TTL) is None and leader.watchdog.arm(TTL) is None
    assert leader.device.told == ["open", "timeout 25"]
    assert leader.mark.read_text() == "/dev/noted"
    assert leader.watchdog.lead_duration(TTL) == 22


def test_a_ping_only_where_the_reset_comes_before_the_end_of_the_lease(leader: WatchedLeader) -> None:
    """A reply that took six seconds leaves 24 s of the lease: the ping before it still counts."""
    leader.watchdog.arm(TTL)
    leader.clock.time += 8
    assert leader.extend(29.9) == 22 and leader.device.told[-1] == "ping"
    leader.clock.time += 8
    assert leader.extend(24) == 14 and leader.device.told.count("ping") == 1
    leader.clock.time += 1
    assert leader.extend(30) == 22 and leader.device.told.count("ping") == 2


def test_a_changed_ttl_changes_the_time_out(leader: WatchedLeader) -> None:
    leader.watchdog.arm(TTL)
    assert leader.extend(15, ttl=15) == 9 and leader.device.told[-1] == "timeout 10"
    assert leader.watchdog.lead_duration(15) == 9


@pytest.mark.parametrize(
    ("mode", "margin", "ttl", "seconds"),
    [
        ("automatic", 5, 30.0, 25),
        ("required", -1, 30.0, 15),
        ("automatic", 0, 30.0, 30),
    ],
)
def test_the_time_out(tmp_path: Path, mode: str, margin: int, ttl: float, seconds: int) -> None:
    leader = WatchedLeader(tmp_path, mode, margin)
    leader.watchdog.arm(ttl)
    assert f"timeout {seconds}" in leader.device.told


def test_off_opens_nothing(tmp_path: Path) -> None:
    leader = WatchedLeader(tmp_path, "off")
    assert leader.watchdog.arm(TTL) is None and not leader.watchdog.missing and leader.watchdog.unusable_reason(TTL) is None
    assert leader.extend(30) == 30 and leader.watchdog.lead_duration(TTL) == TTL
    leader.watchdog.close()
    assert leader.device.told == []


@pytest.mark.parametrize(("fault", "ttl", "word"), [("it does not exist", 30.0, "not exist"), ("", 8.0, "less than 5")])
@pytest.mark.parametrize("mode", ["automatic", "required"])
def test_one_that_cannot_be_used(tmp_path: Path, mode: str, fault: str, ttl: float, word: str) -> None:
    """Automatic goes on without; required says why."""
    leader = WatchedLeader(tmp_path, mode)
    leader.device.fault = fault
    required = mode == "required"
    assert (word in (leader.watchdog.arm(ttl) or "")) is required
    assert (word in (leader.watchdog.unusable_reason(ttl) or "")) is required
    assert leader.watchdog.missing is required and not leader.watchdog.open
    assert leader.device.told == []


@pytest.mark.parametrize("takes", [3, 60])
def test_a_device_that_takes_another_time_out_is_closed_again(tmp_path: Path, takes: int) -> None:
    """Shorter than agent and fence need, or so long that others may lead before the reset."""
    leader = WatchedLeader(tmp_path, "required")
    leader.device.takes = takes
    assert f"{takes} s in place of 25 s" in leader.watchdog.arm(TTL)
    assert leader.device.told == ["open", "timeout 25", "close"] and leader.watchdog.missing


def test_a_device_that_takes_a_little_less_will_do(leader: WatchedLeader) -> None:
    leader.device.takes = 20
    assert leader.watchdog.arm(TTL) is None and leader.watchdog.lead_duration(TTL) == 17


def test_a_ping_that_fails_is_no_ping(tmp_path: Path) -> None:
    leader = WatchedLeader(tmp_path, "required")
    leader.watchdog.arm(TTL)
    leader.clock.time += 8
    leader.device.broken = True
    assert leader.extend(30) == 25 - 8 - 3
    assert leader.watchdog.missing and leader.device.told[-1] == "abandon"
    leader.device.broken = False
    assert leader.watchdog.arm(TTL) is None and not leader.watchdog.missing


def test_closing_takes_the_mark_away_also_of_an_earlier_life(leader: WatchedLeader, tmp_path: Path) -> None:
    leader.watchdog.arm(TTL)
    again = WatchedLeader(tmp_path)
    again.watchdog.close()
    assert again.device.told == ["open", "close"] and not leader.mark.exists()
    leader.watchdog.close()
    assert leader.device.told[-1] == "close" and leader.watchdog.lead_duration(TTL) == TTL


def test_a_reload_closes_what_is_off(leader: WatchedLeader) -> None:
    leader.watchdog.arm(TTL)
    leader.watchdog.reconfigure(WatchdogSection("off", "/dev/noted"))
    assert leader.device.told[-1] == "close"
    assert leader.watchdog.arm(TTL) is None and not leader.watchdog.open


def test_the_testing_driver_notes_what_a_device_would_be_told(tmp_path: Path) -> None:
    path = tmp_path / "device"
    clock = FakeClock()
    section = WatchdogSection("required", str(path), "testing")
    assert "does not exist" in Watchdog(section, str(tmp_path), clock).arm(TTL)
    path.touch()
    own = Watchdog(section, str(tmp_path), clock)
    assert own.arm(TTL) is None
    own.extend(Instant(clock.now() + 30), TTL)
    own.close()
    assert path.read_text() == "open\ntimeout 25\nping\nV"


def test_what_is_no_device_is_not_used(tmp_path: Path) -> None:
    """The ioctls fail, and the mode decides what that means."""
    path = tmp_path / "device"
    path.touch()
    own = Watchdog(WatchdogSection("required", str(path)), str(tmp_path), FakeClock())
    assert str(path) in own.arm(TTL) and own.missing
    assert isinstance(watchdogs.make_device(WatchdogSection()), LinuxDevice)
    assert isinstance(watchdogs.make_device(WatchdogSection(driver="testing")), FileDevice)


@pytest.mark.parametrize(("ttl", "timeout"), [(30, 25), (10, 5), (NEW_CLUSTER["ttl"], 5)])
def test_the_default_margin_leaves_a_new_cluster_its_watchdog(ttl: int, timeout: int) -> None:
    assert requested_timeout(WatchdogSection(), ttl) == timeout
