"""Machines with names on one Ethernet, each in namespaces of its own. They need no root, and reach nothing else.

    with Network(folder, ["kelp-1", "kelp-2"]) as network:
        host = network.hosts["kelp-1"]
        host.spawn("node", "holdfast start --seeds kelp-1,kelp-2 --link-key-file link.key")
        host.run("holdfast status")

A host has its own /etc, /run and /var/lib, which are folders below `host.root`. Commands run in `host.home`.
As on Debian, its own name resolves to 127.0.1.1. All its users are one, so it shows no fault of file permissions.
"""

import os
import pathlib
import shlex
import shutil
import subprocess

import pytest
from broker import binary

MTU = 1500
USERS = ["root", "holdfast", "haproxy", "prometheus"]
PATH = f"/run/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
# A namespace ends when its first process reads the end of its input. Meanwhile bash reaps the orphans.
HOLD = "echo up; read -r _"
BOOT = """
    hostname "$1"
    mount --bind "$2" run/bin/holdfast
    mount --rbind run /run
    mount --bind var/lib /var/lib
    mount --bind etc /etc
    ip link set lo up
"""
# Of systemd, this has the ExecStart lines and the environment. It does not wait until a service is ready, and restarts none.
SYSTEMCTL = r"""#!/bin/bash
verb=$1; shift
case "$verb $1" in "--system daemon-reload") exit ;; "enable --now") verb=start ;; esac
for unit; do
    case $unit in -*) continue ;; *.timer) touch "/run/$unit.enabled"; continue ;; esac
    unit=${unit%.service}
    if [ "$verb" = stop ] || [ "$verb" = restart ]; then
        pid=$(cat "/run/$unit.pid" 2>/dev/null) && kill "$pid" && while kill -0 "$pid" 2>/dev/null; do sleep 0.05; done
    fi
    case $verb in
    stop) ;;
    start | restart)
        if grep -q oneshot "/run/units/$unit"; then sh "/run/units/$unit" || exit; continue; fi
        setsid sh "/run/units/$unit" >>"/run/$unit.log" 2>&1 </dev/null &
        echo $! >"/run/$unit.pid" ;;
    *) echo "systemctl $verb is not imitated" >&2; exit 1 ;;
    esac
done
"""
# The scp of a `Terminal`, to a path or to the home of a host. Like the real one, it keeps the mode of a file that exists.
SCP = r"""
scp() {
    local target=${*: -1}
    local host=${target%%:*} path=${target#*:}
    cp "${@:1:$#-1}" "${roots[${host#root@}]}${path:-/home}"
}
"""


def hold(command, script, *arguments, cwd=None):
    """Starts the first process of new namespaces, and returns it when `script` has run. Skips the test if that is not allowed."""
    process = subprocess.Popen([*command, "bash", "-ec", f"{script}\n{HOLD}", "hold", *arguments], cwd=cwd, env={"PATH": PATH},
                               text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    if process.stdout.readline() != "up\n":
        pytest.skip(f"this user may not create hosts in namespaces: {process.communicate()[1].strip()}")
    return process


def variables():
    kept = ("HOLDFAST_WORKERS", "HOLDFAST_HOUSEKEEPING_SPEED", "HOLDFAST_IGNORE_LOCAL_REPLICAS", "LD_LIBRARY_PATH")
    return {name: os.environ[name] for name in kept if name in os.environ} | {"PATH": PATH}


class Network:
    """A switch, and the hosts 10.0.0.1, 10.0.0.2 and so on. Leaving the `with` block ends all their processes."""

    def __init__(self, folder, names):
        self.folder = pathlib.Path(folder)
        self.addresses = {name: f"10.0.0.{number}" for number, name in enumerate(names, 1)}
        self.hosts = {}
        self._boots = 0

    def __enter__(self):
        for program in ("unshare", "nsenter", "ip"):
            if not shutil.which(program, path=PATH):
                pytest.skip(f"hosts in namespaces need {program}")
        self._switch = hold(["unshare", "--user", "--map-root-user", "--net"], "ip link add switch up type bridge")
        self.enter = ["nsenter", "--target", str(self._switch.pid), "--user", "--preserve-credentials", "--net"]
        try:
            for name in self.addresses:
                self.boot(name)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for host in self.hosts.values():
            host.power_off()
        self._switch.communicate()

    def configure(self, script):
        """Runs commands on the switch."""
        subprocess.run([*self.enter, "sh", "-ec", script], env={"PATH": PATH}, check=True)

    def boot(self, name):
        """Starts an empty machine. It takes the place of an earlier one with this name."""
        if name in self.hosts:
            self.hosts[name].power_off()
        self._boots += 1
        self.hosts[name] = Host(self, name, f"port{self._boots}")
        self.hosts[name].plug_in()
        return self.hosts[name]


class Host:
    """One machine."""

    def __init__(self, network, name, port):
        self.network = network
        self.name = name
        self.port = port
        self.address = network.addresses[name]
        self.root = network.folder / f"{name}-{port}"
        self.home = self.root / "home"
        assert os.path.isfile(binary()), binary()
        self._install_system()
        namespaces = ["unshare", "--net", "--uts", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        self._first = hold([*network.enter, *namespaces], BOOT, name, os.path.abspath(binary()), cwd=self.root)
        own = f"/proc/{self._first.pid}/ns"
        self._enter = ["nsenter", "--target", str(self._first.pid), "--user", "--preserve-credentials", "--net", "--uts",
                       "--mount", f"--pid={own}/pid_for_children"]

    def _install_system(self):
        for folder in ("home", "etc", "run/bin", "run/units", "var/lib"):
            (self.root / folder).mkdir(parents=True)
        known = self.network.addresses | {self.name: "127.0.1.1", "localhost": "127.0.0.1"}
        self.write("/etc/hosts", "".join(f"{address} {name}\n" for name, address in known.items()))
        self.write("/etc/nsswitch.conf", "hosts: files\npasswd: files\ngroup: files\n")
        self.write("/etc/passwd", "".join(f"{user}:x:0:0::/nonexistent:/bin/sh\n" for user in USERS))
        self.write("/etc/group", "".join(f"{user}:x:0:\n" for user in USERS))
        if os.path.exists("/etc/ld.so.cache"):
            shutil.copy("/etc/ld.so.cache", self.root / "etc")
        if os.path.exists("/etc/alternatives"):
            shutil.copytree("/etc/alternatives", self.root / "etc/alternatives", symlinks=True)
        self.write("/run/bin/holdfast", "")
        self.write("/run/bin/systemctl", SYSTEMCTL).chmod(0o755)

    def plug_in(self):
        # A machine that replaces another gets its hardware address too, so no host waits for its ARP cache to expire.
        hardware = f"02:00:00:00:00:{int(self.address.rpartition('.')[2]):02x}"
        self.network.configure(f"ip link add {self.port} mtu {MTU} type veth peer name eth0 mtu {MTU} address {hardware} "
                               f"netns {self._first.pid}; ip link set {self.port} master switch up")
        self.run(f"ip address add {self.address}/24 dev eth0; ip link set eth0 up")

    def path(self, path):
        """Where the test finds a file of the host. A relative path begins at its home."""
        return self.root / path[1:] if path.startswith("/") else self.home / path

    def write(self, path, text):
        file = self.path(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def shell(self):
        """The command that runs its further argument as lines of bash on this host."""
        return ["env", f"HOME={self.home}", *self._enter, "bash", "-ec", 'cd; eval "$0"']

    def attempt(self, script, stdin="", seconds=60):
        """Runs lines of bash until one fails. Returns the `CompletedProcess`."""
        return subprocess.run([*self.shell(), script], env=variables(), input=stdin, text=True, capture_output=True,
                              timeout=seconds, check=False)

    def run(self, script, **options):
        """The same for lines that must succeed. Returns their output."""
        done = self.attempt(script, **options)
        assert done.returncode == 0, f"{self.name}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def install_unit(self, file):
        """Lets `systemctl` run the service of a unit file, with the limit of open files that systemd would give it."""
        file = pathlib.Path(file)
        lines = [line.partition("=") for line in file.read_text().replace("\\\n", " ").splitlines()]
        script = ["cd /", "set -a", "ulimit -S -n 1024"]
        for key, _, value in lines:
            if key == "Type":
                script.append(f"# {value}")
            elif key == "Environment":
                script.append(f"export {value}")
            elif key == "EnvironmentFile":
                script.append(f"[ ! -e {value[1:]} ] || . {value[1:]}" if value.startswith("-") else f". {value}")
            elif key == "StateDirectory":
                script.append(f"mkdir -p /var/lib/{value}")
            elif key == "LimitNOFILE":
                script.append(f'ulimit -n {value} 2>/dev/null || ulimit -n "$(ulimit -H -n)"')
        start, = (value for key, _, value in lines if key == "ExecStart")
        script.append("exec " + start.replace("/usr/bin/holdfast", "/run/bin/holdfast"))
        self.write(f"/run/units/{file.stem}", "\n".join(script))

    def spawn(self, name, command):
        """Starts one command in the background. `systemctl stop NAME` stops it."""
        self.write(f"/run/units/{name}", f"cd {shlex.quote(str(self.home))}\nexec {command}\n")
        self.run(f"systemctl start {name}")

    def is_running(self, name):
        return self.attempt(f'kill -0 "$(cat /run/{name}.pid)"').returncode == 0

    def kill(self, name):
        self.run(f'pid=$(cat /run/{name}.pid); kill -9 "$pid"; while kill -0 "$pid"; do sleep 0.05; done')

    def log(self, name):
        """The output of a service, or of a command of `spawn`."""
        return self.path(f"/run/{name}.log").read_text()

    def power_off(self):
        """Ends all processes at once. No other host gets a packet about that."""
        if self._first.poll() is None:
            self.network.configure(f"ip link delete {self.port} 2>/dev/null || true")
            self._first.communicate()


class Terminal:
    """A shell in the home of a host, with stand-ins for `ssh` and `scp`. Its own commands run outside the network."""

    def __init__(self, host):
        self.host = host

    def run(self, script):
        hosts = self.host.network.hosts.values()
        roots = " ".join(f"[{host.name}]={shlex.quote(str(host.root))}" for host in hosts)
        logins = " ".join(f'root@{host.name}) {shlex.join(host.shell())} "${{*:2}}" ;;' for host in hosts)
        functions = [f"declare -A roots=({roots})", SCP, f"ssh() {{ case $1 in {logins} *) false ;; esac; }}",
                     f'holdfast() {{ {shlex.quote(os.path.abspath(binary()))} "$@"; }}']
        done = subprocess.run(["bash", "-ec", "\n".join([*functions, script])], cwd=self.host.home, env=variables(), text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=120, check=False)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout
