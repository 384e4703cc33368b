// Draws the page from `known` (see ask.js), again after each answer of the agent.

const LEAST_TOP = 16 * 1024 * 1024  // bytes: the lag chart's scale reaches at least one WAL segment, so a small lag looks small
const SPAN = 600  // seconds
const MOST_EVENTS = 12
const MOST_IN_A_ROW = 4  // events of one kind whose sentences are shown
/** The kinds of event whose names do not speak for themselves. */
const HEADINGS = {recorded: "first seen", lead: "leader lock", unfulfilled: "not carried out", gone: "left", pause: "paused", resume: "resumed"}
const CHANGES = ["recorded", "bootstrap", "switchover", "failover", "promotion", "lead"]  // of the leader

/** Returns an element with its attributes and children. Text is never parsed as HTML, and falsy children are left out. */
function make(name, attributes, ...children) {
  const drawn = name === "svg" || name === "path"
  const made = drawn ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name)
  for (const [key, value] of Object.entries(attributes)) if (value) made.setAttribute(key, value)
  made.append(...children.flat().filter(Boolean).map(each => each instanceof Node ? each : visible(String(each))))
  return made
}

/** Makes `old` like `wanted`, and touches only what differs: what was selected or has the focus keeps it. */
function renew(old, wanted) {
  if (old.nodeName !== wanted.nodeName) return old.replaceWith(wanted)
  if (old instanceof Text) return old.data === wanted.data || (old.data = wanted.data)
  for (const {name} of [...old.attributes]) if (!wanted.hasAttribute(name)) old.removeAttribute(name)
  for (const {name, value} of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value)
  const children = [...wanted.childNodes]
  while (old.childNodes.length > children.length) old.lastChild.remove()
  children.forEach((child, place) => old.childNodes[place] ? renew(old.childNodes[place], child) : old.append(child))
}

/** The icon of each level. They differ in shape, and not only in colour. */
const SHAPES = {
  good: "M8 0a8 8 0 1 0 0 16A8 8 0 0 0 8 0ZM6.9 11.9 3.2 8.2l1.3-1.3 2.4 2.4 4.7-4.7 1.3 1.3Z",
  warn: "M8 .6 16 15H0ZM7.1 5.6v4.8h1.8V5.6ZM7.1 11.6v1.8h1.8v-1.8Z",
  bad: "M4.7 0h6.6L16 4.7v6.6L11.3 16H4.7L0 11.3V4.7ZM5 3.7 3.7 5l3 3-3 3L5 12.3l3-3 3 3 1.3-1.3-3-3 3-3L11 3.7l-3 3Z",
  gone: "M8 0a8 8 0 1 0 0 16A8 8 0 0 0 8 0ZM8 2a6 6 0 1 1 0 12A6 6 0 0 1 8 2ZM5 7.1v1.8h6V7.1Z",
  note: "M8 0a8 8 0 1 0 0 16A8 8 0 0 0 8 0ZM7.1 7v5.5h1.8V7ZM7.1 3.5v1.8h1.8V3.5Z",
}
const SIGNS = {good: "✓", warn: "!", bad: "✕", gone: "?"}
const COLOURS = {good: "#1f9d55", warn: "#e08e00", bad: "#d93025", gone: "#8a929c"}

function icon(level, fill = "currentColor") {
  const shape = make("path", {d: SHAPES[level], fill, "fill-rule": "evenodd"})
  return make("svg", {class: `icon ${level}`, viewBox: "0 0 16 16", "aria-hidden": "true"}, shape)
}

function show() {
  const found = verdict(), {scope, name} = known.overview ?? {}
  const seen = name && `as ${name} sees it, ${clock(known.answered)}`
  // Only the headline is read out when it changes; the seconds below it change all the time.
  const headline = make("div", {role: "status"}, make("h1", {}, icon(found.level), make("span", {}, found.text)))
  const place = make("p", {class: "place quiet"}, make("span", {}, make("b", {}, scope ?? "")), make("span", {}, seen ?? ""))
  renew(document.querySelector("header"), make("header", {class: found.level}, place, headline, details(found), lastChange()))
  const [urgent, notes] = [false, true].map(wanted => findings().filter(each => (each.level === "note") === wanted))
  const planned = [switchover()].filter(Boolean).map(each => ({...each, level: "note"}))
  renew(document.querySelector("main"), make("main", {}, findingList([...planned, ...urgent]), memberTable(), store(), findingList(notes), eventTable()))
  renew(document.querySelector("footer"), make("footer", {}, doing()))
  document.title = visible(`${SIGNS[found.level]} ${scope ? `${scope}: ` : ""}${found.text}`)
  const drawn = new XMLSerializer().serializeToString(icon(found.level, COLOURS[found.level]))
  renew(document.querySelector("link"), make("link", {rel: "icon", href: `data:image/svg+xml,${encodeURIComponent(drawn)}`}))
}

function findingList(found) {
  const items = found.map(each => make("li", {}, icon(each.level), make("p", {}, make("strong", {}, each.text)), details(each)))
  return items.length > 0 && make("ul", {class: "findings"}, items)
}

/** A paragraph in which what stands in backquotes is a command. */
const prose = text => make("p", {}, text.split("`").map((part, place) => place % 2 ? make("code", {}, part) : part))

function details({facts = [], command, on, remedy = "", cause = ""}) {
  if (remedy.startsWith("pgctl ")) [command, remedy] = [remedy, ""]
  const fix = remedy && prose(`To do: ${remedy}`)
  const place = on && make("span", {}, `on ${on}:`)
  const typed = command && make("div", {class: "command"}, place, make("code", {tabindex: "0"}, command))
  const quoted = cause.split("\n").filter(Boolean).map(line => make("p", {}, make("samp", {}, line)))
  return [...quoted, ...facts.filter(Boolean).map(prose), fix, typed]
}

/** Returns a paragraph about the last change of leader, however long ago that was. */
function lastChange() {
  const change = known.overview?.last_change
  if (!change) return null
  const when = Date.parse(change.at) ? `, ${span(ago(change.at))} ago` : ""
  return make("p", {class: "quiet"}, `Last change of leader${when}: ${change.text}`)
}

// --- members ---

/** Returns a table with explicit ARIA roles, which it would lose when it is laid out as a grid, as on a phone. */
function table(name, title, headings, rows, action) {
  const heads = headings.map(([text, kind]) => make("th", {scope: "col", role: "columnheader", class: kind}, text))
  return make("section", {}, make("div", {class: "title"}, make("h2", {id: name}, title), action),
    make("table", {class: name, role: "table", "aria-labelledby": name},
      make("thead", {role: "rowgroup"}, make("tr", {role: "row"}, heads)),
      make("tbody", {role: "rowgroup"}, rows)))
}

const row = (kind, head, ...cells) =>
  make("tr", {role: "row", class: kind}, make("th", {scope: "row", role: "rowheader"}, head), cells)

/** `label` stands before the value where there is no room for headings. */
const cell = (kind, label, ...children) => make("td", {role: "cell", class: kind, "data-label": label}, ...children)

function memberTable() {
  const {members = []} = known.overview ?? {}
  if (!members.length) return null
  const most = Math.max(LEAST_TOP, ...members.flatMap(each => each.lag_record ?? []).map(([, size]) => size ?? 0))
  const headings = [["Member"], ["State"], ["Behind"], ["Last 10 min", "chart"], ["Disk free"], ["Slots hold"], ["Last backup"], [""]]
  return table("members", "Members", headings, members.map(each => memberRow(each, most)), clusterAction())
}

/** Returns a paragraph about etcd's members, if etcd runs on the cluster's own hosts. */
function store() {
  const {text} = known.overview?.votes ?? {}
  return text ? make("p", {class: "quiet"}, text) : null
}

function memberRow(member, most) {
  const {name, role = "", state, answers, host, port, tags = {}, timeline, disk, wal_kept: kept, primary} = member
  const {pending_restart: waits, silent_s: silent, last_backup: backup, replay_lag: lag, lag_record: past = []} = member
  const plain = value => typeof value === "string" ? value : JSON.stringify(value)
  const notes = Object.entries(tags).map(([tag, value]) => `${tag}: ${plain(value)}`)
  const place = make("small", {}, [host && `${host}:${port}`, ...notes].filter(Boolean).join(", "))
  const behind = !primary && typeof lag === "number"
  const seconds = past.at(-1)?.[2]
  const free = Object.entries(disk ?? {}).map(([what, room]) =>
    make("span", {}, bytes(room.free), make("small", {}, `of ${bytes(room.total)}${what === "data" ? "" : `, ${what}`}`)))
  const lasted = silent ? ` for ${member.silent_at_least ? "at least " : ""}${span(silent)}` : ""
  const told = answers ? state || "unknown" : `unreachable${lasted}`
  const job = [role && role[0].toUpperCase() + role.slice(1).replaceAll("_", " "),
    timeline && `timeline ${timeline}`, waits && "restart pending"].filter(Boolean).join(", ")
  const backedUp = backup === null ? "none" : `${span(ago(new Date((backup ?? 0) * 1000).toISOString()))} ago`
  const much = kept?.size > 4 * LEAST_TOP
  const drawn = past.length > 1 && !primary
  return row(answers ? "" : "silent", [make("span", {class: "name"}, link(member)), place],
    cell("state", "", icon(levelOf(member)), ` ${told}`, make("small", {}, job)),
    behind ? cell("number", "Behind", bytes(lag), seconds > 0 && make("small", {}, span(seconds))) : cell("number"),
    drawn ? cell(past.some(each => each[1]) ? "chart" : "chart flat", "Last 10 min", chart(past, most)) : cell("chart"),
    free.length ? cell("number", "Disk free", free) : cell("number"),
    kept ? cell("number", "Slots hold", bytes(kept.size), much && make("small", {}, kept.slot)) : cell("number"),
    backup === undefined ? cell("number") : cell("number", "Last backup", backedUp),
    cell("last", "", actionButtons(member)))
}

function levelOf({name, answers, primary}) {
  if (known.failures) return "gone"
  if (!answers) return "bad"
  if (name === known.overview.leader && !primary && !known.overview.standby_cluster) return "bad"
  return known.overview.verdict.findings.some(each => each.member === name && each.impact !== "advice") ? "warn" : "good"
}

/** To the member's own page, which helps when this one's agent is gone. A proxy that has a path for each member names them
 * there, and the other's name leads to the other; else its own address does.
 */
function link({name, api_url: url}) {
  const me = known.overview.name
  if (name === me) return name
  const path = agent.split("/"), place = path.lastIndexOf(encodeURIComponent(me))
  if (place > 2) {
    path[place] = encodeURIComponent(name)
    return make("a", {href: `${path.join("/")}ui`}, name)
  }
  const [host] = /^https?:\/\/[^/?#]+/.exec(url ?? "") ?? []
  return host ? make("a", {href: `${host}/ui`, rel: "noreferrer"}, name) : name
}

function chart(past, most) {
  const width = 600, height = 40
  const x = age => (width * (1 - age / SPAN)).toFixed(1)
  const y = size => (height * (1 - size / most)).toFixed(1)
  const lines = unbroken(past)
  const path = line => `M${line.map(([age, size]) => `${x(age)} ${y(size)}`).join("L")}`
  const highest = place => Math.max(0, ...lines.flat().map(each => each[place] ?? 0))
  const label = `at most ${bytes(highest(1))}, ${span(highest(2))}`
  return [make("svg", {viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", role: "img", "aria-label": label},
    make("path", {class: "floor", d: `M0 ${height}H${width}`}),
    make("path", {class: "area", d: lines.map(line => `${path(line)}V${height}H${x(line[0][0])}Z`).join("")}),
    make("path", {d: lines.map(path).join("")})), highest(1) > 0 && make("small", {}, label)]
}

/** Splits the points of a chart into separate lines wherever the lag is unknown. */
function unbroken(points) {
  const lines = [[]]
  for (const point of points) {
    if (point[1] === null) lines.push([])
    else lines.at(-1).push(point)
  }
  return lines.filter(line => line.length)
}

// --- events ---

function eventTable() {
  const rows = grouped(known.events).slice(-MOST_EVENTS).reverse().map(eventRow)
  return rows.length > 0 && table("events", "What happened", [["What"], ["When"], ["Details"]], rows)
}

/** Groups consecutive events of one kind, so that they take one row. Changes of leader are never grouped. */
function grouped(events) {
  const groups = []
  for (const event of events) {
    const last = groups.at(-1)
    if (last && last[0].what === event.what && !CHANGES.includes(event.what)) last.push(event)
    else groups.push([event])
  }
  return groups
}

function eventRow(group) {
  const {at, what} = group.at(-1), heading = HEADINGS[what] ?? what
  const members = new Set(group.map(each => each.member).filter(Boolean)).size
  const again = ["joined", "gone"].includes(what) && members > 1 ? `${members} members ${heading}` : `${heading}, ${group.length} times`
  const sentences = [...new Set(group.map(each => each.text).reverse())].slice(0, MOST_IN_A_ROW)
  const time = Date.parse(at)
  return row(CHANGES.includes(what) ? "major" : "", group.length === 1 ? heading : again,
    cell("when", "", time ? `${span(ago(at))} ago` : "", make("small", {}, time ? clock(at) : at)),
    cell("details", "", sentences.map(text => make("div", {}, text))))
}

/** What this member's agent is busy with, and where to read why. */
function doing() {
  if (!known.overview) return []
  const {scope, own: {name, job}} = known.overview
  const busy = job && !job.ended && `The agent of ${name} has been running the job "${job.name}" for ${span(job.for_s)}`
  return [
    busy && make("p", {}, `${busy}${job.progress ? ` (${job.progress})` : ""}.`),
    prose(`\`${command("explain", scope)}\` shows what each agent is doing, and why.`),
    make("p", {}, "Times are by the clocks of the members."),
  ]
}
