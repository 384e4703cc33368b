"""Members' explanations as text: first what holds for the whole cluster, then each member."""

from collections.abc import Mapping, Sequence

from pgctl.model.values import json_values
from pgctl.primitives.units import show_duration

Explanation = Mapping[str, object]


def summary(explanations: Sequence[Explanation]) -> tuple[str, ...]:
    """Returns lines that say if the cluster is paused, has no leader, or cannot read its DCS."""
    answered = [explanation for explanation in explanations if "rule" in explanation]
    lines = []
    if any(explanation.get("pause") is True for explanation in answered):
        lines.append("The cluster is paused: servers are started, stopped and promoted only on request.")
    without_store = [explanation for explanation in answered if explanation.get("cut")]
    if without_store and len(without_store) == len(answered):
        lines.append(f"No member that answers can read the DCS ({text(without_store[0], 'cut')}).")
        lines.append("Without it no member can be promoted; a primary continues while its lease lasts.")
    elif without_store:
        names = ", ".join(str(explanation["name"]) for explanation in without_store)
        lines.append(f"{names}: the agent cannot read the DCS ({text(without_store[0], 'cut')}).")
    elif answered and all("leader" in explanation and explanation["leader"] is None for explanation in answered):
        lines += _without_leader(explanations, answered)
    return tuple(lines)


def _without_leader(explanations: Sequence[Explanation], answered: Sequence[Explanation]) -> list[str]:
    longest = max((json_values.seconds(explanation.get("leaderless_s")) or 0.0 for explanation in answered), default=0.0)
    since = f", for {show_duration(longest)}" if longest else ""
    former = {text(explanation, "former_leader") for explanation in answered}
    silent = sorted(former - {str(explanation["name"]) for explanation in explanations} - {""})
    gone = "".join(f" {name} was the last leader, and is unreachable." for name in silent)
    return [
        f"There is no leader{since}.{gone} Why each member is not promoted:",
        *(f"  {explanation['name']}: {reason(explanation)}" for explanation in explanations),
    ]


def reason(explanation: Explanation) -> str:
    """Returns the rule's sentence and its reason, or the problem of a member that does not answer."""
    sentence, detail = text(explanation, "sentence") or text(explanation, "problem"), text(explanation, "reason")
    return f"{sentence} ({detail})" if detail else sentence


def text(explanation: Explanation, key: str) -> str:
    return str(explanation.get(key) or "")


def duration(explanation: Explanation, key: str, *, compact: bool = False) -> str:
    value = json_values.seconds(explanation.get(key))
    return "" if value is None else show_duration(value, compact=compact)


def listed(explanation: Explanation, key: str) -> str:
    return ", ".join(json_values.texts(explanation.get(key)))


def notes(explanation: Explanation) -> tuple[str, ...]:
    """The job that a member is running, and what failed last."""
    name = explanation["name"]
    lines = []
    job = json_values.mapping(explanation.get("job"))
    if job and not job.get("ended"):
        spent = f" for {duration(job, 'for_s')}" if duration(job, "for_s") else ""
        lines.append(f"{name}: {job.get('name')}{spent}: {job.get('progress') or 'under way'}")
    if explanation.get("last_failure"):
        lines.append(f"{name}: last failure: {explanation['last_failure']}")
    if explanation.get("cut"):
        lines.append(f"{name}: the DCS cannot be read: {explanation['cut']}")
    shown = (explanation.get("last_failure"), explanation.get("problem"))
    lines += [f"{name}: {each}" for each in json_values.texts(explanation.get("problems")) if each not in shown]
    return tuple(lines)


def in_full(explanation: Explanation, *, earlier: bool) -> tuple[str, ...]:
    """Returns one member's explanation: its rule, since when, why, and with `earlier` its tasks and earlier rules."""
    name = str(explanation["name"])
    if "rule" not in explanation:
        return (f"{name}: {text(explanation, 'problem')}",)
    timeline = f"timeline {explanation['timeline']}" if explanation.get("timeline") else ""
    waits, since = duration(explanation, "next_look_s"), duration(explanation, "since_s")
    parts = {
        "rule": f"{text(explanation, 'rule')}  {text(explanation, 'sentence')}",
        "reason": text(explanation, "reason"),
        "because": listed(explanation, "facts").replace("_", " "),
        "since": f"{since} ago" if since else "",
        "server": ", ".join(filter(None, (text(explanation, "server"), timeline, text(explanation, "problem")))),
        "data": _data(json_values.fields(explanation.get("data"))),
        "leader": _leader(explanation),
        "lease": f"{duration(explanation, 'lease_left_s')} left" if explanation.get("lease_left_s") else "",
        "own file": f"overrides the cluster's {listed(explanation, 'overrides')}" if explanation.get("overrides") else "",
        "next": f"polls again in {waits}, or when something changes" if waits else "",
    }
    return (
        f"{name}  {text(explanation, 'role')}, {text(explanation, 'state')}",
        *(f"  {label:<7} {value}" for label, value in parts.items() if value),
        *(f"  {line.removeprefix(f'{name}: ')}" for line in notes(explanation)),
        *(_tasks(explanation) if earlier else ()),
        *(_earlier_rules(explanation) if earlier else ()),
    )


def _data(data: Explanation) -> str:
    evidence = text(data, "evidence")
    return text(data, "verdict") + (f": it {evidence}" if evidence else "")


def _tasks(explanation: Explanation) -> list[str]:
    tasks = json_values.rows(explanation.get("tasks"))
    lines = ["  Tasks:"] if tasks else []
    for task in tasks:
        outcome = "failed" if task.get("error") else "postponed" if task.get("postponed") else "ran"
        phrases = {"running_s": "running for {}", "ended_ago_s": f"{outcome} {{}} ago", "next_s": "next in {}"}
        times = [phrase.format(duration(task, key)) for key, phrase in phrases.items() if duration(task, key)]
        reason = task.get("error") or task.get("postponed")
        why = f": {reason}" if reason else ""
        lines.append(f"    {text(task, 'name'):<18} {', '.join(times) or 'not needed'}{why}")
    return lines


def _earlier_rules(explanation: Explanation) -> list[str]:
    rules = json_values.rows(explanation.get("passed_over"))
    lines = ["  Earlier rules, and why each did not apply:"] if rules else []
    for rule in rules:
        lines.append(f"    {text(rule, 'rule')}  {text(rule, 'sentence')}".rstrip())
        lines.append(f"      {text(rule, 'because') or 'it does not hold: ' + text(rule, 'failed')}")
    return lines


def _leader(explanation: Explanation) -> str:
    if explanation.get("cut"):
        return f"not known: the DCS cannot be read ({explanation['cut']})"
    if "leader" not in explanation:
        return ""
    since = duration(explanation, "leaderless_s")
    return str(explanation["leader"]) if explanation["leader"] else f"none{f', for {since}' if since else ''}"
