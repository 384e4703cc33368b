"""Builds the request that delivers an alert to each kind of webhook, and interprets the answer. It does no I/O.

An alert quotes text that pgctl does not control, such as names and error messages. So each format wraps the alert in a way
that keeps the receiver from turning such text into markup, a link or an @mention.
"""

import re
from urllib.parse import parse_qsl, unquote, urlsplit

from pgctl.model.settings.setting_types import Notify, WebhookFormat
from pgctl.model.values import json_values
from pgctl.primitives import quoting
from pgctl.verdict.alerts import Alert

_FORMAT_BY_DOMAIN = {
    "chat.googleapis.com": WebhookFormat.GOOGLE_CHAT,
    "discord.com": WebhookFormat.DISCORD,
    "discordapp.com": WebhookFormat.DISCORD,
    "logic.azure.com": WebhookFormat.TEAMS,
    "api.powerplatform.com": WebhookFormat.TEAMS,
    "webhook.office.com": WebhookFormat.TEAMS,
}
_DISCORD_MAX_CHARS = 1900
"""Discord refuses a message of more than 2000 characters, and the code block adds some."""
_ANSWER_MAX_CHARS = 300
_REFUSALS_WITH_200 = r"OK \((not found|rate limited)\)|Webhook message delivery failed"
"""Matches the refusals that come with the status 200: `OK (...)` from Healthchecks, and the other one from Teams."""


def format_of(target: Notify) -> WebhookFormat:
    """Returns the format that the setting names, or else the one that the webhook's host is known to need."""
    if target.format:
        return WebhookFormat(target.format)
    parts = urlsplit(target.url)
    if parts.path.endswith("/slack"):  # at such a URL Discord accepts Slack's format, which is our JSON
        return WebhookFormat.JSON
    for domain, webhook_format in _FORMAT_BY_DOMAIN.items():
        if f".{parts.hostname}".endswith(f".{domain}"):  # the domain itself, or a subdomain
            return webhook_format
    return WebhookFormat.JSON


def request(target: Notify, alert: Alert) -> tuple[str, dict[str, object]]:
    """Returns the URL and the body of the request that delivers an alert to a webhook."""
    match format_of(target):
        case WebhookFormat.JSON:
            details = {"event": alert.kind, "cluster": alert.cluster, "message": alert.text}
            return target.url, {"text": _code_block(alert.text), "pgctl": details}
        case WebhookFormat.GOOGLE_CHAT:
            return target.url, {"text": _code_block(alert.text)}
        case WebhookFormat.DISCORD:
            text = alert.text if len(alert.text) <= _DISCORD_MAX_CHARS else f"{alert.text[:_DISCORD_MAX_CHARS]}..."
            return _with_wait_parameter(target.url), {"content": _code_block(text), "allowed_mentions": {"parse": []}}
        case WebhookFormat.TEAMS:
            return target.url, _adaptive_card(alert.text)


def _code_block(text: str) -> str:
    """Wraps the text in a Markdown code block, and replaces the characters that could end the block or begin a mention."""
    inert = text.replace("`", "'").replace("<", "\u2039")  # an angle quotation mark
    return f"```\n{inert}\n```"


def _with_wait_parameter(url: str) -> str:
    """Adds `wait=true`, without which Discord also reports success for a message that it does not save."""
    query = urlsplit(url).query
    if "wait" in dict(parse_qsl(query)):
        return url
    separator = "&" if query else "?"
    return f"{url}{separator}wait=true"


def _adaptive_card(text: str) -> dict[str, object]:
    """Returns a message for Teams. Unlike a TextBlock, a TextRun is not read as Markdown."""
    lines = [
        {"type": "RichTextBlock", "spacing": "None", "inlines": [{"type": "TextRun", "text": line, "fontType": "Monospace"}]}
        for line in text.splitlines()
    ]
    card = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": lines,
        "msteams": {"width": "Full"},
    }
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": None, "content": card}
    return {"type": "message", "attachments": [attachment]}


def is_delivered(status: int, body: str) -> bool:
    """Returns whether an answer confirms the delivery. Some receivers refuse with the status 200."""
    says_no = json_values.fields(json_values.load(body)).get("ok") is False  # as Uptime Kuma does
    return 200 <= status < 300 and not says_no and not re.match(_REFUSALS_WITH_200, body)


def show_answer(url: str, status: int, body: str) -> str:
    """Returns a receiver's answer as one short line, without any part of the URL's path or query.

    The URL is a secret, and an error page often repeats it.
    """
    parts = urlsplit(url)
    query_values = [pair.partition("=")[2] or pair for pair in parts.query.split("&")]  # without "=", the whole pair
    url_pieces = parts.path.split("/") + query_values
    secrets = {*url_pieces, *map(unquote, url_pieces)}
    line = " ".join(quoting.without_secrets(body, secrets).split())
    return f"{status} {line[:_ANSWER_MAX_CHARS]}{'...' if len(line) > _ANSWER_MAX_CHARS else ''}".rstrip()
