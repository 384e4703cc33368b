"""The configuration on the page about passwords is one that the agent takes."""

import re
from pathlib import Path

import yaml

from pgctl.config import check, sample, secret_files
from pgctl.model.values import merge

PAGE = (Path(__file__).parents[2] / "docs" / "how-to" / "secrets.md").read_text()


def test_the_page_names_keys_that_there_are() -> None:
    document = yaml.safe_load(sample.sample(new_password=lambda: "secret"))
    _, text = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)
    changed = merge.merge_patch(document, yaml.safe_load(re.sub("^   ", "", text, flags=re.MULTILINE)))[0]
    assert changed["postgresql"]["authentication"]["replication"]["previous_password"] == "the old one"
    assert check.problems(changed) == check.problems(document)


def test_the_page_names_a_file_that_is_read() -> None:
    text, _ = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)
    assert list(secret_files.named(yaml.safe_load(text)).values()) == ["/run/secrets/superuser"]
