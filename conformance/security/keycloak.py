#!/usr/bin/env -S sh -c 'exec "$(dirname "$0")/../../tools/python" "$0" "$@"'
"""The manual's steps against a real Keycloak, for people and for services. It runs only by hand.

    mvn dependency:copy -Dartifact=org.keycloak:keycloak-quarkus-dist:26.5.6:tar.gz -DoutputDirectory=.
    tar xf keycloak-quarkus-dist-26.5.6.tar.gz
    conformance/security/keycloak.py keycloak-26.5.6

Keycloak needs Java, listens on loopback and keeps its data in memory. TARRYMQ may name another broker.
"""
import argparse
import contextlib
import html
import json
import os
import re
import secrets
import sys
import tempfile
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

import jwt

TOP = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TOP / "tests"), str(TOP / "conformance" / "support")]
from harness import Http, Process, check, until  # noqa: E402
from harness.identity_provider import bearer  # noqa: E402
from harness.ports import free_port  # noqa: E402
from token_rig import Browser, TokenBroker, connect, publish, refusal  # noqa: E402

PASSWORD = secrets.token_hex(16)
WISHES = ("tarrymq.tag:administrator", "tarrymq.read:*/*", "mq-operators")
SERVICE_SCOPES = ("tarrymq.tag:monitoring", "tarrymq.configure:%2F/orders", "tarrymq.write:%2F/amq.default",
                  "tarrymq.read:%2F/orders")
TOKEN_SECONDS = 10


class Keycloak(Process):
    def __init__(self, home, folder):
        super().__init__(Path(folder, "keycloak.log"),
                         {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD})
        self.port = free_port()
        self.issuer = f"http://127.0.0.1:{self.port}/realms/company"
        self.spawn([Path(home, "bin/kc.sh"), "start-dev", "--db=dev-mem", "--cache=local", "--http-host=127.0.0.1",
                    f"--http-port={self.port}"], start_new_session=True)

    def token(self, realm="company", **form):
        url = f"http://127.0.0.1:{self.port}/realms/{realm}/protocol/openid-connect/token"
        status, text = Browser().go(url, form)
        check(status == 200, text)
        return json.loads(text)["access_token"]

    def admin(self, path, body=None, method="POST"):
        """Returns the answer to a GET, or the id of what a POST has created."""
        login = bearer(self.token("master", grant_type="password", client_id="admin-cli", username="admin",
                                  password=PASSWORD))
        answer = Http(self.port, login=None).request(method, "/admin/realms" + path, body, login)
        check(answer.status < 300, f"{path}: {answer.status} {answer.text}")
        return answer.body if method == "GET" else answer.headers.get("Location", "").rpartition("/")[2]

    def set_up(self, pages):
        """Follows docs/oauth.md. Like a careless administrator, it also lets every person have the WISHES."""
        until(lambda: not self.running() or self.log_count("Listening on"), "Keycloak starts", seconds=900, pause_s=1)
        check(self.running(), self.log_end())
        self.admin("", {"realm": "company", "enabled": True, "accessTokenLifespan": TOKEN_SECONDS,
                        "revokeRefreshToken": True, "eventsEnabled": True,
                        "enabledEventTypes": ["REFRESH_TOKEN", "REVOKE_GRANT"]})
        mapper = {"name": "audience", "protocol": "openid-connect", "protocolMapper": "oidc-audience-mapper",
                  "config": {"included.custom.audience": "tarrymq", "access.token.claim": "true"}}
        scopes = {name: self.admin("/company/client-scopes", {
            "name": name, "protocol": "openid-connect", "protocolMappers": [mapper] if name == "broker" else []})
            for name in ("broker", *WISHES, *SERVICE_SCOPES)}
        for name, client, default, optional in (
                ("tarrymq-pages", {"publicClient": True, "redirectUris": [pages + "/oauth/callback"],
                                   "attributes": {"post.logout.redirect.uris": pages + "/"}}, (), WISHES),
                ("cli", {"secret": PASSWORD, "directAccessGrantsEnabled": True, "serviceAccountsEnabled": True},
                 (), WISHES),
                ("billing", {"secret": PASSWORD, "serviceAccountsEnabled": True}, SERVICE_SCOPES, ())):
            made = self.admin("/company/clients", {"clientId": name, **client})
            for kind, names in ("default", ("broker", *default)), ("optional", optional):
                for scope in names:
                    self.admin(f"/company/clients/{made}/{kind}-client-scopes/{scopes[scope]}", method="PUT")
        for name, role in ("olga", "mq-operators"), ("dana", "mq-developers"), ("nobody", ""):
            made = self.admin("/company/users", {
                "username": name, "enabled": True, "firstName": name, "lastName": name, "email": name + "@example.org",
                "credentials": [{"type": "password", "value": PASSWORD}]})
            if role:
                self.admin("/company/roles", {"name": role})
                self.admin(f"/company/users/{made}/role-mappings/realm",
                           [self.admin("/company/roles/" + role, method="GET")])

    def events(self, kind):
        return len(self.admin("/company/events?type=" + kind, method="GET"))


def login_form(page):
    found = re.search(r'id="kc-form-login"[^>]* action="([^"]+)', page)
    return html.unescape(found[1]) if found else ""


def log_in(site, name, asking=""):
    browser = Browser()
    form = login_form(browser.go(site.pages + "/oauth/authorize", asking=asking)[1])
    browser.go(form, {"username": name, "password": PASSWORD})
    return browser


def people_get_the_rights_of_their_roles(site):
    check(site.api("auth/check_oauth", {})["ok"], "check_oauth has failed")
    for name, tags in ("olga", ["administrator"]), ("dana", ["management"]), ("nobody", None):
        check(site.tags_in(log_in(site, name)) == tags, f"{name} does not have {tags}")


def a_wish_on_the_pages_grants_nothing(site):
    for wish in WISHES:
        browser = log_in(site, "nobody", wish)
        check(site.tags_in(browser) is None, f"{wish} has opened the pages")
        check(f"'{wish}': a person could have asked" in site.problem_in(browser), "the page does not name the wish")
        check(site.tags_in(log_in(site, "dana", wish)) == ["management"], f"{wish} has changed the tags")


def a_wish_in_a_persons_own_token_grants_nothing(site):
    keycloak, browser, wishes = site.provider, Browser(), " ".join(WISHES)
    request = {"client_id": "tarrymq-pages", "redirect_uri": site.pages + "/oauth/callback"}
    page = browser.go(f"{keycloak.issuer}/protocol/openid-connect/auth?" +
                      urlencode({**request, "response_type": "code", "scope": wishes}))[1]
    way_back = browser.step(login_form(page), {"username": "nobody", "password": PASSWORD})[2]
    code = dict(parse_qsl(urlsplit(way_back).query))["code"]
    for form in ({**request, "grant_type": "authorization_code", "code": code},
                 {"client_id": "cli", "client_secret": PASSWORD, "grant_type": "password", "username": "nobody",
                  "password": PASSWORD, "scope": wishes + " service_account"}):
        token = keycloak.token(**form)
        check(WISHES[0] in jwt.decode(token, options={"verify_signature": False})["scope"], "the wish was not granted")
        check(site.call(token, "whoami").status == 401, "the token has opened the API")
        check("oauth_service_subjects" in refusal(connect, site, token), "the token has opened a vhost")


def a_session_is_renewed_and_a_logout_ends_it(site):
    keycloak, browser = site.provider, log_in(site, "olga")
    first = Browser(browser.cookies)
    site.log_in(browser)
    count = keycloak.events("REFRESH_TOKEN")

    def renewed_twice():
        check(site.tags_in(browser) == ["administrator"], "the session has ended")
        return keycloak.events("REFRESH_TOKEN") >= count + 2

    until(renewed_twice, "two renewals", pause_s=1)
    last = Browser(browser.cookies)
    browser.go(site.pages + "/oauth/logout")
    check(browser.visited[-1] == site.pages + "/", "the logout has not led back to the pages")
    check([site.tags_in(one) for one in (first, last, browser)] == [None] * 3, "a cookie still works")
    check(login_form(browser.go(site.pages + "/oauth/authorize")[1]), "Keycloak still knows the person")
    browser = log_in(site, "olga")
    count = keycloak.events("REVOKE_GRANT")
    browser.step(site.pages + "/oauth/logout")
    until(lambda: keycloak.events("REVOKE_GRANT") > count, "the refresh token is revoked", pause_s=1)


def a_service_gets_the_rights_of_its_scopes(site):
    token = site.provider.token(grant_type="client_credentials", client_id="billing", client_secret=PASSWORD)
    check(site.call(token, "whoami").body["tags"] == ["monitoring"], "the service has other tags")
    with contextlib.closing(connect(site, token)) as client:
        client.declare(1, "orders")
        publish(client, "", "orders")
        check(client.get("orders").body == b"m", "the message has not arrived")
        check("configure access" in refusal(client.declare, 1, "other"), "the service may declare any queue")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("home", help="the unpacked distribution of Keycloak")
    home, failures = os.path.abspath(parser.parse_args().home), 0
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as at_end:
        keycloak = Keycloak(home, folder)
        at_end.callback(keycloak.end_group)
        site = TokenBroker(keycloak)
        at_end.callback(site.end)
        keycloak.set_up(site.pages)
        site.follow_manual()
        for case in (people_get_the_rights_of_their_roles, a_wish_on_the_pages_grants_nothing,
                     a_wish_in_a_persons_own_token_grants_nothing, a_session_is_renewed_and_a_logout_ends_it,
                     a_service_gets_the_rights_of_its_scopes):
            try:
                case(site)
                print("PASS", case.__name__, flush=True)
            except AssertionError as failure:
                failures += 1
                print(f"FAIL {case.__name__}: {failure}\n{site.log_end(3)}{keycloak.log_end(3)}", flush=True)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
