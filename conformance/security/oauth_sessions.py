"""What the pages send to a provider at a login, a renewal and a logout, and when their sessions end.

conformance/pages/oauth.js has the cases that need a browser.
Run it with `tools/test conformance/security/oauth_sessions.py`.
"""
import json

import pytest

from harness import until
from harness.identity_provider import scopes
from token_rig import FIXTURES, Browser

pytestmark = pytest.mark.clients
globals().update(FIXTURES)

AUDIENCE = "https://localhost/mq"
STAFF = ["management"]


def offer_pages(site, **settings):
    site.provider.person = {"roles": ["staff"]}
    site.ready(**{"oauth_client_id": "pages", "oauth_pages_url": site.pages, "oauth_additional_scopes_keys": "roles",
                  "oauth_aliases": "staff = tag:management", **settings})
    return site.provider


def answer_with(provider, change):
    """`change` gets the request and the login's request, and returns further members of the token endpoint's answer."""
    provider.answers["/token"] = lambda form: (200, provider.tokens_for(form) | change(
        form, json.loads(form.get("code") or form["refresh_token"])))


def renewed_session(site, **options):
    """Returns a browser whose first token was short, once it has the second."""
    provider, usual = site.provider, site.provider.answers.get("/token")
    for seconds in 2, 8, 32:   # On a busy machine, a short token may have ended before it arrives.
        def answer(form):
            provider.person |= {"seconds": seconds if "code" in form else 3600,
                                "roles": ["staff"] if "code" in form else ["staff", scopes("tag:monitoring")]}
            return usual(form) if usual else (200, provider.tokens_for(form))
        provider.answers["/token"] = answer
        if site.tags_in(browser := site.log_in(**options)):
            break
    until(lambda: "monitoring" in site.tags_in(browser), "the session is renewed", pause_s=0.1)
    return browser


def test_the_id_token_must_have_the_nonce_of_its_login(site):
    provider = offer_pages(site)
    assert site.tags_in(site.log_in()) == STAFF
    for nonce in provider.last["/authorize"]["nonce"], None:
        answer_with(provider, lambda *_: {"id_token": provider.token(aud="pages", nonce=nonce)})
        browser = site.log_in()
        assert site.tags_in(browser) is None and "nonce" in site.problem_in(browser)


@pytest.mark.parametrize("without", ["other audience", "opaque token", "error"])
def test_a_browser_names_the_resource_once_a_login_has_failed_without_it(site, without):
    provider = offer_pages(site, oauth_audience=AUDIENCE)
    provider.person["aud"] = AUDIENCE
    assert site.tags_in(site.log_in()) == STAFF
    assert provider.last["/authorize"]["audience"] == AUDIENCE and "resource" not in provider.last["/authorize"]
    wrong = "opaque" if without == "opaque token" else provider.token(aud="other")
    answer_with(provider, lambda form, asked: {} if form.get("resource") == asked.get("resource") == AUDIENCE
                else {"access_token": wrong})
    if without == "error":
        provider.answers["/authorize"] = lambda asked: provider.back_to_client(
            asked, **({"code": json.dumps(asked)} if "resource" in asked else {"error": "invalid_target"}))
    browser = renewed_session(site)
    count = provider.requests["/authorize"]
    browser.go(site.pages + "/oauth/authorize?to=/queues")
    assert provider.requests["/authorize"] == count + 1 and browser.visited[-1].endswith("#/queues")


@pytest.mark.parametrize("audience, logins", [(AUDIENCE, 2), ("api://mq", 1), ("mq", 1)])
def test_a_wrong_audience_ends_on_the_login_page(site, audience, logins):
    provider = offer_pages(site, oauth_audience=audience)
    assert "its audience" in site.problem_in(site.log_in()) and provider.requests["/authorize"] == logins


def test_a_renewal_asks_for_the_granted_scopes_and_gains_nothing_from_a_wish(site):
    provider = offer_pages(site, oauth_pages_scopes="offline_access")
    assert "administrator" not in site.tags_in(renewed_session(site, asking=scopes("tag:administrator")))
    assert provider.last["/token"]["scope"] == "openid profile offline_access"
    answer_with(provider, lambda *_: {"scope": "openid"})
    renewed_session(site)
    assert provider.last["/token"]["scope"] == "openid"


def test_a_renewal_leaves_out_scopes_that_the_provider_refuses(site):
    provider = offer_pages(site)
    provider.answers["/token"] = lambda form: (
        (400, {"error": "invalid_scope"}) if "scope" in form else (200, provider.tokens_for(form)))
    assert "monitoring" in site.tags_in(renewed_session(site))


def test_a_browser_has_one_session_and_its_logout_revokes_the_refresh_token(site):
    provider = offer_pages(site)
    browser, other = Browser(), site.log_in()
    ways_back = [browser.step(browser.step(site.pages + "/oauth/authorize")[2])[2] for _ in range(2)]
    tabs = [Browser(browser.cookies) for _ in ways_back]   # Neither has seen the other's answer.
    for tab, way_back in zip(tabs, ways_back):
        tab.go(way_back)
    assert [site.tags_in(tab) for tab in tabs] == [None, STAFF] and not provider.requests["/revoke"]
    refresh_token = provider.last["/token"]["code"]
    Browser(tabs[0].cookies).go(site.pages + "/oauth/logout")
    assert [site.tags_in(one) for one in (*tabs, other)] == [None, None, STAFF]
    until(lambda: provider.last.get("/revoke", {}).get("token") == refresh_token, "the token is revoked")
    assert provider.last["/logout"]["logout_uri"] == provider.last["/logout"]["post_logout_redirect_uri"]


def test_a_refused_login_leaves_no_earlier_session_behind(site):
    provider = offer_pages(site)
    browser = site.log_in()
    copy, provider.person = Browser(browser.cookies), {}
    assert site.tags_in(copy) == STAFF
    assert site.tags_in(site.log_in(browser)) is None and site.tags_in(copy) is None


@pytest.mark.parametrize("audience, size, is_sent", [("pages", 0, True), ("pages", 4000, True), ("tarrymq", 0, False)])
def test_a_logout_sends_the_id_token_unless_it_works_here(site, audience, size, is_sent):
    provider = offer_pages(site)
    answer_with(provider, lambda _, asked: {
        "id_token": provider.token(aud=audience, nonce=asked["nonce"], roles=["staff"], filler="x" * size)})
    browser = site.log_in()
    status, _, address = browser.step(site.pages + "/oauth/logout")
    browser.go(address)
    assert status == (200 if size else 302) and ("id_token_hint" in provider.last["/logout"]) == is_sent
