"""Runs an image archive under podman with runc, and a compose file under Compose 2.

Settings, images and volumes are in a folder of the test, and nothing is pulled. scripts/release/release-test.sh gives the tests
their own network, processes and /run, so the published ports and the firewall rules are not those of the machine.
"""

import json
import os
import pathlib
import resource
import shutil
import subprocess
import tarfile

from containers import PATIENCE, run, wait_until

# There is no systemd to manage cgroups or to keep a journal. The default ulimits may be above the machine's hard limits.
ENGINE_SETTINGS = """
[containers]
default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
image_copy_tmp_dir = "{folder}"
[network]
network_backend = "netavark"
network_config_dir = "{folder}/networks"
"""
# Unlike overlay, vfs works on every file system.
STORAGE_SETTINGS = """
[storage]
driver = "vfs"
graphroot = "{folder}/storage"
runroot = "/run/containers/storage"
"""


class Podman:
    """A podman that has only the image of `archive`. One for arm64 runs under qemu-user on other machines."""

    def __init__(self, archive, folder):
        self.folder = folder
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        processes = resource.getrlimit(resource.RLIMIT_NPROC)[1]
        (folder / "containers.conf").write_text(ENGINE_SETTINGS.format(folder=folder, files=files, processes=processes))
        (folder / "storage.conf").write_text(STORAGE_SETTINGS.format(folder=folder))
        # The user's CONTAINER_HOST or DOCKER_CONTEXT would lead to another engine.
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "CONTAINERS_CONF": str(folder / "containers.conf"),
            "CONTAINERS_STORAGE_CONF": str(folder / "storage.conf"),
            "NETAVARK_FW": "iptables",
        }
        self.run("load", "--input", os.path.abspath(archive))
        self.image, = json.loads(self.run("image", "inspect", "holdfast"))
        is_foreign = self.image["Architecture"] != run("dpkg", "--print-architecture").strip()
        self.emulator = shutil.which("qemu-aarch64-static") if is_foreign else None

    def call(self, *arguments):
        # A container that runs out of memory leaves a file `oom` in the working directory.
        return subprocess.run(["podman", *map(str, arguments)], env=self.environment, cwd=self.folder,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE * 5)

    def run(self, *arguments):
        result = self.call(*arguments)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def start(self, *arguments):
        """Does `docker run` with these arguments, which include -d and end with the image."""
        # As in Docker, --read-only leaves no /tmp to write to.
        options = ["--read-only-tmpfs=false"]
        if self.emulator:
            # Another entry point also drops the command of the image.
            entrypoint = ["/qemu", *self.image["Config"]["Entrypoint"], *self.image["Config"]["Cmd"]]
            options += ["-v", f"{self.emulator}:/qemu:ro", "--entrypoint", json.dumps(entrypoint)]
        return Container(self, self.run("run", *options, *arguments).strip())

    def clear(self):
        """Removes all containers, volumes and networks."""
        self.print_logs()
        self.run("rm", "--all", "--force", "--time=0")
        self.run("volume", "rm", "--all")
        self.run("network", "prune", "--force")

    def print_logs(self):
        """pytest shows them if the test has failed. Exit code 137 is a kill, as for lack of memory."""
        for name in self.run("ps", "--all", "--format={{.Names}}").split():
            container = Container(self, name)
            state = container.inspect()["State"]
            print(f"{name} is {state['Status']}, exit code {state['ExitCode']}:\n{container.log()[-3000:]}")

    def import_image(self, name, root, *instructions):
        """Makes an image of the folder `root`, with these lines of a Dockerfile."""
        archive = root.with_suffix(".tar")
        with tarfile.open(archive, "w") as tar:
            tar.add(root, ".")
        self.run("import", *(f"--change={line}" for line in instructions), archive, name)
        archive.unlink()


class Container:
    """A container of Holdfast, by its name or id."""

    def __init__(self, podman, name):
        self.podman, self.name = podman, name

    def inspect(self):
        return json.loads(self.podman.run("container", "inspect", self.name))[0]

    def log(self):
        result = self.podman.call("logs", self.name)
        return result.stdout + result.stderr

    def run(self, *arguments, check=True):
        """Does `docker exec NAME holdfast ...`. Returns the output."""
        program = ["/qemu", "/usr/bin/holdfast"] if self.podman.emulator else ["holdfast"]
        result = self.podman.call("exec", self.name, *program, *arguments)
        assert not check or result.returncode == 0, result.stdout + result.stderr
        return result.stdout + result.stderr

    def is_healthy(self):
        """Runs the health check of the image. podman would leave that to a timer of systemd."""
        if self.podman.emulator:
            return self.run("ready", check=False) == "ready\n"
        return self.podman.call("healthcheck", "run", self.name).returncode == 0

    def wait_healthy(self):
        def is_healthy():
            assert self.inspect()["State"]["Running"], self.log()
            return self.is_healthy()
        wait_until(f"{self.name} is healthy", is_healthy)
        return self

    def stop(self):
        """Returns the exit code."""
        self.podman.run("stop", f"--time={PATIENCE}", self.name)
        return self.inspect()["State"]["ExitCode"]


class Compose:
    """Compose 2 with one file. It uses the Docker API of podman, on a socket of its own."""

    def __init__(self, podman, file):
        self.podman, self.file = podman, file
        socket = pathlib.Path("/run/compose-test.sock")
        socket.unlink(missing_ok=True)
        self.environment = podman.environment | {"DOCKER_HOST": f"unix://{socket}"}
        with (podman.folder / "service.log").open("w") as log:
            self.service = subprocess.Popen(["podman", "system", "service", "--time=0", f"unix://{socket}"],
                                            env=podman.environment, cwd=podman.folder, stdout=log, stderr=log)
        wait_until("podman listens", socket.exists)

    def run(self, *arguments, meanwhile=lambda: None):
        """Does `docker compose -f FILE ...`, and calls `meanwhile` until that has ended."""
        log = self.podman.folder / "compose.log"
        with log.open("w") as output:
            process = subprocess.Popen(["docker-compose", "-f", self.file, *arguments], env=self.environment,
                                       stdin=subprocess.DEVNULL, stdout=output, stderr=output)

        def has_ended():
            meanwhile()
            return process.poll() is not None
        try:
            wait_until("Compose exits", has_ended, PATIENCE * 5)
        finally:
            process.kill()
            print(log.read_text())
        assert process.returncode == 0

    def container(self, service):
        return Container(self.podman, f"holdfast-{service}-1")

    def close(self):
        try:
            self.podman.print_logs()
            # Unlike `podman rm`, it knows that a container in the network of another has to be removed first.
            self.run("down", "--timeout=0")
        finally:
            self.service.terminate()
            self.service.wait()
