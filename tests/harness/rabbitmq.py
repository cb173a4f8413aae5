"""A RabbitMQ of a test's own, on free ports, with its management API. `tools/setup clients` installs the program.

It takes 10 to 20 seconds to start, so the cases of a script share one. TARRY_TEST_RABBITMQ names another
rabbitmq-server, or the root folder of a Debian system that has the package.
"""
import shutil
import tempfile
from pathlib import Path
from typing import Any, Sequence

from .broker import ROOT
from .checks import check, parameter, skip, until
from .http_client import Http
from .ports import free_ports
from .process import Process

START_S = 300
ERLANG_FLAGS = "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}"
# One scheduler that never spins leaves the processors to the other cases.
MODEST = "+S 1:1 +SDcpu 1:1 +sbwt none +sbwtdcpu none +sbwtdio none "
# It runs a command in the root $1, with the folder $2 as /mnt. The mounts are private, so the root stays unchanged.
ENTER_ROOT = """root=$1 && mount --bind "$2" "$root/mnt" && mount --rbind /dev "$root/dev" &&
mount --rbind /proc "$root/proc" && shift 2 && exec unshare --root "$root" --wd /mnt "$@"
"""
DEBIAN_PROGRAM = Path("/usr/lib/rabbitmq/bin/rabbitmq-server")


def version_of(program: Path) -> str:
    """Reads it from a folder's name, because `rabbitmqctl version` leaves an epmd running."""
    if program.is_dir():
        program = next(program.glob("usr/lib/rabbitmq/lib/*/sbin/rabbitmq-server"))
    return next(program.resolve().parents[1].glob("plugins/rabbit-[0-9]*")).name.removeprefix("rabbit-")


class RabbitMQ(Process):
    """As a context it is started on entry and ended on exit. After `kill`, `start` brings it back with its data."""

    def __init__(self, plugins: Sequence[str] = (), settings: str = "", *, measured: Path | None = None,
                 amqp: int = 0, parent: str | None = None, program: str = "") -> None:
        """`measured` is the program for a benchmark. It gets all processors, and no plugin that was not asked for."""
        self.program = measured or Path(program or parameter("rabbitmq", f"{ROOT}/build/rabbitmq/bin/rabbitmq-server"))
        if not self.program.exists():
            skip("RabbitMQ is not installed (tools/setup clients)")
        self.dir = tempfile.mkdtemp(prefix="tarrymq-test-rabbitmq-", dir=parent)
        self.host = "127.0.0.1"
        self.amqp, self.http, distribution, epmd = free_ports(4)
        self.amqp = amqp or self.amqp
        folder = Path(self.dir)
        plugins = plugins if measured else ["rabbitmq_management", *plugins]
        if "rabbitmq_management" in plugins:
            settings = f"management.tcp.ip = {self.host}\nmanagement.tcp.port = {self.http}\n{settings}"
        (folder / "plugins").write_text(f"[{','.join(plugins)}].\n")
        (folder / "rabbitmq.conf").write_text(f"listeners.tcp.1 = {self.host}:{self.amqp}\n{settings}")
        root, home = None, self.dir
        if self.program.is_dir():
            root, home, self.program = self.program.resolve(), "/mnt", DEBIAN_PROGRAM
        super().__init__(folder / "rabbitmq.log", {
            "HOME": home, "PATH": f"{self.program.parent}:/usr/bin:/bin", "LANG": "C.UTF-8",
            "RUNNING_UNDER_SYSTEMD": "true",   # The script then becomes the server, and signals reach that.
            "ERL_EPMD_ADDRESS": self.host, "ERL_EPMD_PORT": str(epmd), "RABBITMQ_DIST_PORT": str(distribution),
            "RABBITMQ_NODENAME": f"test{self.amqp}@localhost",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG_FLAGS if measured else MODEST + ERLANG_FLAGS,
            "RABBITMQ_MNESIA_BASE": f"{home}/data", "RABBITMQ_LOG_BASE": home, "RABBITMQ_LOGS": "-",
            "RABBITMQ_CONFIG_FILE": f"{home}/rabbitmq.conf", "RABBITMQ_CONF_ENV_FILE": f"{home}/none",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{home}/plugins"})
        # Erlang would otherwise start its name server as a daemon, which outlives the test.
        self.epmd = Process(folder / "epmd.log", self.environment)
        if root:
            # The root need not have an /etc/hosts.
            (folder / "inetrc").write_text('{host, {127,0,0,1}, ["localhost"]}.\n{lookup, [file]}.\n')
            self.environment["ERL_INETRC"] = f"{home}/inetrc"
            self.wrapper = self.epmd.wrapper = [
                "unshare", "--map-root-user", "--mount", "sh", "-c", ENTER_ROOT, "sh", str(root), self.dir]

    @property
    def url(self) -> str:
        return f"amqp://guest:guest@{self.host}:{self.amqp}/%2F"

    def start(self) -> "RabbitMQ":
        """Returns once clients may connect."""
        def is_ready() -> bool:
            check(self.running(), f"RabbitMQ did not start: {self.log_end()}")
            return "Server startup complete" in self.log(log_start)

        if not self.epmd.running():
            self.epmd.spawn(["epmd"], env=self.environment)
        log_start = Path(self.log_path).stat().st_size if self.process else 0
        self.spawn([self.program], env=self.environment)
        until(is_ready, "RabbitMQ starts", START_S)
        return self

    def end(self) -> None:
        super().end()
        self.epmd.end()
        shutil.rmtree(self.dir, ignore_errors=True)

    def __enter__(self) -> "RabbitMQ":
        try:
            return self.start()
        except BaseException:
            self.end()
            raise

    def __exit__(self, *_: object) -> None:
        self.end()

    def api(self, path: str, body: object = None, method: str | None = None) -> Any:
        return Http(self.http, host=self.host).api(path, body, method)
