"""tarrymqctl from outside: every command against a broker of its own.

Run it with `tools/test conformance/ctl/ctl.py`.
"""
import json
import os
import re
import shutil
import subprocess

import pika
import pytest
from ctl_rig import FORBIDDEN, NOT_FOUND, REFUSED, UNREACHABLE, USAGE, WELL
from harness import CTL, DEADLINE_S, Broker, Fail, cases, check, free_ports, until

pytestmark = pytest.mark.core


class World:
    def __init__(self, broker):
        self.broker, self.folder = broker, broker.dir

    def run(self, *words, status=WELL, stdin="", uri=None):
        """Output and errors; the status must be this one."""
        environment = dict(os.environ, TARRYMQCTL_URI=uri or "http://guest:guest@127.0.0.1:%d" % self.broker.http)
        done = subprocess.run([CTL, *words], input=stdin.encode(), stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                              env=environment, timeout=DEADLINE_S)
        out, err = done.stdout.decode(errors="replace"), done.stderr.decode(errors="replace")
        check(done.returncode == status, "%s: status %d, expected %d; %s %s" % (" ".join(words), done.returncode, status, out, err))
        if status != WELL:
            check(err.strip(), "%s: no word on stderr" % " ".join(words))
        return out, err

    def json(self, *words):
        return json.loads(self.run("--format", "json", *words)[0])


def counted(world, queue, key, count):
    until(lambda: {"name": queue, key: count} in world.json("list_queues", "name", key), "%s of %s: %d" % (key, queue, count))


def status_and_checks(world):
    out, _ = world.run("status")
    for word in ("TarryMQ", "Up for", "Queues", "Memory", "amqp 127.0.0.1:%d" % world.broker.amqp):
        check(word in out, "status does not say %r: %s" % (word, out))
    check(world.json("status")["overview"]["product_name"] == "TarryMQ", "status as JSON")
    world.run("ping")
    world.run("ping", "--no-login", uri="http://guest:wrong@127.0.0.1:%d" % world.broker.http)
    out, _ = world.run("log_tail")
    check("refused" not in out, "a ping without a log-in is one that failed: " + out)
    world.run("ping", "--no-login", uri="http://127.0.0.1:%d" % free_ports(1)[0], status=UNREACHABLE)
    for words in (("alive",), ("ready",), ("alarms",), ("retries",), ("retries", "1000"), ("port", str(world.broker.amqp))):
        check(world.run("check", *words)[0] == "ok\n", "check %s" % (words,))
    _, err = world.run("check", "port", "1", status=REFUSED)
    check("check failed" in err and str(world.broker.amqp) in err, err)
    out, _ = world.run("log_tail", "-n", "5")
    check(len(out.splitlines()) <= 5, "log_tail: %s" % out)


def a_failed_check_names_the_alarm(world):
    with Broker(None, "--disk-free-min-bytes", str(2 ** 50), "--memory-limit-bytes", "1") as broker:
        full = World(broker)
        until(lambda: full.run("status")[0].count("ALARM: publishers") == 2, "two alarms")
        for what in ("alarms", "ready"):
            _, err = full.run("check", what, status=REFUSED)
            check("disk alarm on " in err and "disk_free_min_bytes" in err and "memory alarm on " in err, err)


def misspellings_name_the_nearest(world):
    for words, nearest in ((("list-queues",), "list_queues"), (("-p", "/", "purge", "q"), "purge_queue"), (("staus",), "status"),
                           (("LIST_USERS",), "list_users"), (("list_queues", "--vhots", "v"), "--vhost"),
                           (("delete_queue", "q", "--if-emtpy"), "--if-empty"), (("check", "alarm"), "alarms")):
        check("did you mean '%s'?" % nearest in world.run(*words, status=USAGE)[1], words)
    check("tarrymqctl help lists all" in world.run("xyzzy", status=USAGE)[1], "a word that resembles no command")
    # There are exchanges, but no queues or connections.
    for words, nearest in ((("list_exchanges", "nmae"), "name"), (("list_exchanges", "--sort", "tpye"), "type"),
                           (("list_nodes", "mem_limt"), "mem_limit"), (("list_nodes", "mem_used_details.rat"), "mem_used_details.rate"),
                           (("list_queues", "mesages"), "messages"), (("list_queues", "mesage_stats.ack"), "message_stats.ack"),
                           (("list_queues", "messages_unacked"), "messages_unacknowledged"), (("list_connections", "peerhost"), "peer_host")):
        out, err = world.run("--format", "json", *words)
        check("did you mean '%s'?" % nearest in err and isinstance(json.loads(out), list), "%s: %s" % (words, err))
    check("the fields are hashing_algorithm, " in world.run("list_users", "xyzzy")[1], "a word that resembles no column")
    check(world.run("list_connections", "host", "recv_cnt", "client_properties.product")[1] == "", "a remark on valid columns")


def queues(world):
    world.run("declare_queue", "work", "--arguments", '{"x-delayed-retry-min": 100000, "x-delivery-limit": 3}')
    world.run("declare_queue", "other", "--type", "quorum", "--transient", status=REFUSED)
    world.run("declare_queue", "other", "--type", "quorum")
    world.run("publish", "work", "hello", "--properties", '{"headers": {"k": 1}}')
    world.run("publish", "work", "-", stdin="from stdin")
    counted(world, "work", "messages", 2)
    out, _ = world.run("list_queues", "name", "messages")
    lines = out.splitlines()
    check(lines[0].split() == ["name", "messages"] and ["work", "2"] in [line.split() for line in lines], out)
    check("amq.retry-work" not in out, "a companion: " + out)
    check({"name": "work", "messages": 2} in world.json("list_queues", "name", "messages"), "as JSON")
    check(world.run("-q", "list_queues", "name", "--name", "oth")[0] == "other\n", "filter")
    _, err = world.run("list_queues", "name", "mesages", "message_stats.publish")
    check("no row has the field 'mesages'" in err and "'name'" not in err, "a mistyped column: " + err)
    check(world.run("-q", "list_queues", "mesages")[1] == "", "remarks in spite of -q")
    got = world.json("get", "work", "-n", "5")
    check([m["payload"] for m in got] == ["hello", "from stdin"], got)
    world.run("get", "work", "--mode", "take")
    out, err = world.run("purge_queue", "zzz", "other", status=NOT_FOUND)
    check("from queue 'other'" in out and "zzz" in err, "a missing queue stops the purge: " + out + err)
    out, _ = world.run("purge_queue", "work", "other")
    check(out == "purged 1 message from queue 'work'\npurged 0 messages from queue 'other'\n", out)
    counted(world, "work", "messages", 0)
    world.run("publish", "nowhere", "x", status=REFUSED)
    world.run("declare_exchange", "topic", "news")
    check("no queue 'absent'" in world.run("bind", "news", "absent", "a", status=NOT_FOUND)[1], "the vhost is blamed")
    world.run("bind", "news", "work", "a.#")
    check(any(b["source"] == "news" for b in world.json("list_bindings")), "bound")
    world.run("unbind", "news", "work", "a.#")
    world.run("unbind", "news", "work", "a.#", status=NOT_FOUND)
    world.run("delete_exchange", "news")
    world.run("delete_queue", "work", "other")
    _, err = world.run("delete_queue", "work", status=NOT_FOUND)
    check("work" in err, err)


def users(world):
    world.run("add_user", "kim", "secret", "--tags", "monitoring,policymaker")
    _, err = world.run("add_user", "kim", "secret", status=REFUSED)
    check("already exists" in err, err)
    check({"name": "kim", "tags": ["monitoring", "policymaker"]} in world.json("list_users"), "listed")
    world.run("authenticate_user", "kim", "secret")
    world.run("authenticate_user", "kim", "wrong", status=FORBIDDEN)
    world.run("change_password", "kim", stdin="new\n")
    world.run("authenticate_user", "kim", "new")
    world.run("set_user_tags", "kim", "administrator")
    world.run("authenticate_user", "kim", "new")
    world.run("add_vhost", "v", "--description", "for kim", "--tags", "a,b")
    world.run("-p", "v", "set_permissions", "kim", "^q", "^q", ".*")
    check(world.json("list_user_permissions", "kim") == [{"vhost": "v", "configure": "^q", "write": "^q", "read": ".*"}], "rights")
    kim = "http://kim:new@127.0.0.1:%d" % world.broker.http
    world.run("-p", "v", "declare_queue", "q1", uri=kim)
    _, err = world.run("-p", "v", "declare_queue", "x1", uri=kim, status=FORBIDDEN)
    check("x1" in err, err)
    world.run("-p", "v", "set_topic_permissions", "kim", "amq.topic", "^{username}\\.", ".*")
    check(len(world.json("list_topic_permissions")) == 1, "topic permissions")
    world.run("-p", "v", "clear_topic_permissions", "kim")
    world.run("set_user_limits", "kim", '{"max-connections": 2}')
    check(world.json("list_user_limits") == [{"user": "kim", "value": {"max-connections": 2}}], "limits")
    world.run("clear_user_limits", "kim", "max-connections")
    world.run("-p", "v", "set_vhost_limits", '{"max-queues": 1}')
    world.run("-p", "v", "declare_queue", "q2", uri=kim, status=REFUSED)
    world.run("-p", "v", "clear_vhost_limits")
    world.run("-p", "v", "clear_permissions", "kim")
    world.run("enable_vhost_deletion_protection", "v")
    world.run("delete_vhost", "v", status=REFUSED)
    world.run("disable_vhost_deletion_protection", "v")
    world.run("delete_vhost", "v")
    world.run("clear_password", "kim")
    world.run("authenticate_user", "kim", "new", status=FORBIDDEN)
    world.run("delete_user", "kim")
    world.run("delete_user", "kim", status=NOT_FOUND)
    check(len(world.run("hash_password", "x")[0].strip()) == 48, "hash")


def policies(world):
    world.run("set_policy", "p", "^tmp", '{"max-length": 7}', "--priority", "2", "--apply-to", "queues")
    check(world.json("list_policies")[0]["definition"] == {"max-length": 7}, "policy")
    _, err = world.run("set_policy", "p", "^tmp", "nonsense", status=USAGE)
    check("JSON object" in err and "line 1, column 2" in err, err)
    _, err = world.run("set_global_parameter", "g", '{"a": 1,}', status=USAGE)
    check("line 1, column 9" in err, err)
    _, err = world.run("set_policy", "p", "^tmp", '{"queue-mode": "lazy"}')
    check("queue-mode is kept but has no effect" in err, err)
    _, err = world.run("set_policy", "p", "^tmp", '{"delayed-retry-min": 7}', status=REFUSED)
    check("requires delayed-retry-type" in err, err)
    world.run("set_operator_policy", "o", "^tmp", '{"max-length": 5}')
    check(len(world.json("list_operator_policies")) == 1, "operator policy")
    world.run("clear_policy", "p")
    world.run("clear_operator_policy", "o")
    world.run("set_global_parameter", "g", '{"a": [1]}')
    check({"name": "g", "value": {"a": [1]}} in world.json("list_global_parameters"), "global parameter")
    world.run("clear_global_parameter", "g")
    _, err = world.run("set_parameter", "mine", "n", "text", status=REFUSED)
    check("'mine' not found" in err, err)
    world.run("clear_parameter", "mine", "n", status=NOT_FOUND)
    world.run("set_cluster_name", "night-shift")


def definitions(world):
    world.run("declare_queue", "kept", "--arguments", '{"x-delayed-retry-min": 500}')
    file = os.path.join(world.folder, "defs.json")
    world.run("export_definitions", file)
    check(os.stat(file).st_mode & 0o777 == 0o600, "others can read a new export")
    os.chmod(file, 0o644)
    world.run("export_definitions", file)
    check(os.stat(file).st_mode & 0o777 == 0o600, "others can read an export that replaced a file")
    first = json.load(open(file))
    check([q["name"] for q in first["queues"]] == ["kept"], "exported: %s" % first["queues"])
    world.run("delete_queue", "kept")
    world.run("import_definitions", file)
    check(json.loads(world.run("export_definitions", "-")[0]) == first, "not the same again")
    with open(file, "w") as broken:
        broken.write("[]")
    world.run("import_definitions", file, status=USAGE)
    world.run("import_definitions", os.path.join(world.folder, "none.json"), status=USAGE)
    _, err = world.run("import_definitions", "-", stdin='{"users": [\n{"password": "secret\n', status=USAGE)
    check("line 2, column 21" in err and "secret" not in err, err)
    dump = {"queues": [{"name": "s", "vhost": "/", "durable": True, "arguments": {"x-queue-type": "jelly"}}]}
    out, _ = world.run("import_definitions", "-", stdin=json.dumps(dump))
    check("skipped or changed: queue 's'" in out, out)
    check(world.run("import_definitions", "--strict", "-", stdin=json.dumps(dump), status=REFUSED)[0] == out, "--strict")
    world.run("import_definitions", "--strict", "-", stdin=json.dumps(first))
    world.run("delete_queue", "kept")


def connections(world):
    opened = [pika.BlockingConnection(pika.URLParameters(world.broker.url)) for _ in range(2)]
    until(lambda: len(world.json("list_connections")) == 2, "two connections")
    names = [c["name"] for c in world.json("list_connections")]
    world.run("close_connection", names[0], "night work")
    world.run("close_all_connections", "--of-user", "guest")
    for connection in opened:
        try:
            connection.process_data_events(time_limit=60)
            raise Fail("still there")
        except pika.exceptions.ConnectionClosedByBroker as closed:
            check(closed.reply_code == 320, closed)
    until(lambda: not world.json("list_connections"), "both are gone")
    world.run("close_connection", names[0], status=NOT_FOUND)
    world.run("list_channels")
    world.run("list_consumers")


def retries(world):
    out, _ = world.run("retry_preview", "--min", "500", "--multiplier", "2", "--limit", "5")
    check("retry 5: 8s later" in out, out)
    world.run("declare_queue", "r", "--arguments", '{"x-delayed-retry-min": 500, "x-delivery-limit": 2}')
    check(world.json("retry", "r")["effective"]["min"] == 500, "retry")
    world.run("retry_set", "r", status=USAGE)
    world.run("retry_set", "r", "--min", "700")
    check(world.json("retry", "r")["effective"]["min"] == 700, "override")
    world.run("retry_clear", "r")
    world.run("publish", "r", "m")
    world.run("retry_set", "r", "--min", "100000")
    world.run("get", "r", "--mode", "reject")
    waiting = until(lambda: world.json("list_delayed", "r"), "one waits")
    check(len(waiting) == 1 and waiting[0]["attempt"] == 1, waiting)
    counted(world, "r", "messages_delayed", 1)
    out, _ = world.run("retry", "r")
    check("since the broker started: 1 scheduled, 0 came due, 0 postponed, 1 waiting now" in out and "dead-lettered: none" in out, out)
    waiting = world.json("list_delayed", "r")[0]
    shown = world.json("delayed_show", "r", waiting["id"])
    check(shown["id"] == waiting["id"] and shown["payload"] == waiting["payload"] and shown["attempt"] == 1, shown)
    world.run("delayed_show", "r", "1-0-1-0", status=NOT_FOUND)
    world.run("delayed_redeliver", "r", status=USAGE)
    check(world.run("delayed_redeliver", "r", "--all")[0] == "1 message\n", "redeliver")
    world.run("get", "r", "--mode", "reject")
    world.run("delayed_drop", "r", "--all")
    world.run("delete_queue", "r")


def readable_times(out):
    return re.findall(r"^(\w+_at): 2\d{3}-\d\d-\d\dT\d\d:\d\d:\d\dZ$", out, re.M)


def backup_times(world):
    out, _ = world.run("backup", os.path.join(world.folder, "backup"))
    check(readable_times(out) == ["ended_at", "started_at"], out)
    check(isinstance(world.json("backup_status")["started_at"], int), "JSON has no milliseconds")


def redrives(world):
    world.run("declare_queue", "dead")
    world.run("declare_queue", "origin", "--arguments",
              '{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}')
    for i in range(3):
        world.run("publish", "origin", "m%d" % i)
    world.run("get", "origin", "-n", "3", "--mode", "dead-letter")
    counted(world, "dead", "messages_ready", 3)
    check(world.json("redrive", "dead", "--dry-run") == {"matched": 3}, "dry run")
    out, err = world.run("redrive", "dead", "--wait")
    check("This will move 3 messages" in err, err)
    check(readable_times(out) == ["finished_at", "started_at"], out)
    counted(world, "origin", "messages_ready", 3)
    counted(world, "dead", "messages_ready", 0)
    check(len(world.json("list_redrives")) == 1, "listed")
    world.run("redrive_status", "no-such", status=NOT_FOUND)
    out, err = world.run("redrive", "origin", "--target", "nowhere", "--wait", status=REFUSED)
    check("stopped" in err and "nowhere" in err, "a redrive that was stopped: %s" % err)
    _, err = world.run("redrive", "nowhere", status=NOT_FOUND)
    check("no queue 'nowhere' in vhost '/'" in err, err)
    world.run("delete_queue", "dead", "origin")


def usage_and_errors(world):
    for words in ((), ("no_such_command",), ("list_queues", "--no-such-option"), ("add_user",), ("--format", "xml", "status"),
                  ("--uri", "ftp://x", "status")):
        world.run(*words, status=USAGE)
    check("secret" not in world.run("status", uri="ftp://kim:secret@x", status=USAGE)[1], "an error shows the password")
    _, err = world.run("list_queue", "name", status=USAGE)
    check("unknown command 'list_queue'" in err, err)
    _, err = world.run("-p", "nowhere", "list_queues", status=NOT_FOUND)
    check("no vhost 'nowhere'" in err, err)
    out, _ = world.run("delayed_drop", "--help")
    check("attempt_min" in out and "For example" in out, out)
    first = world.run("--help")[0]
    check(len(first.splitlines()) <= 23 and max(map(len, first.splitlines())) <= 80, "--help does not fit a screen")
    check(world.run(status=USAGE)[1] == first, "without a command, the first help is not shown")
    out, _ = world.run("help")
    for name in re.findall(r"^  (\w+)  ", first, re.M):
        check(f"\n  {name}" in out, "--help names no command: " + name)
    for word, has, lacks in (("Policies", "set_policy", "add_user"), ("user", "add_user", "set_policy"),
                             ("list_queues", "messages_ready", "add_user"), ("retry", "retry_set", "add_user"),
                             ("finish-upgrade", "cluster", "add_user")):
        found = world.run("help", word)[0]
        check(has in found and lacks not in found, found)
    check("tarrymqctl help lists" in world.run("help", "xyzzy", status=USAGE)[1], "a word that concerns nothing")
    for word in ("list_queues", "Exit status", "TARRYMQCTL_URI", "Retries"):
        check(word in out, "help does not say " + word)
    check("messages_ready" in world.run("list_queues", "--help")[0], "help of a command")
    check("tarrymqctl" in world.run("--version")[0], "version")
    port = free_ports(1)[0]
    _, err = world.run("status", uri="http://127.0.0.1:%d" % port, status=UNREACHABLE)
    check(str(port) in err, err)
    _, err = world.run("--hostname", "::1", "--port", str(port), "status", status=UNREACHABLE)
    check("http://[::1]:%d: " % port in err and "malformed" not in err and "illegal" not in err, err)
    _, err = world.run("status", uri="http://guest:wrong@127.0.0.1:%d" % world.broker.http, status=FORBIDDEN)
    check("guest" in err, err)


def completion(world):
    script, _ = world.run("completion", "bash")
    test = script + '\nCOMP_WORDS=(tarrymqctl list_q); COMP_CWORD=1; _tarrymqctl; echo "${COMPREPLY[@]}"'
    test += '\nCOMP_WORDS=(tarrymqctl -p / list_queues --s); COMP_CWORD=4; _tarrymqctl; echo "${COMPREPLY[@]}"'
    out = subprocess.run(["/bin/bash", "-c", test], stdout=subprocess.PIPE, timeout=20).stdout.decode().splitlines()
    check(out[0] == "list_queues", out)
    check("--sort" in out[1], out)
    # Shells that are not there are left out.
    for shell, check_of_it in (("zsh", ["-n"]), ("fish", ["--no-execute"])):
        script, _ = world.run("completion", shell)
        check("list_queues" in script and "sort" in script, shell)
        if shutil.which(shell):
            with open(os.path.join(world.folder, "completion." + shell), "w") as file:
                file.write(script)
            done = subprocess.run([shell, *check_of_it, file.name], stderr=subprocess.PIPE, timeout=20)
            check(done.returncode == 0 and not done.stderr, "%s: %s" % (shell, done.stderr))


@cases([
    status_and_checks, a_failed_check_names_the_alarm, misspellings_name_the_nearest, queues, users, policies,
    definitions, connections, retries, redrives, backup_times, usage_and_errors, completion,
])
def test(case, broker):
    case(World(broker.start()))
