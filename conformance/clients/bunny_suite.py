"""bunny's own integration specs (Ruby) against a broker of this script's own; its vhosts and users are made over the
HTTP API. See skips/bunny.txt for those that are left out. The pauses in the specs take 150 s.

    tools/test conformance/clients/bunny_suite.py
"""
import glob
import json
import os

import pytest

import sources
from harness import check, free_port, need
from harness.certificates import Authority

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
READ = {"configure": "^---$", "write": "^---$", "read": ".*"}
# What its own before_build script does.
MADE = [
    ("vhosts/bunny_testbed", {}), ("vhosts/bunny_dqt_classic", {"default_queue_type": "classic"}),
    ("vhosts/bunny_dqt_quorum", {"default_queue_type": "quorum"}),
    ("vhosts/bunny_dqt_stream", {"default_queue_type": "stream"}),
    ("users/bunny_gem", {"password": "bunny_password", "tags": ""}),
    ("users/bunny_reader", {"password": "reader_password", "tags": ""}),
    ("permissions/bunny_testbed/bunny_reader", READ)] + [
    ("permissions/%s/%s" % (v, u), ALL)
    for v in ("bunny_testbed", "bunny_dqt_classic", "bunny_dqt_quorum", "bunny_dqt_stream")
    for u in ("bunny_gem", "guest")]


def start_with_tls(broker):
    """Returns the AMQPS port. The broker's folder gets the certificates, by the names that the specs read."""
    home = broker.dir
    authority = Authority(home, "ca_certificate", end=".pem")
    cert, key = authority.sign("server", "server", "DNS:localhost,IP:127.0.0.1")
    for made, name in zip(authority.sign("client", "client"), ("client_certificate.pem", "client_key.pem")):
        os.rename(made, os.path.join(home, name))
    amqps = free_port()
    broker.flags += ["--amqps-port", str(amqps), "--tls-cert", cert, "--tls-key", key, "--tls-verify", "peer",
                     "--tls-ca", authority.cert]
    broker.start()
    return amqps


def test(report, broker, folder):
    need("rspec")
    tree = sources.unpack("bunny", folder)
    amqps = start_with_tls(broker)
    for path, body in MADE:
        broker.api(path, body, "PUT")
    helper = os.path.join(tree, "spec", "spec_helper.rb")
    sources.edit(tree, [("require 'bundler'", ""), ("Bundler.require(:default, :test)", "")], "spec/spec_helper.rb")
    check(os.path.exists(helper), "no spec_helper.rb")
    # The kernel also gives port 38000 to clients, so a client that expects a refusal there can connect to itself.
    sources.edit(tree, [("port: 38000", "port: %d" % free_port())],
                 "spec/higher_level_api/integration/connection_spec.rb")
    # The default ports, which most specs rely on.
    with open(os.path.join(tree, "port.rb"), "w") as file:
        file.write('require "amq/protocol/client"\n')
        for name, port in (("DEFAULT_PORT", broker.amqp), ("TLS_PORT", amqps)):
            file.write('AMQ::Protocol.send(:remove_const, :%s)\nAMQ::Protocol.const_set(:%s, %d)\n' % (name, name, port))
        file.write('require "amq/uri"\nAMQ::URI.send(:remove_const, :AMQP_DEFAULT_PORTS)\n'
                   'AMQ::URI.const_set(:AMQP_DEFAULT_PORTS, {"amqp" => 5672, "amqps" => %d})\n' % amqps)
    specs = sorted(os.path.relpath(p, tree) for pattern in ("higher_level_api/integration", "lower_level_api/integration", "issues")
                   for p in glob.glob(os.path.join(tree, "spec", pattern, "*_spec.rb")))
    single = {}
    for pattern, reason in sources.skip_list("bunny.txt"):   # FILE, or FILE @ TEXT
        path, at, text = pattern.partition("@")
        fits = [s for s in specs if os.path.basename(s) == path.strip()]
        check(fits, "%s fits no spec" % path)
        if at:
            single[text.strip()] = reason
        else:
            specs = [s for s in specs if s not in fits]
            report.say("SKIP", path, reason)
    result = os.path.join(folder, "result.json")
    status, output = sources.run_suite(
        report, ["rspec", "-I", "lib", "-I", "spec", "-r", "./port.rb", "--format", "json", "--out", result, *specs],
        cwd=tree, env=dict(os.environ, RABBITMQ_PORT=str(broker.amqp), BUNNY_CERTIFICATE_DIR=broker.dir))
    try:
        with open(result) as file:
            examples = json.load(file)["examples"]
    except (OSError, ValueError):
        report.say("FAIL", "the suite", "ended with %d: %s" % (status, output[-400:]))
        return
    unused = set(single)
    for example in examples:
        name = "%s: %s" % (os.path.basename(example["file_path"]), example["full_description"])
        reasons = [(text, reason) for text, reason in single.items() if text in example["full_description"]]
        unused -= {text for text, _ in reasons}
        if reasons:
            report.say("SKIP", name, reasons[0][1])
        elif example["status"] == "failed":
            report.say("FAIL", name, example["exception"]["message"])
        else:
            report.say("PASS" if example["status"] == "passed" else "SKIP", name,
                       "" if example["status"] == "passed" else "pending in the suite itself")
    check(not unused, "fits no spec: %s" % unused)
