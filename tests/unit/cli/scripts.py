"""A script for each of the core's commands that change something, with fake agents that carry it out."""

from pgctl.model.settings.proxy_setting import READ_CHECK
from pgctl.model.values import merge
from tests.unit.cli.agent_replies import DONE, hand_over
from tests.unit.cli.fake_cluster import BUDGET, OPTIME
from tests.unit.cli.troubles import Script

SCHEDULE = {"schedule": "2099-01-01T00:00:00+00:00"}


def role(name):
    return "primary" if name == "a" else "replica"


def carry_out_all(prod):
    """Has the agents carry out the core's requests at once. `prod.done` gets a word for each."""
    prod.done = []
    fields = {name: {} for name in "abc"}

    def change(name, word, answer=(200, "done"), **changed):
        def carry_out(_):
            prod.done.append(f"{word} {name}")
            fields[name] |= changed
            prod.member(name, role(name), **fields[name])
            return answer

        return carry_out

    def patch_settings(body):
        config, _ = merge.patch_settings(prod.get("config"), body)
        prod.put("config", config)
        for name in "abc":
            fields[name]["pause"] = bool(config.get("pause"))
            prod.member(name, role(name), **fields[name])
        return 200, config

    def switch_over(body):
        if "scheduled_at" not in body:
            return hand_over(prod)(body)
        prod.put("failover", {"leader": "a", "member": "b", "scheduled_at": body["scheduled_at"]})
        return 202, "Switchover scheduled"

    def restart(name):
        immediately = change(name, "restart", DONE, state="running")

        def schedule(body):
            return change(name, "schedule", (202, "Restart scheduled"), scheduled_restart={"schedule": body["schedule"]})(
                body
            )

        return lambda body: (schedule if "schedule" in body else immediately)(body)

    def stop(name):
        return lambda body: (200, "") if body.get("dry_run") else change(name, "stop", state="stopped")(body)

    for name in "abc":
        prod.agent(name).answers |= {
            ("PATCH", "/config"): patch_settings,
            ("POST", "/switchover"): switch_over,
            ("POST", "/failover"): switch_over,
            ("DELETE", "/switchover"): lambda _: prod.put("failover", {}) or (200, "scheduled switchover deleted"),
            ("POST", "/restart"): restart(name),
            ("DELETE", "/restart"): change(name, "flush"),
            ("POST", "/stop"): stop(name),
            ("POST", "/reload"): change(name, "reload", (202, "in effect")),
            ("POST", "/reinitialize"): change(name, "reinit"),
            ("POST", "/forget"): change(name, "forget", (200, "forgotten")),
            ("POST", "/notify"): change(name, "notify", (200, {"sent": True})),
        }


def given(*changes):
    def prepare(prod):
        carry_out_all(prod)
        for change in changes:
            change(prod)

    return prepare


def paused(prod, **fields):
    prod.put("config", {"ttl": 30, "pause": True})
    for name in "abc":
        prod.member(name, role(name), pause=True, **fields)


def c_is_lost(prod):
    prod.store.delete("members/c", budget=BUDGET)
    prod.put("status", {"optime": OPTIME, "retain_slots": ["a", "b", "c"]})


def runs_pgctl(prod, name="a"):
    prod.agent(name).answers["GET", "/patroni"][1].update(pgctl={"version": "1.0.1"})


def drains(prod, *, is_drained=False):
    def mark(is_marked):
        prod.put("drains", {"b": {"until": 2**33}} if is_marked else {})
        prod.member("b", pgctl={"drained": is_marked})
        runs_pgctl(prod, "b")

    def answer(body):
        if body["step"] in ("begin", "end") and not body.get("dry_run"):
            mark(body["step"] == "begin")
        prod.done.append(body["step"])
        return 200, {"left": 0, "interrupted": 0, "holds_address": False, "balancers": []}

    mark(is_drained)
    prod.agent("b").answers |= {("POST", "/drain"): answer, ("GET", READ_CHECK): (200, {})}


def has_done(*words):
    return lambda prod: set(words) <= set(prod.done)


def b_leads(prod):
    return prod.store.snapshot(budget=BUDGET).items["leader"].value == "b"


SCRIPTS = (
    Script("switchover b", given(), b_leads),
    Script("switchover b --no-wait", given(), b_leads),
    Script("switchover b --scheduled +2h", given(), lambda prod: bool(prod.get("failover"))),
    Script("failover b", given(), b_leads),
    Script("restart", given(), has_done("restart a", "restart b", "restart c")),
    Script("restart b c --scheduled +2h", given(), has_done("schedule b", "schedule c")),
    Script("reload", given(), has_done("reload a", "reload b", "reload c")),
    Script("reinit b", given(), has_done("reinit b")),
    Script("drain b", given(drains), has_done("complete")),
    Script("undrain b", given(lambda prod: drains(prod, is_drained=True)), lambda prod: not prod.get("drains")),
    Script("pause --wait", given(), lambda prod: prod.get("config").get("pause")),
    Script("resume", given(paused), lambda prod: not prod.get("config").get("pause")),
    Script("edit-config -s loop_wait=5", given(), lambda prod: prod.get("config")["loop_wait"] == 5),
    Script("flush restart", given(lambda prod: prod.member("b", scheduled_restart=SCHEDULE)), has_done("flush b")),
    Script(
        "flush switchover",
        given(lambda prod: prod.put("failover", {"leader": "a", "scheduled_at": SCHEDULE["schedule"]})),
        lambda prod: not prod.get("failover"),
    ),
    Script("stop", given(), has_done("stop a", "stop b", "stop c")),
    Script("start", given(lambda prod: paused(prod, state="stopped")), lambda prod: not prod.get("config").get("pause")),
    Script("forget c", given(c_is_lost), has_done("forget a")),
    Script("remove prod --yes --confirm-leader a", given(), lambda prod: not prod.stored()),
    Script(
        "notify --test",
        given(runs_pgctl, lambda prod: prod.put("config", {"notify": {"url": "http://127.0.0.1:9/"}})),
        has_done("notify a"),
    ),
)
