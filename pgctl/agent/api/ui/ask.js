// Polls this agent for its overview every two seconds, keeps the answers in `known`, and has the page drawn again.

const EVERY = 2000  // ms between two questions
const PATIENCE = 5000  // ms for an answer

/** All that the page shows is made of this. */
const known = {
  overview: null, events: [],
  answered: 0, failures: 0, problem: "",
  ahead: 0,  // ms by which this browser's clock is ahead of the agent's
}

const agent = location.origin + location.pathname.replace(/ui\/?$/, "")

class Refusal extends Error {}

async function ask(path) {
  const answer = await fetch(agent + path, {cache: "no-store", signal: AbortSignal.timeout(PATIENCE)})
  const text = await answer.text()
  known.ahead = Date.now() - (Date.parse(answer.headers.get("Date")) || Date.now())
  try {
    return {document: JSON.parse(text)}
  } catch {
    if (answer.status === 503) return {document: null}  // nothing was read so far
    throw new Refusal(`It answers ${answer.status}: ${text}`)
  }
}

async function look(round) {
  try {
    known.overview = (await ask("overview")).document
    if (round % 5 === 0) known.events = (await ask("events")).document ?? known.events
    known.answered = new Date(Date.now() - known.ahead).toISOString()
    known.failures = 0
  } catch (error) {
    known.failures += 1
    known.problem = error instanceof Refusal ? error.message : ""  // a browser's words for "no connection" are of no help
  }
  setTimeout(look, known.failures === 1 ? EVERY / 2 : EVERY, round + 1)
  if (known.failures !== 1 || !known.answered) show()  // a single failure is not shown, but retried first
}

// With the keyboard as with one click: the command that has the focus is selected.
document.addEventListener("focusin", ({target}) => target.matches("code") && getSelection().selectAllChildren(target))
look(0)
