"""Runs the checks of the web pages in Chromium, which pages/run.js describes. Each run starts a broker itself.

    tools/test conformance/pages/web_pages.py
    tools/test -k pages_narrow
"""
import shutil

import pytest

from harness import need
from sources import TIME_LIMIT, npm_packages, with_ports

pytestmark = [pytest.mark.pages, TIME_LIMIT]

RUNS = {"pages_wide": ["looks right: wide"], "pages_narrow": ["looks right: narrow"], "pages_flow": ["flow"],
        "pages_overview": ["overview"], "pages_night": ["night"], "pages_oauth": ["oauth"],
        "pages_on_call": ["questions", "message_lists"], "pages_changes": ["changes", "place"],
        "pages_messages": ["message_actions"], "pages_policies": ["policies"], "pages_objects": ["objects"],
        "pages_administration": ["administration"],
        "pages": ["units", "walks", "acts", "retry_rules", "links", "schedules", "streams", "cluster", "guards"]}


@pytest.fixture
def pages():
    if not shutil.which("chromium"):
        need("chromium-headless-shell")
    return npm_packages("pages")


@pytest.mark.parametrize("name", RUNS)
def test(name, pages, report):
    report.run(["node", "run.js", *RUNS[name]], cwd=pages, env=with_ports(40))
