"""A broker with a provider, for the tests of tokens. A script takes the fixtures with `globals().update(FIXTURES)`."""
import contextlib
import html
import http.client
import json
import re
import signal
from pathlib import Path
from urllib.parse import urlencode, urlsplit

import pytest

from examples import example
from harness import Broker
from harness.client import Client
from harness.identity_provider import IdentityProvider, bearer, scopes
from harness.wire import Gone, long, short

CAPABILITIES = ["authentication_failure_close", "consumer_cancel_notify"]
LOGIN_REFUSED = ("closed: 403 ACCESS_REFUSED - Login was refused using authentication mechanism PLAIN. For details see "
                 "the broker logfile.")
MAPPED = "[::ffff:127.0.0.1]"   # The broker treats this spelling of loopback like another machine.


def connect(server, token, user="", **options):
    return Client(server.amqp, host=server.host, user=user, password=token, capabilities=CAPABILITIES, **options)


def renew(client, token):
    client.call(0, 10, 70, long(token.encode()) + short("a test"), (10, 71))


def publish(client, exchange, key=""):
    client.send(exchange, key)
    client.sync()


def refusal(act, *arguments, **options):
    """Returns what the broker says against it, or ""."""
    try:
        act(*arguments, **options)
    except Gone as gone:
        return str(gone)
    return ""


def manual_settings(issuer, pages_url):
    """Returns the example of docs/oauth.md with other addresses."""
    text = example("oauth")
    return text.replace("https://login.example.org/realms/company", issuer).replace("https://mq.example.org", pages_url)


class Browser:
    """Keeps the cookies of all sites in one jar. `visited` has every address."""

    def __init__(self, cookies=()):
        self.cookies, self.visited = dict(cookies), []

    def step(self, url, form=None):
        """Returns the status, the text, and the address to which the answer leads."""
        self.visited.append(url)
        parts = urlsplit(url)
        headers = {"Cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items() if value),
                   **({"Content-Type": "application/x-www-form-urlencoded"} if form else {})}
        with contextlib.closing(http.client.HTTPConnection(parts.netloc, timeout=60)) as line:
            line.request("POST" if form else "GET", f"{parts.path}?{parts.query}", form and urlencode(form), headers)
            answer = line.getresponse()
            text = answer.read().decode()
        self.cookies.update(one.split(";")[0].split("=", 1) for one in answer.headers.get_all("Set-Cookie", []))
        refresh = re.search(r'http-equiv="refresh" content="0;url=([^"]*)', text)
        return answer.status, text, html.unescape(refresh[1]) if refresh else answer.headers["Location"]

    def go(self, url, form=None, asking=""):
        """Returns the last status and text. `asking` is added to the scopes on the way, as in the address bar."""
        while url:
            status, text, url = self.step(url.replace("&scope=", "&" + urlencode({"scope": asking + " "}))
                                          if asking else url, form)
            form = None
        return status, text


class TokenBroker(Broker):
    """Its settings are in a file, so that reload() can replace them."""

    def __init__(self, provider):
        super().__init__(environment=dict.fromkeys(("https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY"), ""))
        self.environment["SSL_CERT_FILE"] = "/dev/null"   # Reading the system's authorities takes long.
        self.provider = provider
        self.flags += ["--config", self.file("settings.toml", "")]
        self.configure()

    def file(self, name, content):
        Path(self.dir, name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return f"{self.dir}/{name}"

    def configure(self, tables="", **settings):
        settings = {"oauth_issuer": self.provider.issuer, "login_failure_delay_ms": 0, "workers": 2,
                    "goodbye_timeout_ms": 100, **settings}
        self.file("settings.toml", "".join(f"{k} = {json.dumps(v)}\n" for k, v in settings.items()) + tables)
        return self

    @property
    def pages(self):
        return f"http://127.0.0.1:{self.http}"

    def follow_manual(self, before=""):
        """Starts it with the manual's example, and with these lines before that."""
        self.file("settings.toml", f"login_failure_delay_ms = 0\ngoodbye_timeout_ms = 100\nworkers = 2\n{before}\n" +
                  manual_settings(self.provider.issuer, self.pages))
        self.start().logged("may have the keys")
        return self

    def log_in(self, browser=None, asking=""):
        browser = browser or Browser()
        browser.go(self.pages + "/oauth/authorize", asking=asking)
        return browser

    def tags_in(self, browser):
        """Returns None if the browser has no session."""
        status, text = browser.go(self.pages + "/api/whoami")
        return json.loads(text)["tags"] if status == 200 else None

    def problem_in(self, browser):
        return json.loads(browser.go(self.pages + "/oauth/enabled")[1])["problem"]

    def reload(self, tables="", **settings):
        count = self.log_count("SIGHUP: reloaded")
        self.configure(tables, **settings).signal(signal.SIGHUP)
        self.logged("SIGHUP: reloaded", count + 1)

    def ready(self, tables="", **settings):
        """Starts it, and waits until it has keys."""
        self.configure(tables, **settings).start().logged("may have the keys")
        return self

    def token(self, words=None, **claims):
        """`words` are scopes without the prefix."""
        return self.provider.token(**claims, **({} if words is None else {"scope": scopes(words)}))

    def client(self, words=None, vhost="/", **claims):
        return connect(self, self.token(words, **claims), vhost=vhost)

    def call(self, token, path, method="GET", body=None):
        return self.request(method, "/api/" + path, body, bearer(token))

    def user(self, name, tags="", password="secret"):
        self.api("users/" + name, {"password": password, "tags": tags}, "PUT")
        self.api("permissions/%2F/" + name, dict.fromkeys(("configure", "write", "read"), ".*"), "PUT")

    def admits(self, token):
        """Checks both protocols, and returns the user's name."""
        connect(self, token).close()
        status, body = self.call(token, "whoami")
        assert status == 200 and body["auth"] == "oauth", body
        return body["name"]

    def refuses(self, token, cause):
        """Checks that neither protocol tells the client the cause, and that the log does."""
        count = self.log_count(pattern := "refused: .*" + cause)
        said = refusal(connect, self, token)
        assert said == LOGIN_REFUSED, f"{cause}: {said or 'it has logged in'}"
        status, body = self.call(token, "whoami")
        assert (status, body) == (401, {"error": "not_authorised", "reason": "Login failed"}), (status, body)
        self.logged(pattern, count + 1)

    def scopes_of(self, **claims):
        report = self.api("auth/check_oauth", {"token": self.token(**{"scope": None, **claims})})
        assert report["token"], report
        return set(report["token"]["scopes"])


@contextlib.contextmanager
def new_site(**options):
    """A broker that runs at the end must stop cleanly, and its log must have no token."""
    with IdentityProvider(**options) as provider:
        broker = TokenBroker(provider)
        try:
            yield broker
            if broker.process and broker.process.returncode != 2:
                assert broker.stop() == 0, broker.log_end()
            assert not broker.log_count(r"eyJ[\w-]{8}"), broker.log_end()
        finally:
            broker.end()


@pytest.fixture
def site():
    """The provider runs, and the broker is not started yet."""
    with new_site() as broker:
        yield broker


@pytest.fixture(scope="module")
def shared():
    """A running broker with the default settings."""
    with new_site() as broker:
        yield broker.ready()


FIXTURES = {"site": site, "shared": shared}
