"""A small OpenID Connect provider on loopback, whose tokens and troubles a test chooses.

    with IdentityProvider() as provider, Broker(None, *provider.flags) as broker:
        broker.request("GET", "/api/whoami", headers=bearer(provider.token(sub="operator")))
"""
import base64
import collections
import contextlib
import functools
import http.server
import json
import socketserver
import ssl
import threading
import time
import urllib.parse

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from .ports import free_port

DISCOVERY, KEYS = "/.well-known/openid-configuration", "/keys"


def scopes(words):
    """Gives each word the broker's default prefix."""
    return " ".join("tarrymq." + word for word in words.split())


EVERYTHING = scopes("tag:administrator configure:*/* write:*/* read:*/*")


def bearer(token):
    return {"Authorization": "Bearer " + token}


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


@functools.cache
def rsa_key(bits):
    return rsa.generate_private_key(65537, bits)


class Key:
    """Each EC key is new. All RSA keys of one size are the same, because they are slow to make."""

    def __init__(self, kid, algorithm="ES256", bits=2048):
        self.kid, self.algorithm = kid, algorithm
        curve = {"ES256": ec.SECP256R1, "ES384": ec.SECP384R1, "ES512": ec.SECP521R1}.get(algorithm)
        self.private = ec.generate_private_key(curve()) if curve else rsa_key(bits)

    def jwk(self, **members):
        numbers, bits = self.private.public_key().public_numbers(), self.private.key_size

        def text(number):
            return base64url(number.to_bytes((bits + 7) // 8, "big"))
        if self.algorithm.startswith("ES"):
            public = {"kty": "EC", "crv": f"P-{bits}", "x": text(numbers.x), "y": text(numbers.y)}
        else:
            public = {"kty": "RSA", "n": text(numbers.n), "e": "AQAB"}
        return {**public, "kid": self.kid, **members}

    def pem(self):
        return self.private.public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()

    def sign(self, claims, **header):
        """Claims of bytes are signed as they are. A member of the header that is None is left out."""
        header = {"alg": self.algorithm, "kid": self.kid, "typ": "JWT", **header}
        parts = (part if isinstance(part, bytes) else json.dumps({k: v for k, v in part.items() if v is not None})
                 .encode() for part in (header, claims))
        signed = ".".join(map(base64url, parts))
        signer = jwt.algorithms.get_default_algorithms()[self.algorithm]
        return signed + "." + base64url(signer.sign(signed.encode(), self.private))


class IdentityProvider:
    """As a context it listens. stop() takes it down, and start() brings it back on the same port.

    `tls` is (certificate, key). `host` is how the URLs spell the address.
    """

    def __init__(self, tls=None, host="127.0.0.1", algorithm="RS256", bind="127.0.0.1"):
        self.bind, self.port, self.tls = bind, free_port(), tls
        self.issuer = f"{'https' if tls else 'http'}://{host}:{self.port}"
        self.flags = ["--oauth-issuer", self.issuer]
        self.key = Key("first", algorithm)       # It signs the tokens.
        self.keys = [self.key.jwk()]             # These are published.
        self.max_age = None                      # of the keys, in seconds
        self.discovery = {"issuer": self.issuer, "jwks_uri": self.issuer + KEYS,
                          "authorization_endpoint": self.issuer + "/authorize",
                          "token_endpoint": self.issuer + "/token", "end_session_endpoint": self.issuer + "/logout",
                          "revocation_endpoint": self.issuer + "/revoke"}
        self.person = {}                         # the claims of whoever logs in, who gets every scope on request
        # path -> (status, body[, headers]), the bytes of a whole answer, or a function of the fields for either
        self.answers = {}
        self.answering = threading.Event()       # While it is clear, requests are counted and then wait.
        self.answering.set()
        self.requests = collections.Counter()    # by path
        self.last = {}                           # path -> the fields of its last request
        self.server = None

    def token(self, key=None, header=None, seconds=3600, **claims):
        """By default it is a service's, and allows everything. A claim that is None is left out."""
        if not claims.keys() & {"client_id", "cid", "appid"}:
            claims.setdefault("azp", claims.get("sub", "operator"))
        claims = {"iss": self.issuer, "aud": "tarrymq", "sub": "operator", "exp": int(time.time()) + seconds,
                  "scope": EVERYTHING, **claims}
        return (key or self.key).sign(claims, **(header or {}))

    def start(self):
        self.server = Server((self.bind, self.port), Handler)
        self.server.provider = self
        if self.tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*self.tls)
            self.server.socket = context.wrap_socket(self.server.socket, True, do_handshake_on_connect=False)
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def stop(self):
        self.answering.set()
        if self.server:
            self.server.shutdown()
            self.server.server_close()
            self.server = None

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()

    def back_to_client(self, asked, **result):
        query = urllib.parse.urlencode({"state": asked["state"], **result})
        return 302, b"", {"Location": f"{asked['redirect_uri']}?{query}"}

    def tokens_for(self, form):
        """The code and the refresh token are the login's request itself."""
        request = form.get("code") or form["refresh_token"]
        asked = json.loads(request)
        return {"access_token": self.token(**{"scope": asked["scope"], **self.person}), "refresh_token": request,
                "id_token": self.token(aud=asked["client_id"], nonce=asked["nonce"], scope=None)}

    def answer(self, path, fields):
        if path in self.answers:
            return self.answers[path](fields) if callable(self.answers[path]) else self.answers[path]
        if path == "/authorize":
            return self.back_to_client(fields, code=json.dumps(fields))
        if path == "/token":
            return 200, self.tokens_for(fields)
        if path in ("/logout", "/revoke"):
            return 200, {}
        if path == DISCOVERY:
            return 200, self.discovery
        if path == KEYS:
            cache = {} if self.max_age is None else {"Cache-Control": f"public, max-age={self.max_age}"}
            return 200, {"keys": self.keys}, cache
        return 404, {"error": "not_found"}


class Server(socketserver.ThreadingTCPServer):   # HTTPServer would look its own name up.
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


class Handler(http.server.BaseHTTPRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError):   # The client has given up, or does not trust the certificate.
            super().handle()

    def do_GET(self):
        provider = self.server.provider
        path, _, query = self.path.partition("?")
        form = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        fields = dict(urllib.parse.parse_qsl(form or query))
        provider.last[path] = fields
        provider.requests[path] += 1
        provider.answering.wait()
        answer = provider.answer(path, fields)
        if isinstance(answer, bytes):
            self.wfile.write(answer)
            return
        status, body, headers = (*answer, {})[:3]
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Type": "application/json", "Content-Length": len(body), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass
