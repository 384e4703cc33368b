"""The marked commands of README, guide and how-to; and how their output gets into the pages.

A mark holds for all `console` blocks up to the next one of its page:

    <!-- rehearse: NAME gap=3 alerts=failover,degraded loses=60 omits=Backups -->
    <!-- not rehearsed: REASON -->

`gap` is the longest time without a commit, and `loses` that of the writes which may be lost, in seconds. An alert with `?`
may be sent any number of times. `omits` is the first word of the label of a line that is not recorded, because the
rehearsal's cluster has something that the reader's has not. A command's comment may say `on every host`,
`on db2 and db3 too`, `until "WORDS"` or `exits with N`.

Recording replaces only whole output. A command without output stays so, and so does output that a line `...` has shortened.
To have a new command's output recorded, write any line below it.
"""

import os
import re
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).parents[2]
HOSTS = ("db1", "db2", "db3")
LAPTOP = "laptop"
"""A fourth host, which is no member."""
STANDBY_HOSTS = ("dr1", "dr2", "dr3")
OLD = "old"
"""The host of a plain server."""
STAGING = "staging"
NUMBERS = {LAPTOP: 4, OLD: 4, STAGING: 4} | {host: number for number, host in enumerate((*HOSTS, *STANDBY_HOSTS), 1)}
"""Which host of scripts/hosts.sh plays each of them."""
EVENTS = ("failover", "degraded", "down", "test")
TARGET = r"--to (\"[^\"]*\"|'[^']*'|\S+)"


@dataclass
class Command:
    host: str
    text: str
    comment: str
    end: int
    """The index of the page's first line after it."""
    indent: str
    shown: list[str] = field(default_factory=list)
    """The output that the page has."""
    printed: str | None = None
    """The output of this run."""
    target: str | None = None
    """The recovery target of this run."""

    @property
    def hosts(self):
        if re.search(r"\bon (every|each) host|\bon all hosts", self.comment):
            return STANDBY_HOSTS if self.host in STANDBY_HOSTS else HOSTS
        others = re.search(r"\bon (db\d(?: and db\d)?) too", self.comment)
        return (self.host, *(others[1].split(" and ") if others else ()))

    @property
    def until(self):
        return found[1] if (found := re.search(r'until "(.+)"', self.comment)) else ""

    @property
    def status(self):
        return int(found[1]) if (found := re.search(r"exits with (?:status )?(\d+)", self.comment)) else 0


@dataclass
class Section:
    page: Path
    name: str
    gap: float = 2.0
    loses: float = 0.0
    alerts: tuple[str, ...] = ()
    omits: str = ""
    commands: list[Command] = field(default_factory=list)


def pages():
    root = Path(os.environ.get("MANUAL", ROOT))
    return [root / "README.md", *sorted(root.glob("docs/guide/*.md")), *sorted(root.glob("docs/how-to/*.md"))]


def read(page):
    """The page's sections; marks with one name make one. Raises ValueError for a wrong mark, or a command without one."""
    sections, section, marked, in_block, command = {}, None, False, False, None
    for index, line in enumerate(page.read_text().splitlines()):
        words, where = line.strip(), f"{page.name}:{index + 1}"
        prompt = re.fullmatch(rf"(\s*)(d[br]\d|{LAPTOP}|{OLD}|{STAGING})# (.*?)(?:\s+# (.*))?", line)
        if words.startswith("```"):
            in_block, command = words == "```console", None
        elif words.startswith("<!--") and "rehears" in words:
            section, marked = _mark(words, page, sections, where), True
        elif prompt and not (marked and in_block):
            raise ValueError(
                f"{where}: this command needs a `console` block, and a mark before it: see {Path(__file__).name}"
            )
        elif prompt and section:
            if prompt[2] not in NUMBERS:
                raise ValueError(f"{where}: the rehearsal has no host {prompt[2]}")
            command = Command(prompt[2], prompt[3], prompt[4] or "", index + 1, prompt[1])
            section.commands.append(command)
        elif words.startswith("$ "):
            command = None
        elif command and command.text.endswith("\\"):
            command.text, command.end = f"{command.text}\n{words}", index + 1
        elif command:
            command.shown.append(words)
    if empty := [name for name, each in sections.items() if not each.commands]:
        raise ValueError(f"{page.name}: {empty[0]} has no command")
    return list(sections.values())


def _mark(text, page, sections, where):
    if re.fullmatch(r"<!-- not rehearsed: \S.* -->", text):
        return None
    alert = f"(?:{'|'.join(EVENTS)})\\??"
    option = rf" (?:gap|loses)=\d+(?:\.\d+)?| alerts={alert}(?:,{alert})*| omits=\w+"
    found = re.fullmatch(rf"<!-- rehearse: ([a-z0-9-]+)((?:{option})*) -->", text)
    if not found:
        raise ValueError(f"{where}: this is no mark: see {Path(__file__).name}")
    section = sections.setdefault(found[1], Section(page, found[1]))
    for key, value in (each.split("=") for each in found[2].split()):
        if key == "alerts":
            section.alerts = tuple(value.split(","))
        elif key == "omits":
            section.omits = value
        else:
            setattr(section, key, float(value))
    return section


def record(page, played):
    """Puts these sections' output below the commands for which the page shows their whole output."""
    ran = {(each.name, n, command.text): command for each in played for n, command in enumerate(each.commands)}
    places = [
        (command, ran.get((each.name, n, command.text)), each.omits)
        for each in read(page)
        for n, command in enumerate(each.commands)
    ]
    lines = page.read_text().splitlines()
    for command, run, omits in sorted(places, key=lambda place: -place[0].end):
        if not run or run.printed is None:
            continue
        if command.shown and "..." not in command.shown:
            new = [(command.indent + line).rstrip() for line in _without(omits, run.printed).splitlines()]
            lines[command.end : command.end + len(command.shown)] = new
        if run.target:
            lines[command.end - 1] = re.sub(TARGET, run.target, lines[command.end - 1])
    page.write_text("".join(f"{line}\n" for line in lines))


def _without(label, output):
    """Returns the output without the line whose label begins so, and without the indented lines that continue it."""
    return re.sub(rf"^{label}[\w ]*:.*\n?(?: +.*\n?)*", "", output, flags=re.MULTILINE) if label else output
