"""Each receiver of alerts gets the body that its documentation asks for, and its answer is understood."""

import pytest

from pgctl.model.settings import settings_document
from pgctl.model.settings.setting_types import Notify
from pgctl.verdict import receivers
from pgctl.verdict.alerts import Alert

MARKUP = "```\n<!channel> @everyone [click](https://example.org)"
ALERT = Alert("down", "prod", MARKUP)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("https://hooks.slack.com/services/T0/B0/x", "json"),
        ("https://chat.example.org/hooks/x", "json"),
        ("https://chat.googleapis.com/v1/spaces/A/messages?key=k&token=t", "google-chat"),
        ("https://Discord.com/api/webhooks/1/x", "discord"),
        ("https://discord.com/api/webhooks/1/x/slack", "json"),
        ("https://notdiscord.com/api/webhooks/1/x", "json"),
        ("https://prod-1.westus.logic.azure.com:443/workflows/1/triggers/manual/paths/invoke?sig=x", "teams"),
        ("https://default1.2.environment.api.powerplatform.com/powerautomate/automations/direct/workflows/1", "teams"),
    ],
)
def test_the_host_decides_the_format_unless_the_setting_does(url, expected):
    assert receivers.format_of(Notify(url)) == expected
    assert receivers.format_of(Notify(url, format="json")) == "json"


def test_an_unknown_format_is_refused_with_the_known_ones():
    (error,) = settings_document.errors({"notify": {"url": "https://example.org/x", "format": "Teams!"}})
    assert "json, teams, google-chat, discord" in error


def sent(name, alert=ALERT):
    return receivers.request(Notify("https://example.org/x?thread_id=1", format=name), alert)


def test_names_stay_text_in_slack_and_mattermost():
    _, body = sent("json")
    assert "<" not in body["text"] and body["text"].count("`") == 6
    assert body["pgctl"] == {"event": "down", "cluster": "prod", "message": MARKUP}


def test_google_chat_gets_no_field_that_it_does_not_know():
    assert sent("google-chat")[1] == {"text": sent("json")[1]["text"]}


def test_discord_gets_at_most_2000_characters_that_mention_nobody():
    url, body = sent("discord", ALERT._replace(text=MARKUP * 100))
    assert url == "https://example.org/x?thread_id=1&wait=true"
    assert len(body["content"]) <= 2000 and body["content"].count("`") == 6
    assert body["allowed_mentions"] == {"parse": []}


def test_teams_gets_an_adaptive_card_without_markdown():
    _, body = sent("teams")
    (attachment,) = body["attachments"]
    assert (body["type"], attachment["contentType"]) == ("message", "application/vnd.microsoft.card.adaptive")
    runs = [run for block in attachment["content"]["body"] for run in block["inlines"]]
    assert [(run["type"], run["text"]) for run in runs] == [("TextRun", line) for line in MARKUP.splitlines()]


@pytest.mark.parametrize(
    ("status", "body", "expected"),
    [
        (200, "OK", True),
        (202, "", True),
        (200, '{"ok": true}', True),
        (200, '{"text": "error: OK (not found)"}', True),
        (200, "OK (not found)", False),
        (200, "OK (rate limited)", False),
        (200, '{"ok": false, "msg": "Monitor not found or not active."}', False),
        (302, "", False),
        (410, "channel_is_archived", False),
    ],
)
def test_a_refusal_may_have_the_status_200(status, body, expected):
    assert receivers.is_delivered(status, body) is expected


def test_an_answer_is_one_short_line_without_the_secret_of_the_url():
    url = "https://example.org/api/s3cr3t?token=hush%3Dhush"
    shown = receivers.show_answer(url, 404, "Cannot POST\n/api/s3cr3t?token=hush%3Dhush, hush=hush " + "x" * 999)
    assert shown.startswith("404 Cannot POST /api/(hidden)?token=(hidden) (hidden) xxx") and len(shown) < 400
