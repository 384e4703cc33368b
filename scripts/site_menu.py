"""A hook of MkDocs: the site's menu is the lists of docs/index.md, so that there is one table of contents."""

import re
from pathlib import Path


def on_config(config):
    _, *parts = re.split(r"^## ", (Path(config.docs_dir) / "index.md").read_text(), flags=re.MULTILINE)
    config.nav = [{"Contents": "index.md"}, *({part.partition("\n")[0]: _entries(part)} for part in parts)]


def _entries(part):
    return [{title: page} for title, page in re.findall(r"^(?:-|\d+\.) \[(.+?)\]\((.+?)\)", part, re.MULTILINE)]
