"""Which of a DCS's servers is asked, and for how long."""

import pytest

from pgctl.dcs import etcd_options
from pgctl.dcs.endpoints import Endpoints
from pgctl.primitives.errors import NoReply, NotSent, StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.unit.agent.fakes import FakeClock, eventually
from tests.unit.dcs.manual_clock import ManualClock

FAR, LOCAL, OTHER = "http://far.test:2379", "http://127.0.0.1:2379", "http://other.test:2379"


def refuse(url, timeout):
    raise NotSent("refused")


def test_an_agent_learns_members_from_a_list_too_but_not_from_proxies():
    def learns(agent, **more):
        return etcd_options.read_options("etcd3", {"hosts": ["a", "b"], **more}, is_agent=agent).learn_members

    assert learns(True) and not learns(True, use_proxies=True) and not learns(False)


def test_learnt_servers_do_not_shorten_the_time_of_the_first():
    endpoints = Endpoints("etcd", (FAR, LOCAL, OTHER), FakeClock())
    endpoints.learn(["http://a:1", "http://b:1", "http://c:1"])
    assert endpoints.ask(lambda url, timeout: timeout, budget=Seconds(3), repeatable=True) == 1


def test_five_servers_give_the_first_as_long_as_three_and_the_last_is_still_asked():
    clock, timeouts = ManualClock(), []

    def only_the_last_answers(url, timeout):
        timeouts.append(timeout)
        if url != "e":
            clock.sleep(timeout)
            raise NoReply("no answer in time")

    Endpoints("etcd", "abcde", clock).ask(only_the_last_answers, budget=Seconds(27), repeatable=True)
    assert timeouts == pytest.approx([9, 6, 4, 4, 4])


def test_servers_that_dns_has_named_stay_while_it_is_silent():
    found = [(FAR,)]
    endpoints = Endpoints("etcd", (), FakeClock(), lambda budget: found.pop() if found else refuse("", budget))
    with pytest.raises(NotSent):
        endpoints.ask(refuse, budget=Seconds(3), repeatable=True)
    assert endpoints.ask(lambda url, timeout: url, budget=Seconds(3), repeatable=True) == FAR


def test_the_local_server_comes_first_again_once_it_answers():
    clock, tried = FakeClock(), []
    endpoints = Endpoints("etcd", (FAR, LOCAL, OTHER), clock)
    for _ in range(2):
        endpoints.return_to_local(lambda url, timeout: tried.append(url) or refuse(url, timeout))
    assert eventually(lambda: tried == [LOCAL]) and endpoints.urls[0] == FAR
    clock.sleep(Seconds(10))
    endpoints.return_to_local(lambda url, timeout: None)
    assert eventually(lambda: endpoints.urls == (LOCAL, FAR, OTHER))


def test_servers_that_are_all_slow_get_more_than_their_share_until_they_are_quick_again():
    clock = ManualClock()
    endpoints = Endpoints("etcd", (FAR, LOCAL, OTHER), clock)

    def answering_in(seconds):
        def call(url, timeout):
            clock.sleep(min(seconds, timeout))
            if timeout < seconds:
                raise NoReply("no answer in time")
            return timeout

        return endpoints.ask(call, budget=Seconds(3), repeatable=True)

    with pytest.raises(NoReply):
        answering_in(1.5)
    assert [answering_in(1.5), answering_in(1.5), answering_in(0.01), answering_in(0.01)] == [2, 2, 2, 1]


def test_a_server_that_hangs_and_takes_the_whole_budget_is_not_asked_first_again():
    clock, asked = ManualClock(), []
    endpoints = Endpoints("etcd", (FAR, LOCAL, OTHER), clock)

    def hang(url, timeout):
        asked.append(url)
        clock.sleep(timeout)
        raise NoReply("no answer in time")

    for _ in range(9):
        with pytest.raises(NoReply):
            endpoints.ask(hang, budget=Seconds(3), repeatable=True)
    assert set(asked[-3:]) == {FAR, LOCAL, OTHER}


def test_the_error_names_each_server_and_the_majority_and_not_only_the_last_one_to_fail():
    def call(url, timeout):
        raise NoReply(f"{url} hangs") if url == LOCAL else NotSent(f"{url} is off")

    clock = FakeClock()
    with pytest.raises(StoreUnreachable) as raised:
        Endpoints("etcd", (FAR, OTHER, LOCAL), clock).until_answered(call, clock.now() + 3, repeatable=True)
    assert raised.value.detail == f"{LOCAL} hangs; {FAR} is off; {OTHER} is off"
    assert "majority" in raised.value.hint
