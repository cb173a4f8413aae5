"""Checks that every command of tarrymqctl either acts on the vhost that -p names or refuses the option.

The commands come from `tarrymqctl help`, so a new command fails here until one of the tables lists it.

Run it with `tools/test conformance/ctl/ctl_vhosts.py`.
"""
import re
from typing import Any

import pytest
from ctl_rig import FORBIDDEN, NOT_FOUND, USAGE, Rig, is_open
from harness import cases, check, until

pytestmark = pytest.mark.clients

REFUSING = """status; ping; check alive; log_tail; list_users; list_global_parameters; list_user_limits; list_nodes
retry_preview --min 1; backup relative; backup_status; drain --no-wait; drain_status; add_user new new; delete_user kim
change_password kim new; clear_password kim; set_user_tags kim; authenticate_user kim kim; hash_password word
set_user_limits kim {}; clear_user_limits kim max-channels; set_cluster_name name; set_global_parameter g 1
clear_global_parameter g; completion bash; help; convert_config -; cluster hand-over; cluster_status
schedule_preview @daily; check_oauth"""
NAMING = "add_vhost; enable_vhost_deletion_protection; disable_vhost_deletion_protection; delete_vhost"
# The output of each shows the word "chosen" and not the word "other".
LISTING = """list_queues vhost; list_exchanges vhost; list_bindings vhost; list_consumers queue.vhost; list_connections
list_channels vhost; list_vhosts; list_permissions; list_topic_permissions; list_policies vhost
list_operator_policies vhost; list_vhost_limits; list_user_permissions kim; list_redrives; export_definitions -
list_retry_rules vhost; audit; timeline; list_failures; list_messages; find m; export_messages; top
list_shovels; list_federation_upstreams; list_federation_links; list_schedules"""
# These run in order, on objects that only the chosen vhost has or that the other vhosts must keep.
ACTING = """move_from --remove-links; alerts chosen --mute 1h
declare_queue new; declare_exchange topic x; bind x new k; unbind x new k; delete_exchange x; publish new m
get new; purge_queue new; delete_queue new; retry chosen; retry_set chosen --min 600000; retry_clear chosen
queue_settings chosen
show_message MESSAGE; postpone_messages --all --for 1h --dry-run; dead_letter_messages --all --dry-run
list_delayed chosen; delayed_show chosen WAITING; delayed_redeliver chosen --all; delayed_dead_letter chosen --all
delayed_drop chosen --all; redrive chosen --dry-run; redrive_status REDRIVE; cancel_redrive REDRIVE
migrate_waiting chosen --wait-queue empty --from SOURCE; set_policy p ^b {"max-length":2}; clear_policy p
set_operator_policy p ^b {"max-length":2}; clear_operator_policy p; set_vhost_limits {"max-queues":70}
clear_vhost_limits; set_topic_permissions kim amq.topic b b; clear_topic_permissions kim; set_permissions kim b b b
clear_permissions kim; set_parameter shovel move SHOVEL; list_parameters; import_definitions -
retry_rule p; retry_rule_set p ^b --min 2; retry_rule_clear p; close_connection CONNECTION; close_all_connections
protect ^none --no-dead-letter-queue
flow_set chosen --group-by queue; flow chosen; list_groups chosen; group chosen *; group_set chosen * --paused
group_clear chosen *; purge_group chosen *; breaker_close chosen; pause_queue chosen; resume_queue chosen
flow_clear chosen; retry_messages --all; drop_messages --all; pause_shovel s; resume_shovel s; restart_shovel s
erase_messages --text absent; import_messages /dev/null
delete_shovel s; add_shovel t --src-queue a --dest-queue b; restart_federation_link empty
delete_federation_upstream u; add_federation_upstream v NOWHERE; resume_links
schedule s; schedule_set s @yearly --queue chosen; schedule_pause s; schedule_resume s; schedule_run s
schedule_clear s
declare_queue log --type stream; read_stream log; move_reader log r first; list_readers log; forget_reader log r
replay log --target chosen --dry-run; trim_stream log next"""
# tail would never end on a queue that it finds.
FAILING = "clear_parameter shovel absent; tail other"
SHOVEL = """{"src-uri": "amqp://", "src-queue": "empty", "dest-uri": "amqp://", "dest-queue": "chosen",
             "src-delete-after": "queue-length"}"""
IMPORTED = b'{"queues": [{"name": "imported", "vhost": "other", "durable": true}]}'
RETRIES = {"durable": True, "arguments": {"x-delayed-retry-min": 600000, "x-dead-letter-exchange": "amq.fanout"}}


def calls(table: str) -> list[list[str]]:
    return [call.split() for call in re.split("[;\n]", table)]


def spellings(words: list[str], vhost: str) -> list[list[str]]:
    command, arguments = words[0], words[1:]
    return [["-p", vhost, *words], [*words, "--vhost", vhost], [command, "--vhost=" + vhost, *arguments],
            [command, "-p", vhost, *arguments], ["--vhost=" + vhost, *words], [*words, "-p" + vhost]]


def spelt(words: list[str], vhost: str, turn: int) -> list[str]:
    """Uses each spelling of the option in turn."""
    choices = spellings(words, vhost)
    return choices[turn % len(choices)]


class Site(Rig):
    """Fills the vhosts "chosen" and "other" alike. Each has a queue that is named after it."""

    def fill(self) -> None:
        self.api("PUT", "users/kim", {"password": "kim", "tags": "management"})
        self.connections, self.redrives = {}, {}
        self.nowhere = self.broker.url.replace("%2F", "absent")
        for vhost in "chosen", "other":
            self.api("PUT", f"vhosts/{vhost}", {})
            self.api("PUT", f"permissions/{vhost}/kim", {"configure": ".*", "write": ".*", "read": ".*"})
            self.api("PUT", f"topic-permissions/{vhost}/kim", {"exchange": "amq.topic", "write": "a", "read": "a"})
            self.api("PUT", f"vhost-limits/{vhost}/max-queues", {"value": 50})
            for kind in "policies", "operator-policies":
                self.api("PUT", f"{kind}/{vhost}/p", {"pattern": "^a", "definition": {"max-length": 1}})
            self.api("PUT", f"retry-rules/{vhost}/p", {"pattern": "^a", "min": 1})
            self.api("PUT", f"schedules/{vhost}/s", {"cron": "@yearly", "exchange": "amq.direct"})
            self.api("PUT", f"queues/{vhost}/{vhost}", RETRIES)
            self.api("PUT", f"queues/{vhost}/empty", {"durable": True})
            self.api("PUT", f"parameters/federation-upstream/{vhost}/u", {"value": {"uri": self.nowhere}})
            self.api("PUT", f"policies/{vhost}/f", {"pattern": "^empty$", "definition": {"federation-upstream": "u"}})
            self.api("PUT", f"parameters/shovel/{vhost}/s", {"value": {
                "src-uri": self.nowhere, "src-queue": "a", "dest-uri": self.nowhere, "dest-queue": "b"}})
            self.redrives[vhost] = str(self.api("POST", f"queues/{vhost}/{vhost}/redrive", {})["id"])
            self.api("POST", f"queues/{vhost}/{vhost}/delayed", {"messages": [{"payload": "m", "delay_ms": 600000}]})
            self.connections[vhost] = self.connect(vhost)
            self.connections[vhost].channel().basic_consume("empty", print)
        until(lambda: len(self.api("GET", "consumers")) == 2, "both consumers are listed")

    def connection_name(self, vhost: str) -> str:
        return str(self.api("GET", f"vhosts/{vhost}/connections")[0]["name"])

    def outside_chosen(self) -> dict[str, Any]:
        return {section: [entry for entry in entries if "chosen" not in (entry.get("vhost"), entry.get("name"))]
                for section, entries in self.api("GET", "definitions").items() if isinstance(entries, list)}


def the_tables_list_every_command(site: Site) -> None:
    commands = set(re.findall(r"^  ([a-z_]+)(?:, [a-z_]+)*(?:  |$)", site.run("help")[0], re.M))
    listed = {words[0] for table in (REFUSING, NAMING, LISTING, ACTING, FAILING) for words in calls(table)}
    check(commands == listed, f"the tables and the help differ in {commands ^ listed}")
    for command in commands:   # With Debian 13's CLI11, such a pair would abort every command.
        text = site.run(command, "--help")[0]
        positionals = re.findall(r"^  (\w\S*)", text.partition("Positionals:")[2].partition("\n\n")[0], re.M)
        twice = set(positionals) & set(re.findall(r"^  (?:-\S+,)?--([\w-]+)", text, re.M))
        check(not twice, f"{command} has an argument and an option named {twice}")


def commands_for_the_whole_broker_refuse_it(site: Site) -> None:
    before = site.api("GET", "definitions")
    for turn, words in enumerate(calls(REFUSING)):
        out, err = site.run(*spelt(words, "chosen", turn), status=USAGE)
        check(not out and f"{words[0]} cannot be limited to a vhost" in err, err)
    check(site.api("GET", "definitions") == before and site.api("GET", "drain")["state"] == "none", "one of them acted")


def a_named_vhost_must_agree_with_it(site: Site) -> None:
    for command, in calls(NAMING):
        _, err = site.run(command, "named", "-p", "other", status=USAGE)
        check("'named', but --vhost is 'other'" in err, err)
        site.run(command, "named", "-p", "named")


def a_missing_vhost_is_an_error(site: Site) -> None:
    for turn, words in enumerate(calls(LISTING) + calls(ACTING) + calls(FAILING)):
        out, err = site.run(*spelt(words, "absent", turn), status=NOT_FOUND)
        check(not out and err == "tarrymqctl: no vhost 'absent'\n", f"{words}: {err}")


def an_empty_or_second_value_is_an_error(site: Site) -> None:
    for words in spellings(["close_all_connections", "other"], "")[:-1] + [
            ["list_queues", "-p", ""], ["purge_queue", "--vhost=", "other", "other"], ["delete_vhost", ""],
            ["close_all_connections", "--vhost", ""], ["close_all_connections", "--of-user=", "why"],
            ["clear_topic_permissions", "kim", "", "-p", "other"], ["redrive", "other", "--queue", "", "-p", "other"]]:
        check("must not be empty" in site.run(*words, status=USAGE)[1], words)
    site.run("-p", "chosen", "close_all_connections", "-p", "other", status=USAGE)
    check(all(map(is_open, site.connections.values())), "a connection was closed")


def lists_show_only_that_vhost(site: Site) -> None:
    for turn, words in enumerate(calls(LISTING)):
        out, _ = site.run(*spelt(words, "chosen", turn))
        check("chosen" in out and "other" not in out, f"{words}: {out}")
    check(site.json("list_permissions", "user", "-p", "chosen") == [{"user": "guest"}, {"user": "kim"}], "columns")
    check({row["vhost"] for row in site.json("list_permissions")} == {"/", "chosen", "other"}, "without the option")


def objects_of_another_vhost_are_not_found(site: Site) -> None:
    for words in (["close_connection", site.connection_name("other")], ["redrive_status", site.redrives["other"]],
                  ["cancel_redrive", site.redrives["other"]]):
        check("in vhost 'chosen'" in site.run(*words, "-p", "chosen", status=NOT_FOUND)[1], words)


def actions_stay_in_that_vhost(site: Site) -> None:
    before = site.outside_chosen()
    places = {"WAITING": site.api("GET", "queues/chosen/chosen/delayed")["items"][0]["id"],
              "MESSAGE": site.api("GET", "messages/chosen")["items"][0]["id"],
              "REDRIVE": site.redrives["chosen"], "CONNECTION": site.connection_name("chosen"),
              "SHOVEL": SHOVEL, "NOWHERE": site.nowhere, "SOURCE": site.broker.url.replace("%2F", "chosen")}
    for turn, words in enumerate(calls(ACTING)):
        site.run(*spelt([places.get(word, word) for word in words], "chosen", turn), stdin=IMPORTED)
        check(site.outside_chosen() == before, f"{words} changed something outside its vhost")
    for words in calls(FAILING):
        check(re.search("no (parameter|queue)", site.run(*words, "-p", "chosen", status=NOT_FOUND)[1]), words)
    site.api("GET", "queues/chosen/imported")
    check(is_open(site.connections["other"]) and not is_open(site.connections["chosen"]), "the wrong one was closed")
    check(site.api("GET", "queues/other/other/delayed")["total_count"] == 1, "the other vhost lost a message")


def close_all_connections_closes_those_of_one_vhost(site: Site) -> None:
    site.connections["chosen"].close()
    kept = site.connect("/")
    for words in spellings(["close_all_connections", "maintenance"], "chosen"):
        until(lambda: not site.api("GET", "vhosts/chosen/connections"), "the vhost has no connections")
        closed = site.connect("chosen")
        out, err = site.run(*words)
        check((out, err) == ("", "This will close 1 connection in vhost 'chosen'.\n1 connection closed\n"), err)
        check(is_open(kept) and not is_open(closed), words)
    site.api("PUT", "users/watcher", {"password": "watcher", "tags": "monitoring"})
    _, err = site.run("close_all_connections", "-p", "/", "-u", "watcher", "--password", "watcher", status=FORBIDDEN)
    check("could not close 1 connection" in err and is_open(kept), err)
    check(site.json("close_all_connections", "-p", "/") == {"closed": 1}, "the count in JSON")
    check(is_open(site.connections["other"]), "-p / closed a connection to another vhost")


@cases([
    the_tables_list_every_command, commands_for_the_whole_broker_refuse_it, a_named_vhost_must_agree_with_it,
    a_missing_vhost_is_an_error, an_empty_or_second_value_is_an_error, lists_show_only_that_vhost,
    objects_of_another_vhost_are_not_found, actions_stay_in_that_vhost, close_all_connections_closes_those_of_one_vhost,
])
def test(case, broker):
    site = Site(broker.start())
    with site:
        site.fill()
        case(site)
