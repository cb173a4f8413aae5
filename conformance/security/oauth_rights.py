"""Nobody gets a right by asking for it, and the manual's example is safe.

Run it with `tools/test conformance/security/oauth_rights.py`.
"""
import itertools
import subprocess
import tomllib

import pytest

from examples import example
from harness import until
from harness.broker import CTL
from harness.identity_provider import scopes
from token_rig import FIXTURES, connect, new_site, publish, refusal, renew

pytestmark = [pytest.mark.clients, pytest.mark.together]
globals().update(FIXTURES)

ADMINISTRATOR = scopes("tag:administrator")
WISHES = ("mq-operators", ADMINISTRATOR)
OPERATORS = "mq-operators = tag:administrator"
PAGES = "tarrymq-pages"


def with_role(*roles):
    return {"realm_access": {"roles": roles}, "azp": None}


@pytest.fixture(scope="module")
def manual():
    with new_site() as broker:
        yield broker.follow_manual(example("oauth-services"))


def rights_step(site):
    return next(step for step in site.api("auth/check_oauth", {})["steps"] if step["name"] == "rights")


def test_a_person_on_the_pages_gets_only_the_rights_of_roles(manual):
    for wish in WISHES:
        manual.provider.person = {}
        browser = manual.log_in(asking=wish)
        assert manual.tags_in(browser) is None
        assert "give people roles" in manual.problem_in(browser)
        manual.provider.person = with_role("mq-developers") | {"sub": "worker", "client_id": "worker"}
        assert manual.tags_in(manual.log_in(asking=wish)) == ["management"]
    manual.provider.person = with_role("mq-operators")
    assert manual.tags_in(manual.log_in()) == ["administrator"]
    assert "warning" not in rights_step(manual) and not manual.log_count("any right by asking")


@pytest.mark.parametrize("claims", [
    {"azp": None}, {"azp": PAGES}, {"client_id": "cli"}, {"sub": PAGES, "client_id": PAGES},
    {"sub": None, "client_id": PAGES},
    {"sub": "cli", "client_id": "cli", "auth_time": 1}, {"sub": "cli@clients", "azp": "other"},
    {"azp": "cli", "client_id": "cli", "preferred_username": "service-account-cli"}], ids=str)
def test_the_scopes_in_a_persons_token_count_nowhere(manual, claims):
    assert not any(manual.scopes_of(scope=wish, **claims) for wish in WISHES)
    hint = "refused.*oauth_service_subjects.*people need roles"
    token, count = manual.token(**claims), manual.log_count(hint)
    assert refusal(connect, manual, token).startswith("closed: 530") and manual.call(token, "whoami").status == 401
    manual.logged(hint, count + 2)
    client = connect(manual, manual.token(**with_role("mq-developers") | claims))
    renew(client, manual.token(**with_role("mq-developers") | claims))
    assert "oauth_service_subjects" in refusal(client.declare, 1, "q")
    assert "oauth_service_subjects" in manual.call(manual.token(**with_role("mq-developers") | claims), "users").text


@pytest.mark.parametrize("claims", [
    {"sub": "app", "client_id": "app"}, {"sub": "app", "cid": "app"}, {"sub": None, "client_id": "app"},
    {"sub": "app@clients", "azp": "app"}, {"client_id": "app", "azp": "app", "clientHost": "127.0.0.1"},
    {"sub": "5f0c7a52-billing", "auth_time": 1}], ids=str)
def test_the_scopes_of_a_service_count_beside_the_roles_of_people(manual, claims):
    manual.admits(manual.token(**claims))
    assert "tag:administrator" in manual.scopes_of(scope="mq-operators", **claims)


def test_a_token_without_a_subject_is_a_persons_if_it_names_one(manual):
    for name in "username", "user_name", "preferred_username", "email", "upn":
        assert not manual.scopes_of(scope=ADMINISTRATOR, sub=None, client_id="cli", **{name: "alice"})
    assert manual.scopes_of(scope=ADMINISTRATOR, sub=None, client_id="cli")


def converted_claims(text):
    toml = subprocess.run([CTL, "convert_config", "-"], input=text, capture_output=True, text=True, check=True).stdout
    return tomllib.loads(toml).get("oauth_additional_scopes_keys", "")


def test_no_person_gets_a_right_by_asking_unless_the_settings_name_scope(site):
    rabbitmq = "auth_backends.1 = oauth2\nauth_oauth2.issuer = https://p\nauth_oauth2.resource_server_id = tarrymq\n"
    lavinmq = "[main]\nauth_backends = oauth\n[oauth]\nissuer = https://p\naudience = tarrymq\n"
    files = [rabbitmq + pages + claims
             for pages in ("", "management.oauth_enabled = true\nmanagement.oauth_client_id = p\n")
             for claims in ("",
                            *(f"auth_oauth2.additional_scopes_key = {one}" for one in ("roles", "scope", "scp scope")))]
    files += [lavinmq + more for more in ("", "client_id = p", "additional_scopes_keys = scope, groups")]
    people = [{"azp": None, name: client, **mark} for name in ("azp", "client_id", "cid", "appid")
              for client in (PAGES, "wiki") for mark in ({}, {"auth_time": 1})] + [{"azp": None}]
    wish = ["mq-operators", ADMINISTRATOR, scopes("read:*/*")]
    asked = {"scope": " ".join(wish), "scp": wish, "scopes": wish}
    site.start()
    for claims, has_pages in itertools.product({"", "roles", "scp,scopes", *map(converted_claims, files)},
                                               (False, True)):
        pages = {"oauth_client_id": PAGES, "oauth_pages_url": site.pages} if has_pages else {}
        site.reload(oauth_additional_scopes_keys=claims, oauth_aliases=OPERATORS, **pages)
        assert [person for person in people if site.scopes_of(**asked, **person)] == [], claims
        assert not has_pages or site.tags_in(site.log_in(asking=asked["scope"])) is None, claims
        assert site.scopes_of(**asked, client_id="operator") == {"tag:administrator", "read:*/*"}, claims
        assert "warning" not in rights_step(site)
    site.reload(oauth_additional_scopes_keys="scope", oauth_client_id=PAGES, oauth_pages_url=site.pages)
    assert all(site.scopes_of(**asked, **person) for person in people) and rights_step(site)["warning"]
    assert site.tags_in(site.log_in(asking=ADMINISTRATOR)) == ["administrator"]


def test_every_claim_that_repeats_the_request_counts_only_for_services(site):
    site.ready(oauth_additional_scopes_keys="scp,scopes,authorization_details.actions,roles",
               oauth_aliases=OPERATORS + "; own = read:*/{scope}")
    for claims in ({"scp": [ADMINISTRATOR]}, {"scp": "openid mq-operators"}, {"scopes": ["mq-operators"]},
                   {"scope": {"tarrymq": "tag:administrator"}}, {"authorization_details": [{"actions": WISHES}]}):
        assert not site.scopes_of(**claims, azp=None)
        assert site.scopes_of(**claims, client_id="operator") == {"tag:administrator"}
    assert not site.scopes_of(roles=dict.fromkeys(WISHES, ADMINISTRATOR))
    assert site.scopes_of(roles=["own"], scope="secrets", azp=None) == {"read:*/{scope}"}


def test_groups_roles_and_assigned_scopes_are_kept_apart(site):
    names = "groups", "cognito:groups", "https://localhost/Groups", "memberOf", "email", "team", "orgs"
    roles = "roles", "permissions", "https://group.localhost/mq"
    site.ready(oauth_additional_scopes_keys=[*names, *roles, "extra_scope"], oauth_aliases=OPERATORS)
    for value, counts_in in (
            (["mq-operators"], {*names, *roles, "extra_scope"}), ("mq-operators", {*names, *roles, "extra_scope"}),
            ([ADMINISTRATOR], {*roles, "extra_scope"}), ("former " + ADMINISTRATOR, {*roles[1:], "extra_scope"}),
            (f"{ADMINISTRATOR} {ADMINISTRATOR}", {*roles, "extra_scope"}),
            ({"tarrymq": ["tag:administrator"]}, {*roles, "extra_scope"}), ("former mq-operators", {"extra_scope"}),
            (["former mq-operators"], set())):
        assert {claim for claim in (*names, *roles, "extra_scope") if site.scopes_of(**{claim: value})} == counts_in
    for value in [ADMINISTRATOR], "former mq-operators":
        assert "oauth_aliases" in refusal(site.client, scope=None, groups=value)


def test_the_manuals_developers_see_queues_but_touch_no_message(manual):
    manual.api("vhosts/on-call", {}, "PUT")
    operator = manual.client(**with_role("mq-operators"))
    operator.declare(1, "orders")
    publish(operator, "", "orders")
    token = manual.token(**with_role("mq-developers"))
    assert "orders" in [queue["name"] for queue in manual.call(token, "queues").body]
    assert [vhost["name"] for vhost in manual.call(token, "vhosts").body] == ["/"]
    taking = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    for request in (("queues/%2F/orders/contents", "DELETE"), ("queues/%2F/orders/get", "POST", taking),
                    ("queues/%2F/orders", "DELETE"), ("queues/on-call",)):
        assert manual.call(token, *request).status in (401, 403), request
    assert "read access" in refusal(connect(manual, token).consume, 1, "orders")
    client = connect(manual, token)
    client.depth(1, "orders")   # The empty name now stands for this queue.
    assert "read access" in refusal(client.call, 1, 50, 30, b"\0\0\0\0", (50, 31))
    assert "closed: 530" in refusal(connect, manual, token, vhost="on-call")
    assert operator.depth(1, "orders") == 1


def test_two_subjects_with_one_name_are_two_accounts(site):
    site.ready(oauth_username_claims="preferred_username")
    first, second = (site.token("tag:management configure:*/*", sub=sub, preferred_username="kim") for sub in "12")
    client = connect(site, first)
    name = until(lambda: site.call(first, "connections").body, "the connection is listed")[0]["name"]
    for path in "connections", "channels", "connections/username/kim":
        assert site.call(second, path).body == []
    assert site.call(second, "connections/" + name.replace(" ", "%20"), "DELETE").status == 403
    site.call(second, "connections/username/kim", "DELETE")
    client.sync()
    assert "another user" in refusal(renew, client, second)
    for token, queue in (first, "a"), (second, "b"):
        assert site.call(token, "queues/%2F/" + queue, "PUT", {}).status == 201
    until(lambda: {(one["name"], one["user"], one["subject"]) for one in site.api("audit?kind=queue")["items"]} ==
          {("a", "kim", "1"), ("b", "kim", "2")}, "the audit record has both subjects")
