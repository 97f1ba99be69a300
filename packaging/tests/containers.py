"""Runs the pods of the tests of Kubernetes from an image archive: each in its own network and mount namespace.

It does what a kubelet does with the settings that this project uses: environment, user, read-only root file system, volumes,
names of the other pods, SIGTERM. Needs root. Everything ends with the process of the test, which scripts/release/release-test.sh
starts in namespaces of its own. runtime.py runs the image itself, and the compose file, under podman.
"""

import ipaddress
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tarfile
import time

NETWORK = ipaddress.ip_network("10.77.0.0/24")
PATIENCE = 60
# The shell waits until its network is there. Each process replaces the one before, so that signals reach the program.
START = """
read -r address
ip link set lo up && ip addr add "$address/24" dev eth0 && ip link set eth0 up || exit 1
mount --bind "$ROOT" "$ROOT"
for mount in $MOUNTS; do mount --bind "${mount%%:*}" "$ROOT/${mount#*:}"; done
mount -t proc proc "$ROOT/proc"
mount --rbind /dev "$ROOT/dev"
mount -o remount,bind,ro "$ROOT"
chroot=$(command -v chroot)
cd / && exec env -i $VARIABLES "$chroot" --userspec="$USER" "$ROOT" "$@"
"""


def run(*command, **options):
    return subprocess.run([str(word) for word in command], check=True, capture_output=True, text=True, **options).stdout


def wait_until(what, is_true, seconds=PATIENCE):
    until = time.monotonic() + seconds
    while not is_true():
        assert time.monotonic() < until, f"never: {what}"
        time.sleep(0.1)


class Image:
    """An unpacked image archive."""

    def __init__(self, archive, folder):
        self.root = pathlib.Path(folder) / "root"
        self.root.mkdir()
        with tarfile.open(archive) as tar:
            manifest, = json.load(tar.extractfile("manifest.json"))
            self.settings = json.load(tar.extractfile(manifest["Config"]))["config"]
            for layer in manifest["Layers"]:
                with tarfile.open(fileobj=tar.extractfile(layer)) as files:
                    files.extractall(self.root)
        # A runtime creates these.
        for name in ("proc", "dev"):
            (self.root / name).mkdir(exist_ok=True)
        for name in ("hosts", "resolv.conf"):
            (self.root / "etc" / name).touch()


class Network:
    """A bridge, and the names that the containers know."""

    def __init__(self, folder):
        self.hosts = pathlib.Path(folder) / "hosts"
        self.names = {}
        self.numbers = iter(range(2, 250))
        self._write()
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge", "type", "bridge")
        run("ip", "addr", "add", f"{NETWORK[1]}/24", "dev", "bridge")
        run("ip", "link", "set", "bridge", "up")

    def name(self, name, address):
        self.names[name] = address
        self._write()

    def _write(self):
        # In place: the containers have this file, and not its name.
        lines = [f"{address} {name}\n" for name, address in self.names.items()]
        self.hosts.write_text("127.0.0.1 localhost\n" + "".join(lines))

    def close(self):
        run("ip", "link", "delete", "bridge")


class Container:
    """A container. `volumes` are folders or files by their place in it."""

    def __init__(self, image, network, environment=None, volumes=None, command=None):
        self.image, self.network = image, network
        given = dict(pair.split("=", 1) for pair in image.settings["Env"])
        self.environment = given | (environment or {})
        self.volumes = volumes or {}
        self.command = command or image.settings["Cmd"]
        self.process = None

    def start(self, name=None):
        """Starts it with a new address. With `name`, the others can find it at once."""
        number = next(self.network.numbers)
        self.host = str(NETWORK[number])
        owner = int(self.image.settings["User"].split(":")[0])
        mounts = {place.strip("/"): folder for place, folder in self.volumes.items()}
        for place, folder in mounts.items():
            target = self.image.root / place
            target.parent.mkdir(parents=True, exist_ok=True)
            if os.path.isdir(folder):
                target.mkdir(exist_ok=True)
            else:
                target.touch()
            if os.stat(folder).st_uid == 0:
                os.chown(folder, owner, owner)
        mounts["etc/hosts"] = self.network.hosts
        environment = {
            "PATH": os.environ["PATH"],
            "ROOT": str(self.image.root),
            "USER": self.image.settings["User"],
            "MOUNTS": " ".join(f"{folder}:{place}" for place, folder in mounts.items()),
            "VARIABLES": " ".join(f"{key}={value}" for key, value in self.environment.items()),
        }
        self.output = open(self._log(), "ab+")
        self.process = subprocess.Popen(
            ["unshare", "--net", "--mount", "sh", "-c", START, "container", *self.image.settings["Entrypoint"], *self.command],
            env=environment, stdin=subprocess.PIPE, stdout=self.output, stderr=self.output)
        # The shell runs when it has its namespaces.
        own = os.readlink("/proc/self/ns/net")
        wait_until("a network of its own", lambda: os.readlink(f"/proc/{self.process.pid}/ns/net") != own)
        # The kernel removes the cable of an ended container later, so the name is not taken from the address.
        cable = f"cable{self.process.pid}"
        run("ip", "link", "add", cable, "type", "veth", "peer", "name", "eth0", "netns", self.process.pid)
        run("ip", "link", "set", cable, "master", "bridge", "up")
        if name:
            self.network.name(name, self.host)
        self.process.stdin.write(f"{self.host}\n".encode())
        self.process.stdin.close()
        return self

    def _log(self):
        return self.network.hosts.parent / f"container-{id(self)}.log"

    def log(self):
        return self._log().read_text(errors="replace")

    def run(self, *arguments, check=True):
        """Runs the program in the container, as `kubectl exec` does. Returns its output."""
        variables = [f"{key}={value}" for key, value in self.environment.items()]
        result = subprocess.run(
            ["nsenter", "--target", str(self.process.pid), "--net", "--mount", "env", "-i", *variables, shutil.which("chroot"),
             f"--userspec={self.image.settings['User']}", str(self.image.root), *self.image.settings["Entrypoint"], *arguments],
            capture_output=True, text=True, timeout=PATIENCE * 5)
        assert not check or result.returncode == 0, result.stdout + result.stderr
        return result.stdout + result.stderr

    def wait_ready(self):
        def is_ready():
            assert self.process.poll() is None, self.log()
            return self.run("ready", check=False) == "ready\n"
        wait_until(f"ready: {self.log()[-3000:]}", is_ready)
        return self

    def wait_end(self):
        return self.process.wait(PATIENCE)

    def stop(self):
        """Ends it as a runtime does. Returns its exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.wait_end()

    def close(self):
        if self.process and self.process.poll() is None:
            self.process.kill()
            self.process.wait()
