"""Writes and reads an access file, with which the command line reaches a cluster from outside its hosts. Pure.

It is a configuration file whose section `access` has the agents' URLs, the CA's certificate and a token.
"""

import json
import re
import textwrap

from pgctl.config.reader import Reader
from pgctl.config.sections import CtlSection
from pgctl.model.stored import access_grants

_URL = r"https?://(\[[\w:.%]+\]|[\w.-]+)(:\d+)?(/\S*)?"
"""An agent's URL, such as `https://db1:8008` or `https://[2001:db8::1]:8008/patroni`."""
_DAMAGED_FILE_HINT = "Copy the whole file again, or get a new one on a member: `pgctl access new NAME`."


def write(scope: str, section: CtlSection, comment: str) -> str:
    """Returns the text of an access file with the section's agents, its token and its way of verifying the agents."""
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
    """Returns `section` with the values of the document's section `access`, if any. Problems are added to the reader."""
    if "access" not in reader.document:
        return section
    token = reader.text("access.token").strip()
    if not access_grants.is_token(token):
        reader.report("access.token", "is missing or incomplete", _DAMAGED_FILE_HINT)
    agents = reader.texts("access.agents")
    if not agents or not all(re.fullmatch(_URL, url) for url in agents):
        reader.report("access.agents", "must be a list of URLs, such as https://192.0.2.1:8008", _DAMAGED_FILE_HINT)
    return section._replace(agents=agents, token=token, cacert_text=reader.text("access.ca"))
