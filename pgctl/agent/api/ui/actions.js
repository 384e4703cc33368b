// The buttons and their dialog, which shows what an action would do before it asks. It also shows the command to type.

const ACTIONS = {
  switchover: {
    title: name => `Make ${name} the leader?`,
    yes: "Switch over",
    forecast: name => `switchover?candidate=${encodeURIComponent(name)}`,
    send: name => ["POST", "switchover", {leader: known.overview.leader, candidate: name}],
    command: (scope, name) => command("switchover", scope, "--candidate", name),
  },
  restart: {
    title: name => `Restart the server of ${name}?`,
    yes: "Restart",
    forecast: name => `restart?member=${encodeURIComponent(name)}`,
    send: name => ["POST", `restart?member=${encodeURIComponent(name)}`, {}],
    command: (scope, name) => command("restart", scope, name),
  },
  reload: {
    title: name => `Have ${name} read its configuration again?`,
    yes: "Reload",
    told: ["Sessions continue. Settings that need a restart are listed afterwards."],
    send: name => ["POST", `reload?member=${encodeURIComponent(name)}`, {}],
    command: (scope, name) => command("reload", scope, name),
  },
  pause: {
    title: () => `Pause ${known.overview.scope}?`,
    yes: "Pause",
    told: ["Servers are started, stopped and promoted only on request.", "If the leader fails, no standby takes over."],
    send: () => ["POST", "pause", {}],
    command: scope => command("pause", scope),
  },
  resume: {
    title: () => `End the maintenance mode of ${known.overview.scope}?`,
    yes: "Resume",
    told: ["The agents start, stop and promote servers again, at once where that is due."],
    send: () => ["DELETE", "pause", {}],
    command: scope => command("resume", scope),
  },
}

const button = (action, name, text) => make("button", {type: "button", "data-action": action, "data-member": name}, text)

function actionButtons({name, answers}) {
  if (known.failures || !answers) return null
  const {leader, leads, takeover, members} = known.overview
  const standby = leads && name !== leader && takeover?.members.some(each => each.name === name)
  return make("div", {class: "actions"},
    standby && members.length > 1 && button("switchover", name, "Make leader…"),
    button("restart", name, "Restart…"), button("reload", name, "Reload…"))
}

function clusterAction() {
  if (known.failures || !known.overview.takeover) return null
  return known.overview.pause ? button("resume", "", "Resume…") : button("pause", "", "Pause…")
}

const dialog = document.querySelector("dialog")

/** Opens the dialog that confirms an action, fills in its forecast, and sends the request if the user agrees. */
async function question(kind, name) {
  const action = ACTIONS[kind], {scope, may} = known.overview
  const draw = (told, answer, ready) => {
    const able = ready && may === "operate"
    const typed = [make("span", {}, able ? "Or type:" : "Type this on a host of the cluster:"),
      make("code", {tabindex: "0"}, action.command(scope, name))]
    const login = ["To do it here, ", make("a", {href: `${agent}login`}, "log in as an operator"), "."]
    renew(dialog, make("dialog", {"aria-labelledby": "question", open: dialog.open && "open"},
      make("h2", {id: "question"}, action.title(name)), told,
      ready && make("div", {class: "command"}, typed),
      ready && may === "log in" && make("p", {class: "answer"}, login),
      answer && make("p", {class: "answer", role: "status"}, answer),
      make("div", {class: "buttons"},
        able && make("button", {type: "button", class: "main", id: "yes"}, action.yes),
        make("button", {type: "button", id: "close"}, able ? "Cancel" : "Close"))))
  }
  draw(make("p", {}, "Asking the members…"))
  dialog.showModal()
  const plain = () => [action.told.map(text => make("p", {}, text)), true]
  const [told, possible] = action.forecast ? await foretold(action.forecast(name)) : plain()
  draw(told, "", possible)
  dialog.querySelector("#yes")?.addEventListener("click", async () => {
    draw(told, "Requested. This page continues to show the state of the cluster.")
    draw(told, await send(...action.send(name)))
  }, {once: true})
}

/** Asks the agent what an action would do. Returns the elements that say so, and whether the action is possible. */
async function foretold(path) {
  try {
    const {document: found} = await ask(path)
    if (!found) return [make("p", {}, "The DCS has not been read yet."), false]
    const steps = found.steps.map(text => make("p", {}, text))
    const objections = found.problems.map(text => make("p", {class: "bad"}, icon("bad"), ` ${sentence(text)}`))
    if (objections.length) return [make("div", {}, make("p", {}, "Not possible now:"), objections), false]
    const costs = [found.writes_wait, found.could_be_lost].map(text => make("p", {}, make("strong", {}, text)))
    return [make("div", {}, steps, costs), true]
  } catch {
    return [make("p", {class: "bad"}, "The agent does not say what that would do."), false]
  }
}

/** Sends the request for an action, and returns the member's answer as a sentence. */
async function send(method, path, body) {
  try {
    const options = {method, headers: {"Content-Type": "application/json"}, body: JSON.stringify(body)}
    const answer = await fetch(agent + path, options)
    const text = await answer.text()
    return answer.ok ? sentence(/^[{[]/.test(text) || !text ? "done" : text) : `Refused: ${sentence(text)}`
  } catch {
    return "No answer came. Check the members before you request it again."
  }
}

document.addEventListener("click", ({target}) => {
  const {action, member} = target.closest("[data-action]")?.dataset ?? {}
  if (action) question(action, member)
  if (target.id === "close") dialog.close()
})
