"""Only the codec knows the keys of the status body. All other code reads the typed report."""

import re

from tests.checks import source

CODEC = "model/documents/report_document.py"
OF_OTHER_DOCUMENTS = {"config/build.py", "model/stored/failsafe.py"}
KEY = '"(?:pgctl|patroni|xlog|received_location|sync_state|cluster_unlocked|dcs_last_seen|failed_trials)"'


def test_no_other_file_looks_up_a_key_of_the_status_body():
    lookup = re.compile(rf"\.get\({KEY}|[\w)]\[{KEY}\]|{KEY} (?:not )?in ")
    assert {file.path for file in source.package_files() if lookup.search(file.text)} - OF_OTHER_DOCUMENTS == {CODEC}
