"""`GET /ui`: the cluster as a web page, which gets its data from this agent's REST API.

It is assembled at the first request, from the files that `ui` had at the agent's start. Its Content Security Policy names
its own script and style by their digests, so a browser runs and loads nothing else, whatever a name or a message holds.
"""

import base64
import hashlib
import re
from functools import cache
from pathlib import Path

from pgctl.agent.shared.command_queue import Reply

HTML = "text/html; charset=utf-8"


_SCRIPTS = ("words.js", "judge.js", "show.js", "actions.js", "ask.js")
_FILES = {name: (Path(__file__).with_name("ui") / name).read_bytes() for name in ("page.html", "style.css", *_SCRIPTS)}


@cache
def reply() -> Reply:
    """The page and its headers."""
    text = _read("page.html")
    text = text.replace("<style></style>", f"<style>\n{_read('style.css')}</style>")
    text = text.replace("<script></script>", f'<script>\n"use strict"\n{"".join(map(_read, _SCRIPTS))}</script>')
    policy = "; ".join((
        "default-src 'none'",
        f"script-src {_digest(text, 'script')}",
        f"style-src {_digest(text, 'style')}",
        "connect-src 'self'",
        "img-src data:",  # its icon
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
    ))  # fmt: skip
    headers = {
        "Content-Security-Policy": policy,
        "X-Content-Type-Options": "nosniff",
        "Referrer-Policy": "no-referrer",
        "Cache-Control": "no-cache",
    }
    return Reply(200, text, HTML, headers)


def _read(name: str) -> str:
    return _FILES[name].decode()


def _digest(text: str, element: str) -> str:
    """The digest of the only element of this name, as CSP Level 3 defines it."""
    _, content, _ = re.split(f"</?{element}>", text)
    return f"'sha256-{base64.b64encode(hashlib.sha256(content.encode()).digest()).decode()}'"
