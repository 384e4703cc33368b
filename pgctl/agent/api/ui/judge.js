// What to say first, and what else is wrong. All of it comes from the agent's overview.

const SCARCE = 0.1  // of a disk

/** {level, text, facts, command, on}: the answer to whether writes work. `on`: the host to type the command at. */
function verdict() {
  const {writes, leader, leads, scope, store_read: read, standby_cluster: follows} = known.overview
  if (known.failures) return unanswered()
  if (follows) {
    const text = leads ? "Standby cluster: well" : "Standby cluster: no leader"
    const facts = [`It accepts no writes, because it follows another cluster. ${leading()}`, takeover()]
    return {level: leads ? worst() : "bad", text, facts}
  }
  if (writes.work) return {level: worst(), text: "Writes: yes", facts: [sentence(writes.why), leading(), takeover()]}
  const since = writes.since ? `, since ${clock(writes.since)}` : ""
  const why = writes.since ? `For ${span(ago(writes.since))}: ${writes.why}.` : sentence(writes.why)
  const before = leader && !leads && `${leader} was the last leader.`
  const next = read ? command("explain", scope) : ""
  return {level: "bad", text: `Writes: no${since}`, facts: [why, [before, takeover()].filter(Boolean).join(" ")], command: next}
}

function unanswered() {
  const {name = location.host, members = []} = known.overview ?? {}
  const last = known.answered
  const since = last && `Since ${clock(last)}, ${span(ago(last))} ago. What stands below is from then.`
  const others = members.length > 1 && "The names below lead to the other members' pages."
  const text = `The agent of ${name} ${known.problem ? "refuses to answer" : "does not answer"}`
  return {level: "gone", text, facts: [known.problem, since, others], command: "systemctl status pgctl-agent", on: name}
}

function leading() {
  const {leader, leads, last_change: change} = known.overview
  if (!leads) return leader ? `There is no leader. The last one was ${leader}.` : "There is no leader."
  const since = change && (change.to ?? change.member) === leader && Date.parse(change.at)
  return since ? `${leader} has been the leader since ${clock(change.at)}, for ${span(ago(change.at))}.` : `${leader} is the leader.`
}

/** Who could, and why the others could not. */
function takeover() {
  const {leads, writes, pause, store_read: read, takeover: found, own, name} = known.overview
  if (!found) return ""
  const able = found.members.filter(each => !each.why).map(each => each.name)
  const unable = found.members.filter(each => each.why).map(each => `${each.name} cannot: it ${each.why}.`)
  if (!found.members.length) return "There is no standby that could take over."
  if (pause) return "No standby takes over in maintenance mode."
  if (!read) return "No standby takes over while the DCS cannot be read."
  const within = found.within_s === undefined ? "" : ` within ${span(found.within_s)}`
  const who = !able.length ? "No standby can take over."
    : leads && writes.work ? `${list(able, "or")} takes over if the leader fails.`
    : `${list(able, "or")} can take over${within}.`
  const waits = !leads && able.includes(name) && own.reason && `${name} waits: ${own.reason}.`
  return [who, ...unable, waits].filter(Boolean).join(" ")
}

const worst = () => findings().some(each => each.level !== "note") || !couldTakeOver() ? "warn" : "good"
const couldTakeOver = () => (known.overview.takeover?.members ?? []).some(each => !each.why)

/** What else is wrong, the worst first. */
function findings() {
  const {scope, name, members = [], problems = [], pause, scheduled_switchover: planned, own, store_read: read} = known.overview
  if (known.failures) return []
  const found = []
  if (own.cycle_age_s > 20 && !own.cut) {
    const facts = [`Its last cycle ended ${span(own.cycle_age_s)} ago.`]
    found.push({level: "bad", text: `The agent of ${name} is stuck`, facts, command: "systemctl restart pgctl-agent", on: name})
  } else if (!read) {
    const since = known.overview.store_read_at && `It was read last at ${clock(known.overview.store_read_at)}.`
    const mode = own.failsafe && "Failsafe mode: the leader continues while all members agree."
    found.push({level: "bad", text: `${name} cannot read the DCS`, facts: [own.cut, [since, mode].filter(Boolean).join(" ")]})
  }
  if (pause) {
    const facts = ["Servers are started, stopped and promoted only on request."]
    found.push({level: "warn", text: `${scope} is in maintenance mode`, facts, command: command("resume", scope)})
  }
  for (const {member, problem} of problems) if (member && !said(member)) found.push(trouble(member, problem))
  for (const {name, problem} of known.overview.votes?.each ?? []) {
    if (problem) found.push({level: "warn", text: `etcd on ${name} does not answer`, command: "systemctl status pgctl-etcd", on: name})
  }
  for (const {name, disk} of members) {
    for (const [what, {free, total}] of Object.entries(disk ?? {})) {
      if (free < SCARCE * total) found.push({level: "warn", text: `${name} has ${bytes(free)} of ${bytes(total)} left for ${what}`})
    }
  }
  const waiting = members.filter(each => each.pending_restart).map(each => each.name)
  if (waiting.length) {
    const text = `Changed parameters wait for a restart of ${list(waiting, "and")}`
    found.push({level: "note", text, command: command("restart", scope, "--pending")})
  }
  if (planned) found.push({level: "note", text: `A switchover${planned.to ? ` to ${planned.to}` : ""} is planned for ${planned.at}`})
  const order = ["bad", "warn", "note"]
  return found.sort((a, b) => order.indexOf(a.level) - order.indexOf(b.level))
}

/** The first lines name this one already. */
function said(name) {
  const {writes, leader, members = []} = known.overview
  return name === leader && (!writes.work || writes.why) && members.some(each => each.name === name && !each.answers)
}

function trouble(name, problem) {
  const {scope, members} = known.overview
  const [text, ...more] = problem.startsWith(`${name}: `)
    ? [`${name} reports a problem`, problem.slice(name.length + 2)]
    : problem.replace(/^the /, "The ").split(": ")
  const answers = members.some(each => each.name === name && each.answers)
  const how = answers ? {command: command("explain", scope, name)} : {command: "systemctl status pgctl-agent", on: name}
  return {level: "warn", text, facts: [more.join(": ")], ...how}
}
