"""Requests and answers as a release of format 7 has sent them, in both directions."""

import json
from pathlib import Path

import pytest

from pgctl.agent.api.validation.request import AcceptedCommand
from pgctl.agent.shared.command_queue import Reply
from pgctl.backup import operations as backup
from pgctl.model.features import backups
from pgctl.model.values import json_values
from pgctl.pair import operations as pair
from pgctl.rest import operations as core
from pgctl.rest.operation import DryRun
from pgctl.setup import operations as setup
from pgctl.upgrade import operations as upgrade
from tests.unit.agent import all_handlers
from tests.unit.agent.api_requests import send

NAMED = {name: each for module in (core, backup, pair, setup, upgrade) for name, each in vars(module).items()}
NAMED |= {f"ROTATE {step}": each for step, each in setup.ROTATE.items()}


def recorded(name):
    lines = (Path(__file__).parent / "released" / "format-7" / name).read_text().splitlines()
    return [pytest.param(NAMED[operation], *rest, id=operation) for operation, *rest in map(json.loads, lines)]


def as_understood(body):
    """Returns the fields that make a difference to an agent of that release."""
    fields = {name: value for name, value in (body or {}).items() if value and (name, value) != ("which", "first")}
    return fields | ({"timeout": 120} if fields.get("timeout") == "2min" else {})


@pytest.mark.parametrize(("operation", "method", "path", "body"), recorded("requests.jsonl"))
def test_a_request_is_understood_and_is_sent_as_it_was(operation, method, path, body):
    handler, request = all_handlers.read(method, path, body)
    assert handler.operation is operation
    assert as_understood(json.loads(json.dumps(operation.write_request(request)))) == as_understood(body)


@pytest.mark.parametrize(("operation", "body"), recorded("answers.jsonl"))
def test_an_answer_is_understood_and_is_sent_with_all_its_fields(operation, body):
    sent = json.loads(json_values.dump(operation.write_answer(operation.read_answer(json.dumps(body)))))
    assert {name: sent[name] for name in body} == body
    assert operation is not backup.CHECK_ARCHIVE or sent == body, "that client decides by which fields there are"
    assert operation.read_answer("<html>") is None


@pytest.mark.parametrize(("operation", "method", "path", "body"), recorded("requests.jsonl"))
def test_a_field_of_any_type_is_accepted_or_refused(operation, method, path, body):
    for name in body or ():
        for value in (None, True, -1, 1e300, "", "x", [], [[]], {}, {"a": [1]}):
            outcome = send(method, path, {**body, name: value})
            assert isinstance(outcome, AcceptedCommand) or outcome.status in (200, 400, 409, 422)


@pytest.mark.parametrize(
    ("path", "body", "text"),
    [
        ("/upgrade", {"to": 17, "cancel": "perhaps"}, "cancel should be true or false"),
        ("/upgrade", {"way": "back", "dry_run": "perhaps"}, "dry_run should be true or false"),
        ("/backup", {"which": "third"}, "which should be one of first, second"),
        ("/backup", {"kind": 1}, "kind should be one of full, incremental, restore test"),
        ("/backup-repository", {"step": "drop"}, "step should be one of check, create, install, share"),
    ],
)
def test_a_wrong_verb_or_choice_is_refused_and_taken_for_no_other(path, body, text):
    assert send("POST", path, body) == Reply(400, text)


def test_members_errors_are_stored_as_they_were():
    stored = '{"member_errors":["db2: pgbackrest: not found","db3: no keys"]}'
    state = backups.read(stored)
    assert state.first.member_errors == {"db2": "pgbackrest: not found", "db3": "no keys"}
    assert json_values.dump(backups.to_mapping(state)) == stored


def test_a_dry_run_is_known_by_its_body_or_its_verb():
    assert upgrade.RESTART_AGENT.is_dry_run(DryRun(True)) and upgrade.CHECK_ROLLBACK.is_dry_run(DryRun())
    assert not upgrade.RESTART_AGENT.is_dry_run(DryRun()) and not upgrade.FINISH.is_dry_run(None)
