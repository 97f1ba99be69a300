"""Delays the syncs of nodes."""

import os
import pathlib
import struct
import subprocess

# A preloaded library must fit the processor of the node, which may be an emulated one.
PRELOAD_CC = os.environ.get("PRELOAD_CC", "cc")


class Disk:
    """The syncs of the nodes with `environment`, through the library of the storms."""

    def __init__(self, directory):
        source, library = pathlib.Path(__file__).parents[4] / "chaos/src/cluster/faults.c", directory / "faults.so"
        subprocess.run([PRELOAD_CC, "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        self.faults = directory / "faults"
        self.faults.write_bytes(bytes(32))
        self.environment = {"LD_PRELOAD": str(library), "HOLDFAST_CHAOS_FAULTS": str(self.faults),
                            "HOLDFAST_CHAOS_DATA": str(directory)}

    def delay(self, seconds):
        with self.faults.open("r+b") as file:
            file.write(struct.pack("qq", 0, int(seconds * 1e6)))

    def of(self, *folders):
        """For `running_cluster`: gives this disk to some nodes."""
        def config(node):
            node.environment = self.environment if node.directory.name in folders else {}
            return ""
        return config
