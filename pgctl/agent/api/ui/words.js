// Numbers, times and names as people read them. Times are UTC, as `pgctl history --events` has them.

/** Formats a number with one decimal if it is below 10 and not whole, and else with none. */
const short = number => number.toFixed(number < 10 && !Number.isInteger(+number.toFixed(1)) ? 1 : 0)

function bytes(size) {
  let unit = 0
  for (; size >= 1024 && unit < 4; unit++) size /= 1024
  return `${short(size)}\xa0${["B", "kB", "MB", "GB", "TB"][unit]}`
}

function span(seconds) {
  if (seconds < 120) return `${short(seconds)}\xa0s`
  const [size, unit] = seconds < 7200 ? [60, "min"] : seconds < 172800 ? [3600, "h"] : [86400, "days"]
  return `${Math.round(seconds / size)}\xa0${unit}`
}

/** Seconds since then, by the agent's clock. */
const ago = time => Math.max(0, Math.round((Date.now() - known.ahead - Date.parse(time)) / 1000))

/** Formats a time in UTC. The date is included only if the time is at least a day ago. */
function clock(time) {
  const written = new Date(Date.parse(time)).toISOString()
  return `${ago(time) < 86400 ? written.slice(11, 19) : written.slice(0, 19).replace("T", " ")} UTC`
}

function list(names, last) {
  return names.length < 2 ? names.join("") : `${names.slice(0, -1).join(", ")} ${last} ${names.at(-1)}`
}

const sentence = text => text && `${text[0].toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? "" : "."}`

/** Returns a pgctl command line, with each word quoted for a shell if it needs that. */
function command(...words) {
  const quoted = words.map(word => /^[\w.,:@%+=/-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)
  return ["pgctl", ...quoted].join(" ")
}

/** Control characters are shown, as `pgctl` shows them: they could hide a name, or turn it round. */
function visible(text) {
  return text.replace(/[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]/g, sign => {
    const code = sign.charCodeAt(0).toString(16)
    return code.length > 2 ? `\\u${code}` : `\\x${code.padStart(2, "0")}`
  })
}
