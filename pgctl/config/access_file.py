"""Writes and reads an access file: a configuration for the command line with the section `access`. Pure."""

import json
import re
import textwrap

from pgctl.config.reader import Reader
from pgctl.config.sections import CtlSection
from pgctl.model.stored import access_grants

_URL = r"https?://(\[[\w:.%]+\]|[\w.-]+)(:\d+)?(/\S*)?"
_DAMAGED = "Copy the whole file again, or get a new one on a member: `pgctl access new NAME`."


def write(scope: str, section: CtlSection, comment: str) -> str:
    """Returns the file. Of the section it takes the agents, the token, and how the agents are verified."""
    lines = [f"# {line}" for line in comment.splitlines()]
    lines.append(f"scope: {json.dumps(scope, ensure_ascii=False)}")
    if section.insecure:
        lines.append("ctl: {insecure: true}")
    elif section.verify == "ca":
        lines.append("ctl: {verify: ca}")
    lines += ["access:", f"  agents: {json.dumps(section.agents)}"]
    if section.cacert_text:
        lines += ["  ca: |", textwrap.indent(section.cacert_text.strip(), "    ")]
    lines.append(f"  token: {section.token}")  # last, so that a file that was cut short is noticed
    return "".join(f"{line}\n" for line in lines)


def read(reader: Reader, section: CtlSection) -> CtlSection:
    """Returns the section with the values of `access`, if there is one. Problems are added to the reader."""
    if "access" not in reader.document:
        return section
    token = reader.text("access.token").strip()
    if not access_grants.is_token(token):
        reader.report("access.token", "is missing or incomplete", _DAMAGED)
    agents = reader.texts("access.agents")
    if not agents or not all(re.fullmatch(_URL, url) for url in agents):
        reader.report("access.agents", "must be a list of URLs, such as https://192.0.2.1:8008", _DAMAGED)
    return section._replace(agents=agents, token=token, cacert_text=reader.text("access.ca"))
