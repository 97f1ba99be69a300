"""Hooks of Schemathesis. A node calls the servers that a body names, so each becomes the test's own on loopback."""

import os

import schemathesis

SERVER = os.environ["API_TARGET"]
REPLACEMENTS = {"server": SERVER, "servers": [SERVER]} | dict.fromkeys(["url", "token_url", "jwks_url"], f"http://{SERVER}/")


def confined(value):
    if isinstance(value, dict):
        return {name: REPLACEMENTS.get(name) or confined(field) for name, field in value.items()}
    if isinstance(value, list):
        return [confined(item) for item in value]
    return value


@schemathesis.hook
def before_call(context, case, kwargs):
    if case.path == "/api/v1/request" and isinstance(case.body, dict):
        # No device answers, so each valid request takes its whole timeout.
        case.body["timeout_seconds"] = 1
    if "/integrations/" in case.path or "/providers/" in case.path:
        # Broken JSON comes as bytes, in which no server can be replaced.
        case.body = b"{" if isinstance(case.body, bytes) else confined(case.body)
