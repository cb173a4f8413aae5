"""Starts and prepares the brokers that are compared."""
import contextlib
import dataclasses
import os
import shlex
import shutil
import subprocess
import tempfile
import urllib.parse
from typing import Iterator

from harness import PROGRAM, Broker, check
from harness.rabbitmq import RabbitMQ

from .connection import Address, Connection

HELP = """A set-up is one of these:
  rabbitmq                             a RabbitMQ of its own, which `tools/setup clients` installs
  'rabbitmq PATH'                      another version, by its rabbitmq-server or a Debian root that has it
  'tarrymq --workers 2'                the built broker with these flags
  'old/tarrymq --workers 1'            another build
  "tarrymq + protect '.*'"             the broker after one or more commands of tarrymqctl
  amqp://guest:guest@127.0.0.1:5672/   a running broker; add ?http=15672 for programs with policies"""
# A comparison makes thousands of connections and queues, and nobody reads their statistics.
RABBITMQ_SETTINGS = """log.connection.level = none
management_agent.disable_metrics_collector = true
raft.wal_max_size_bytes = 64000000
deprecated_features.permit.global_qos = true
"""


@dataclasses.dataclass(frozen=True)
class SetUp:
    name: str
    address: Address

    def rabbitmq_version(self) -> str:
        """It is empty for another broker."""
        with contextlib.closing(Connection(self.address)) as connection:
            return str(connection.server["version"]) if connection.server.get("product") == "RabbitMQ" else ""

    def lacks(self) -> list[str]:
        """Returns the features that cannot be compared. TarryMQ's quorum queues are those of RabbitMQ 4.3."""
        numbers = [int(number) for number in self.rabbitmq_version().split(".")[:2] if number]
        if numbers and numbers < [4, 3]:
            return ["quorum", "retries", "policies"]
        return [] if self.address.http else ["policies"]


def address_of(url: str) -> Address:
    parts, decode = urllib.parse.urlsplit(url), urllib.parse.unquote
    return Address(parts.hostname or "127.0.0.1", parts.port or 5672, decode(parts.username or "guest"),
                   decode(parts.password or "guest"), decode(parts.path[1:]) or "/",
                   int(dict(urllib.parse.parse_qsl(parts.query)).get("http", 0)))


def memory_folder() -> str | None:
    """A sync takes no time in memory. A container may have too little of it there, and TMPDIR names another place."""
    is_roomy = os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 4 << 30
    return "/dev/shm" if is_roomy and "TMPDIR" not in os.environ else None


def prepare(broker: Broker, command: list[str]) -> None:
    program = os.path.join(os.path.dirname(broker.program), "tarrymqctl")
    check(os.path.exists(program), f"{program} is missing; a command needs the tool beside its broker")
    done = subprocess.run([program, "--uri", f"http://guest:guest@{broker.host}:{broker.http}", *command],
                          stdin=subprocess.DEVNULL, capture_output=True, text=True)
    check(done.returncode == 0, f"tarrymqctl {shlex.join(command)} failed: {done.stdout}{done.stderr}")


@contextlib.contextmanager
def started(text: str) -> Iterator[SetUp]:
    """HELP describes the text. A broker of TarryMQ must stop cleanly afterwards."""
    if text.startswith("amqp://"):
        address = address_of(text)
        yield SetUp(f"{address.host}:{address.port}", address)
    elif text.partition(" ")[0] == "rabbitmq":
        program = text.partition(" ")[2].strip()
        check(not program or os.path.exists(program), f"there is no program '{program}'. {HELP}")
        with RabbitMQ(settings=RABBITMQ_SETTINGS, parent=memory_folder(), program=program) as rabbitmq:
            yield SetUp(text, address_of(f"{rabbitmq.url}?http={rabbitmq.http}"))
    else:
        commands: list[list[str]] = [[]]
        for word in shlex.split(text):
            if word == "+":
                commands.append([])
            else:
                commands[-1].append(word)
        program, *flags = commands[0] or [""]
        program = PROGRAM if program == "tarrymq" else program
        check(os.path.isfile(program), f"there is no program '{program}'. {HELP}")
        with (tempfile.TemporaryDirectory(prefix="tarrymq-test-", dir=memory_folder()) as folder,
              Broker(folder, *flags, program=os.path.abspath(program)) as broker):
            for command in commands[1:]:
                prepare(broker, command)
            yield SetUp(text, address_of(f"{broker.url}?http={broker.http}"))
            check(broker.stop() == 0, f"{text} did not stop cleanly: {broker.log_end()}")
