"""Who may do what over HTTP: every route of the description for nobody, a wrong password, each tag, a user without the vhost
and users who lack a right; requests that come from another site; headers. With a broker of its own.

Run it with `tools/test conformance/security/access_http.py`.
"""
import json
import re
import time

import pytest

from harness import cases, check, until
from harness.client import Client
from harness.identity_provider import IdentityProvider, bearer, scopes

ALL, NONE = ".*", "^$"
LEVELS = ("management", "policymaker", "monitoring", "administrator")
WRITES = ("PUT", "POST", "DELETE")
RETRIES = {"x-delayed-retry-type": "all", "x-delayed-retry-min": 1000}
FED = {"durable": True, "arguments": {"x-stream-source": "log"}}
SET_SCHEDULE = ("PUT", "/api/schedules/{vhost}/{name}")   # A token cannot own one.
# Which tag a route needs: the first pattern that fits "METHOD /path" of the description. For the routes that RabbitMQ has,
# this and the next two tables say what RabbitMQ 4.2.5 admits and refuses.
NEEDS = [(re.compile(pattern + "$"), level) for pattern, level in (
    (r"GET /api/(openapi.json|version)", "anyone"),
    (r"GET /api/health/checks/(is-in-service|ready-to-serve-clients|below-node-connection-limit|reached-target-cluster-size)",
     "anyone"),
    (r"GET /api/health/checks/node-is-in-sync", "anyone"),
    (r"(GET|POST) /api/definitions.*", "administrator"),
    (r"\w+ /api/(users|permissions|topic-permissions).*", "administrator"),
    (r"\w+ /api/vhosts/{vhost}/(permissions|topic-permissions|deletion/protection|start/{node})", "administrator"),
    (r"\w+ /api/vhosts/{vhost}", "administrator"),
    (r"(PUT|POST|DELETE) /api/(vhost|user)-limits/.*", "administrator"),
    (r"\w+ /api/operator-policies/{vhost}/{name}", "administrator"),
    (r"\w+ /api/moves.*", "administrator"),
    (r"PUT /api/cluster-name", "administrator"),
    (r"(PUT|DELETE) /api/(queues|exchanges)/.*/alerts", "policymaker"),
    (r"(POST|DELETE) /api/cluster/.*", "administrator"),
    (r"GET /api/cluster", "monitoring"),
    (r"PUT /api/feature-flags/.*", "administrator"),
    (r"POST /api/(rebalance/queues|backup|drain|queues/{vhost}/{name}/actions)", "administrator"),
    (r"GET /api/auth/hash_password/{password}", "administrator"),
    (r"GET /api/(nodes|logs|backup|drain).*", "monitoring"),
    (r"GET /api/(shovels|federation-links).*", "links"),   # RabbitMQ admits only monitoring, and LavinMQ policymaker.
    (r"GET /api/schedules.*", "links"),
    (r"PUT /api/links/resume", "administrator"),
    (r"\w+ /api/(shovels|federation-links|links|schedules).*", "policymaker"),
    (r"\w+ /api/auth/attempts.*", "monitoring"),
    (r"POST /api/auth/check_oauth", "management"),
    (r"GET /metrics.*", "monitoring"),
    (r"\w+ /api/((policies|retry-rules)/{vhost}/{name}|protect/.*|parameters.*|global-parameters.*)", "policymaker"),
    (r"\w+ /api/.*", "management"))]
# Which tags may GET a route with a vhost in its path without permissions there. For all other routes, only administrator may.
OPEN_TO_OUTSIDERS = [(re.compile(pattern + "$"), tags) for pattern, tags in (
    (r"/api/(consumers|health)/.*", LEVELS),
    (r"/api/(vhost-limits|shovels|federation-links|schedules)/.*", ("monitoring", "administrator")),
    (r"/api/(aliveness-test/{vhost}|queues/{vhost}/{queue}/(delayed|flow|groups))", ()),
    (r".*", ("administrator",)))]
# In which lists a tag sees a vhost without permissions there.
LISTED_TO_OUTSIDERS = {
    **dict.fromkeys(("queues", "queues/detailed", "queues?page=1", "queues?name=q", "exchanges", "bindings", "policies",
                     "operator-policies", "retry-rules", "redrives"), ("administrator",)),
    **dict.fromkeys(("vhosts", "vhost-limits", "connections", "channels", "consumers"), ("monitoring", "administrator"))}
# Who has what of a tag's rights.
GRANTS = {"management": {"management"}, "policymaker": {"management", "policymaker", "links"},
          "monitoring": {"management", "monitoring", "links"}, "administrator": {*LEVELS, "links"}}


class World:
    UNTAGGED = 403

    def __init__(self, one):
        self.broker = one
        for tag in LEVELS:
            self.user(tag, tag, ALL, ALL, ALL)
            self.user("outsider-" + tag, tag)
        self.user("untagged", "", ALL, ALL, ALL)
        self.user("outsider-untagged", "")
        for name, rights in (("no-configure", (NONE, ALL, ALL)), ("no-write", (ALL, NONE, ALL)), ("no-read", (ALL, ALL, NONE))):
            self.user(name, "management", *rights)
        self.make()

    def make(self):
        for path, body in (("queues/%2F/q", {}), ("queues/%2F/r", {"arguments": RETRIES}), ("exchanges/%2F/x", {"type": "topic"}), ("exchanges/%2F/y", {"type": "topic"}),
                           ("queues/%2F/log", {"durable": True, "arguments": {"x-queue-type": "stream"}}),
                           ("queues/%2F/fed", FED),
                           ("retry-rules/%2F/p", {"pattern": "^none", "min": 5}),
                           ("policies/%2F/p", {"pattern": "^none", "definition": {"max-length": 5}})):
            self.must("PUT", "/api/" + path, body)
        self.must("POST", "/api/bindings/%2F/e/x/q/q", {"routing_key": "k"})

    def must(self, method, path, body=None, user="guest", password=None):
        status, _, answer = self.call(method, path, body, user, password)
        check(status < 300, "%s %s: %d %s" % (method, path, status, answer))
        return json.loads(answer) if answer else None

    def user(self, name, tags, *rights):
        self.must("PUT", "/api/users/" + name, {"password": "pw-" + name, "tags": tags})
        if rights:
            self.must("PUT", "/api/permissions/%2F/" + name, dict(zip(("configure", "write", "read"), rights)))

    def limit_topics(self, name):
        self.must("PUT", "/api/topic-permissions/%2F/" + name, {"exchange": "x", "write": "^a", "read": "^b"})

    def call(self, method, path, body=None, user=None, password=None, headers=None):
        """(status, headers, text)."""
        fields = {"Content-Type": "application/json", **(headers or {})}
        login = None if user is None else "%s:%s" % (user, password or ("guest" if user == "guest" else "pw-" + user))
        answer = self.broker.request(method, path, body, fields, login=login)
        return answer.status, answer.headers, answer.raw.decode(errors="replace")

    def operations(self):
        """(method, path as described, path with values) of all there are."""
        paths = self.must("GET", "/api/openapi.json")["paths"]
        check(len(paths) > 90, "only %d paths are described" % len(paths))
        for path, methods in sorted(paths.items()):
            for method in methods:
                yield method.upper(), path, with_values(method.upper(), path)


class TokenWorld(World):
    """All but guest send tokens. Each has a local namesake who may do everything, which must not count."""
    UNTAGGED = 401

    def __init__(self, one, provider):
        self.provider, self.tokens = provider, {}
        super().__init__(one)

    def user(self, name, tags, *rights):
        super().user(name, "administrator", ALL, ALL, ALL)
        names = {ALL: "*", NONE: "nothing", "^open": "open*"}
        words = [f"{right}:%2F/{names[pattern]}" for right, pattern in zip(("configure", "write", "read"), rights)]
        self.tokens[name] = self.provider.token(sub=name, scope=scopes(" ".join(["tag:" + tags, *words])))

    def limit_topics(self, name):
        self.must("PUT", "/api/topic-permissions/%2F/" + name, {"exchange": "x", "write": ALL, "read": ALL})
        self.tokens[name] = self.provider.token(sub=name, scope=scopes("tag:management write:*/*/a* read:*/*/b*"))

    def call(self, method, path, body=None, user=None, password=None, headers=None):
        token = bearer(self.tokens[user]) if user in self.tokens else {}
        return super().call(method, path, body, user, password, {**(headers or {}), **token})


def with_values(method, path):
    """Reads name what is there; what would change something names what is not, but for the vhost."""
    own = path.startswith("/api/vhosts/{vhost}") and method in WRITES
    values = {"vhost": "none-such" if own else "%2F", "source": "x", "destination": "q" if "/q/" in path else "y",
              "component": "shovel", "node": "n", "within": "1", "unit": "days", "port": "5672", "protocol": "amqp",
              "limit_ms": "100000", "id": "1", "props": "none-such", "action": "discard", "limit": "max-connections"}
    if method == "GET":
        values.update(name="x" if "exchanges" in path else "q", queue="q", user="guest")
    return re.sub(r"{(\w+)}", lambda m: values.get(m.group(1), "none-such"), path)


def needed(method, path):
    return next(level for pattern, level in NEEDS if pattern.match("%s %s" % (method, path)))


# -- The checks

def who_is_nobody(world):
    """Without a log-in, with a wrong password, with a name that does not exist: the same 401 everywhere."""
    said = set()
    for method, described, path in world.operations():
        if needed(method, described) == "anyone":
            continue
        for user, password in ((None, None), ("administrator", "wrong"), ("nobody-of-that-name", "wrong"), ("", "x")):
            status, headers, text = world.call(method, path, {} if method in WRITES else None, user, password)
            check(status == 401, "%s %s as %s: %d %s" % (method, path, user, status, text))
            check(headers["WWW-Authenticate"].startswith("Basic realm="), "%s" % headers.items())
            said.add(text)
    check(said == {'{"error":"not_authorised","reason":"Login failed"}'}, "%s" % said)


def what_each_tag_may(world):
    for method, described, path in world.operations():
        level = needed(method, described)
        if level == "anyone":
            check(world.call(method, path)[0] == 200, "%s %s needs a login" % (method, path))
            continue
        body = {} if method in WRITES else None
        for user in ("untagged", "outsider-untagged"):
            status, _, text = world.call(method, path, body, user)
            check(status == world.UNTAGGED and "Not management user" in text,
                  "%s %s as %s: %d %s" % (method, path, user, status, text))
        for tag in LEVELS:
            if (method, path) == ("POST", "/api/drain") and level in GRANTS[tag]:
                continue   # the broker would take its leave
            of_theirs = re.sub("username/.*", "username/" + tag, path)   # each may see and close their own
            status, _, text = world.call(method, of_theirs, body, tag)
            if level in GRANTS[tag] and isinstance(world, TokenWorld) and (method, described) == SET_SCHEDULE:
                check(status == 403 and "as the owner" in text, "%s as %s: %d %s" % (path, tag, status, text))
            elif level in GRANTS[tag]:
                check(status not in (401, 403), "%s %s as %s: %d %s" % (method, path, tag, status, text))
                check(status != 500, "%s %s as %s: %d %s" % (method, path, tag, status, text))
            else:
                check(status == 403 and "does not have the tag required" in text and "administrator" in text,
                      "%s %s as %s: %d %s" % (method, path, tag, status, text))


def without_the_vhost(world):
    """Every route with a vhost in its path, for each tag without permissions there."""
    world.make()
    for method, described, path in world.operations():
        if "{vhost}" not in described:
            continue
        for tag in LEVELS:
            if tag == "administrator" and method != "GET":
                continue   # rights_in_the_vhost has the operations that an administrator needs permissions for
            admitted = (method == "GET" and needed(method, described) in GRANTS[tag] and
                        tag in next(tags for pattern, tags in OPEN_TO_OUTSIDERS if pattern.match(described)))
            if "/delayed/" in path and tag == "administrator":
                continue   # no message has this id, so the answer is 404
            if method != "GET":
                dry_run = path.replace("/api/", "/api/dry-run/")
                check(world.call(method, dry_run, {}, "outsider-" + tag)[0] == 403, "%s %s as %s" % (method, dry_run, tag))
            status, _, text = world.call(method, path, {} if method in WRITES else None, "outsider-" + tag)
            check((status != 403) == admitted and status not in (401, 500),
                  "%s %s as %s: %d %s" % (method, path, tag, status, text))


def lists_across_vhosts(world):
    """A list shows a vhost to those with permissions there, and to the tags in LISTED_TO_OUTSIDERS."""
    world.make()
    world.must("PUT", "/api/operator-policies/%2F/p", {"pattern": "^none", "definition": {"max-length": 5}})
    world.must("PUT", "/api/vhost-limits/%2F/max-queues", {"value": 1000})
    redrive = "/api/redrives/%d" % world.must("POST", "/api/queues/%2F/q/redrive", {"target": "r"})["id"]
    client = Client(world.broker.amqp)
    client.consume(1, "q", "t")
    for path, tags in LISTED_TO_OUTSIDERS.items():
        of_clients = path in ("connections", "channels", "consumers")   # these are guest's
        for tag in LEVELS:
            for user, sees in ((tag, tag in tags or not of_clients), ("outsider-" + tag, tag in tags)):
                answer = world.must("GET", "/api/" + path, user=user)
                shown = answer["total_count"] if "page=" in path else len(answer)
                check((shown > 0) == sees, "%s shows %s %s" % (path, user, json.dumps(answer)[:200]))
    for tag in LEVELS:
        user, sees_totals = "outsider-" + tag, "monitoring" in GRANTS[tag]
        check(world.call("GET", redrive, user=user)[0] == (200 if tag == "administrator" else 404), "%s as %s" % (redrive, user))
        totals = world.must("GET", "/api/overview", user=user)["object_totals"]
        check((totals["queues"] > 0) == sees_totals, "the overview shows %s %s" % (user, totals))
        totals = world.must("GET", "/api/overview", user=tag)["object_totals"]
        check((totals["connections"] > 0) == sees_totals, "the overview shows %s %s" % (tag, totals))
        check(bool(world.must("GET", "/api/consumers/%2F", user=user)) == sees_totals, "consumers as %s" % user)
    client.close()


def a_header_narrows_lists_to_a_vhost(world):
    world.must("PUT", "/api/vhosts/other", {})
    client = Client(world.broker.amqp)
    for path, user, vhost, status, shown in (
            ("exchanges", "guest", "other", 200, {"other"}), ("queues", "guest", "other", 200, set()),
            ("bindings", "guest", "other", 200, set()), ("policies", "guest", "other", 200, set()),
            ("connections", "guest", "other", 200, set()), ("connections", "outsider-monitoring", "/", 200, {"/"}),
            ("channels", "outsider-monitoring", "/", 200, {"/"}), ("connections", "outsider-management", "/", 200, set()),
            ("queues", "outsider-monitoring", "/", 403, None), ("queues", "guest", "missing", 404, None)):
        got, _, text = world.call("GET", "/api/" + path, user=user, headers={"X-Vhost": vhost})
        check(got == status and (shown is None or {one["vhost"] for one in json.loads(text)} == shown),
              "%s of %s as %s: %d %s" % (path, vhost, user, got, text[:200]))
    client.close()
    world.must("DELETE", "/api/vhosts/other")


def others_connections(world):
    """A connection is its own user's and the administrator's to close, and monitoring's to see."""
    client = Client(world.broker.amqp)
    [shown] = until(lambda: [c for c in world.must("GET", "/api/connections") if c["user"] == "guest"], "it is listed")
    name = "/api/connections/" + shown["name"].replace(" ", "%20").replace(">", "%3E")
    for user, sees in (("management", False), ("policymaker", False), ("monitoring", True), ("administrator", True)):
        for path in (name, name + "/channels", name.replace("connections", "channels") + "%20(1)", "/api/connections/username/guest"):
            status, _, text = world.call("GET", path, user=user)
            check(status == (200 if sees else 403), "GET %s as %s: %d %s" % (path, user, status, text))
        listed = [c["name"] for c in world.must("GET", "/api/connections", user=user)]
        check((shown["name"] in listed) == sees, "%s sees %s" % (user, listed))
        if user != "administrator":
            for path in (name, "/api/connections/username/guest"):
                status, _, text = world.call("DELETE", path, user=user)
                check(status == 403, "DELETE %s as %s: %d %s" % (path, user, status, text))
    client.sync()   # it is still there
    client.close()


def a_dry_run_tells_nothing(world, method, path, body, user):
    """The dry run of a change that would be refused is refused too, unless it only repeats the request."""
    status, _, text = world.call(method, "/api/dry-run/" + path, body, user)
    repeats = status == 200 and json.loads(text)["messages"] == 0 and not json.loads(text)["notes"] and \
        re.search(r"This will (declare|publish) ", text)
    check(status == 403 or "has no dry run" in text or repeats, "dry run of %s %s as %s: %s" % (method, path, user, text))


def rights_in_the_vhost(world):
    """Operations on what is in a vhost, for users who lack one right: what AMQP refuses, in its words."""
    world.make()
    message = {"properties": {}, "routing_key": "k", "payload": "m", "payload_encoding": "string", "delay_ms": 1000}
    get = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
    refusal = "%s access to %s '%s' in vhost '/' refused for user '%s'"
    for method, path, body, needs in (
            ("PUT", "queues/%2F/q2", {}, [("configure", "queue", "q2")]),
            ("PUT", "queues/%2F/q3", {"arguments": {"x-dead-letter-exchange": "x"}},
             [("configure", "queue", "q3"), ("read", "queue", "q3"), ("write", "exchange", "x")]),
            ("PUT", "exchanges/%2F/x2", {"type": "direct"}, [("configure", "exchange", "x2")]),
            ("PUT", "exchanges/%2F/x3", {"type": "direct", "arguments": {"alternate-exchange": "x"}},
             [("configure", "exchange", "x3"), ("read", "exchange", "x3"), ("write", "exchange", "x")]),
            ("POST", "bindings/%2F/e/x/q/q", {"routing_key": "z"}, [("write", "queue", "q"), ("read", "exchange", "x")]),
            ("POST", "bindings/%2F/e/x/e/y", {"routing_key": "z"}, [("write", "exchange", "y"), ("read", "exchange", "x")]),
            ("DELETE", "bindings/%2F/e/x/q/q/k", None, [("write", "queue", "q"), ("read", "exchange", "x")]),
            ("POST", "exchanges/%2F/x/publish", message, [("write", "exchange", "x")]),
            ("POST", "exchanges/%2F/amq.default/publish", message, [("write", "exchange", "amq.default")]),
            ("POST", "queues/%2F/q/get", get, [("read", "queue", "q")]),
            ("GET", "queues/%2F/q/delayed", None, [("read", "queue", "q")]),
            ("POST", "queues/%2F/q/delayed/drop", {"all": True}, [("read", "queue", "q")]),
            ("POST", "queues/%2F/r/delayed", {"messages": [message]},
             [("write", "exchange", "amq.default"), ("read", "queue", "r")]),
            ("POST", "queues/%2F/q/redrive", {"target": "r"}, [("write", "exchange", "amq.default"), ("read", "queue", "q")]),
            ("POST", "queues/%2F/log/stream", {}, [("read", "queue", "log")]),
            ("POST", "queues/%2F/log/trim", {"before": "next"}, [("configure", "queue", "log"), ("read", "queue", "log")]),
            ("PUT", "queues/%2F/log/reader?name=billing", {"offset": "next"}, [("configure", "queue", "log"), ("read", "queue", "log")]),
            ("DELETE", "queues/%2F/log/reader?name=billing", None, [("configure", "queue", "log"), ("read", "queue", "log")]),
            ("POST", "queues/%2F/log/replay", {"target": "r"}, [("write", "exchange", "amq.default"), ("read", "queue", "log")]),
            ("POST", "queues/%2F/log/replay", {"exchange": "x"}, [("write", "exchange", "x"), ("read", "queue", "log")]),
            ("PUT", "queues/%2F/fed2", FED, [("configure", "queue", "fed2"), ("read", "queue", "log")]),
            ("PUT", "queues/%2F/log/feed?queue=fed", {"offset": "next"}, [("configure", "queue", "fed"), ("read", "queue", "log")]),
            ("PUT", "queues/%2F/r/retry", {"min": 2000}, [("configure", "queue", "r")]),
            ("DELETE", "queues/%2F/r/retry", None, [("configure", "queue", "r")]),
            ("DELETE", "queues/%2F/q/contents", None, [("read", "queue", "q")]),
            ("DELETE", "queues/%2F/q", None, [("configure", "queue", "q")]),
            ("DELETE", "exchanges/%2F/x", None, [("configure", "exchange", "x")])):
        for user in ("no-configure", "no-write", "no-read"):
            missing = [need for need in needs if need[0] == user[3:]]
            if not missing:
                continue
            status, _, text = world.call(method, "/api/" + path, body, user)
            check(status == 403 and refusal % (*missing[0], user) in text,
                  "%s %s as %s: %d %s" % (method, path, user, status, text))
            if method != "GET":
                a_dry_run_tells_nothing(world, method, path, body, user)
        status, _, text = world.call(method, "/api/" + path, body, "outsider-administrator")
        check(status == 403, "%s %s as an administrator without permissions: %d %s" % (method, path, status, text))
        check(world.call("GET", "/api/queues/%2F/q", user="guest")[0] == 200, "the queue is gone")
    world.limit_topics("management")
    for method, path, body, word in (("POST", "exchanges/%2F/x/publish", message, "write"),
                                     ("POST", "bindings/%2F/e/x/q/q", {"routing_key": "k2"}, "read")):
        status, _, text = world.call(method, "/api/" + path, body, "management")
        check(status == 403 and "%s access to topic 'k" % word in text, "%s: %d %s" % (path, status, text))
    world.must("DELETE", "/api/topic-permissions/%2F/management")


def rights_of_a_link(world):
    """Each local end needs what a client would need there."""
    world.make()
    for keys, rights, words in (
            ({"src-queue": "q", "dest-queue": "r"}, (ALL, ALL, NONE), "read access to queue 'q'"),
            ({"src-exchange": "x", "dest-queue": "r"}, (ALL, ALL, NONE), "read access to exchange 'x'"),
            ({"src-queue": "log", "dest-queue": "r"}, (ALL, ALL, NONE), "read access to queue 'log'"),
            ({"src-queue": "r", "dest-uri": "https://hooks.test"}, (ALL, ALL, NONE), "read access to queue 'r'"),
            ({"src-queue": "q", "dest-queue": "r"}, (ALL, NONE, ALL), "write access to exchange 'amq.default'"),
            ({"src-queue": "q", "dest-exchange": "x"}, (ALL, NONE, ALL), "write access to exchange 'x'"),
            ({"src-queue": "q", "dest-queue": "new"}, (NONE, ALL, ALL), "configure access to queue 'new'")):
        world.user("maker", "policymaker", *rights)
        value = {"src-uri": "amqp://", "dest-uri": "amqp://", **keys}
        status, _, text = world.call("PUT", "/api/parameters/shovel/%2F/s", {"value": value}, "maker")
        check(status == 403 and words in text, "%s: %d %s" % (keys, status, text))


def a_policy_sends_nowhere_where_its_maker_may_not_write(world):
    """What a queue's or exchange's argument asks for, a policy does, too."""
    world.make()
    world.user("maker", "policymaker", ALL, "^open", ALL)
    for key in ("dead-letter-exchange", "alternate-exchange"):
        for exchange, right in (("open", True), ("x", False), ("", False)):
            status, _, text = world.call("PUT", "/api/policies/%2F/p", {"pattern": "^q", "definition": {key: exchange}}, "maker")
            named = exchange or "amq.default"
            check(status in (201, 204) if right else status == 403 and "write access to exchange '%s'" % named in text,
                  "%s = %r: %d %s" % (key, exchange, status, text))
    world.must("PUT", "/api/policies/%2F/p", {"pattern": "^q", "definition": {"dead-letter-exchange": "x"}})
    world.must("DELETE", "/api/policies/%2F/p")


def changes_count_at_once(world):
    """The next request goes by the new tags, permissions and password."""
    world.user("moody", "management", ALL, ALL, ALL)
    world.must("GET", "/api/queues/%2F/q", user="moody")
    world.must("DELETE", "/api/permissions/%2F/moody")
    check(world.call("GET", "/api/queues/%2F/q", user="moody")[0] == 403, "without permissions")
    world.user("moody", "", ALL, ALL, ALL)
    check(world.call("GET", "/api/whoami", user="moody")[0] == 403, "without a tag")
    world.must("PUT", "/api/users/moody", {"password": "another", "tags": "administrator"})
    check(world.call("GET", "/api/whoami", user="moody")[0] == 401, "the old password")
    world.must("GET", "/api/users", user="moody", password="another")
    world.must("DELETE", "/api/users/moody")
    check(world.call("GET", "/api/whoami", user="moody", password="another")[0] == 401, "who was deleted")


def refusals_take_their_time(world):
    """As long for a name that exists as for one that does not, never less than login_failure_delay_ms (here 200)."""
    for user, password in (("guest", "wrong"), ("nobody-of-that-name", "wrong"), ("guest", "")):
        began = time.monotonic()
        check(world.call("GET", "/api/whoami", user=user, password=password or " ")[0] == 401, "logged in")
        check(time.monotonic() - began >= 0.2, "%s was refused after %g s" % (user, time.monotonic() - began))


def other_sites(world):
    """What a browser does for another site changes nothing, whatever log-in it remembers; tools without those fields pass."""
    own = "http://127.0.0.1:%d" % world.broker.http
    for method, described, path in world.operations():
        if method not in WRITES:
            continue
        for headers in ({"Origin": "https://evil.example"}, {"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"},
                        {"Sec-Fetch-Site": "same-site"}, {"Origin": own + "1"}, {"Origin": "http://127.0.0.1"},
                        {"Origin": "https://evil.example", "Content-Type": "text/plain"},
                        {"Origin": own, "Sec-Fetch-Site": "cross-site"}):
            status, answer, text = world.call(method, path, {}, "guest", headers=headers)
            check(status == 403 and "another site" in text, "%s %s with %s: %d %s" % (method, path, headers, status, text))
            check(not any(name.lower().startswith("access-control-") for name in answer), "%s" % answer.items())
    for headers in ({}, {"Origin": own}, {"Origin": own, "Sec-Fetch-Site": "same-origin"}, {"Sec-Fetch-Site": "none"}):
        status, _, text = world.call("PUT", "/api/queues/%2F/q-origin", {}, "guest", headers=headers)
        check(status in (201, 204), "with %s: %d %s" % (headers, status, text))
    status, answer, _ = world.call("OPTIONS", "/api/queues/%2F/q-origin", headers={
        "Origin": "https://evil.example", "Access-Control-Request-Method": "DELETE"})
    check(not any(name.lower().startswith("access-control-") for name in answer), "a preflight is granted: %s" % answer.items())


def headers_of_every_answer(world):
    for method, path, user in (("GET", "/", None), ("GET", "/api/whoami", "guest"), ("GET", "/api/whoami", None),
                               ("GET", "/api/none-such", "guest"), ("PATCH", "/api/queues", "guest"), ("GET", "/metrics", "guest"),
                               ("PUT", "/api/queues/%2F/q", "guest"), ("HEAD", "/", None)):
        status, headers, _ = world.call(method, path, {} if method == "PUT" else None, user)
        for name, value in (("X-Content-Type-Options", "nosniff"), ("X-Frame-Options", "DENY"),
                            ("Referrer-Policy", "no-referrer"), ("Cross-Origin-Resource-Policy", "same-origin")):
            check(headers[name] == value, "%s %s (%d): %s: %s" % (method, path, status, name, headers[name]))
        policy = headers["Content-Security-Policy"]
        check("default-src 'none'" in policy and "frame-ancestors 'none'" in policy and "unsafe" not in policy,
              "%s %s: %s" % (method, path, policy))
        check("Set-Cookie" not in headers, "a cookie")
        check(headers["Strict-Transport-Security"] is None, "HSTS without TLS")


CASES = [what_each_tag_may, without_the_vhost, lists_across_vhosts, a_header_narrows_lists_to_a_vhost,
         others_connections, rights_in_the_vhost, rights_of_a_link, a_policy_sends_nowhere_where_its_maker_may_not_write,
         changes_count_at_once, refusals_take_their_time, other_sites, headers_of_every_answer]


@pytest.mark.core
@cases(CASES)
def test(case, broker):
    case(World(broker.start()))


@pytest.mark.core
def test_who_is_nobody(broker):
    broker.flags += ["--login-failure-delay-ms", "0"]
    who_is_nobody(World(broker.start()))


@pytest.mark.clients
@cases([what_each_tag_may, without_the_vhost, lists_across_vhosts, a_header_narrows_lists_to_a_vhost,
        others_connections, rights_in_the_vhost, a_policy_sends_nowhere_where_its_maker_may_not_write])
def test_with_tokens(case, broker):
    with IdentityProvider(algorithm="ES256") as provider:
        broker.flags += provider.flags
        broker.start().logged("may have the keys")
        case(TokenWorld(broker, provider))
