"""Hooks of MkDocs, for `make docs-site`."""

import re
from pathlib import Path


def on_config(config):
    """The menu is the lists of docs/index.md, so that there is one table of contents."""
    _, *parts = re.split(r"^## ", (Path(config.docs_dir) / "index.md").read_text(), flags=re.MULTILINE)
    config.nav = [{"Contents": "index.md"}, *({part.partition("\n")[0]: _entries(part)} for part in parts)]


def on_page_markdown(markdown, **_):
    """Turns a link to the internals into its text. They are for contributors, who read them in the repository."""
    return re.sub(r"\[([^][]+)\]\((?:\.\./)?internals/[^)]*\)", r"\1", markdown)


def on_page_content(html, **_):
    """Makes each command bold, so that it stands out from its output. Pygments takes a line with `db1#` for output."""
    html = re.sub(r'(<span class="gp">\$ </span>)(.*)', r"\1<b>\2</b>", html)
    return re.sub(r'<span class="go">(\w+# )(.*?)</span>', r'<span class="gp">\1</span><b>\2</b>', html)


def _entries(part):
    return [{title: page} for title, page in re.findall(r"^(?:-|\d+\.) \[(.+?)\]\((.+?)\)", part, re.MULTILINE)]
