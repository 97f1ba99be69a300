"""Slow devices download retained images from one node, whose memory must not follow their number.

The devices first read at their rate. Then they read as fast as they can, which shows that the images come whole.
"""

import contextlib
import functools
import time
from collections.abc import Callable, Iterator

from access_api import attempt

from .case import Case, Growth, Run
from .client import Device
from .usage import MIB, memory_bytes

SMALL_NODE_BYTES = 256 * MIB
SMALL_NODE = f"memory_max = {SMALL_NODE_BYTES}\n"
SLOW_SECONDS = 4
# The node gives a reader 5 seconds to make progress. This is several of those periods.
TRICKLE_SECONDS = 16
PICTURE_SECONDS_MAX = 2
DEVICE_BYTES_MAX = 64 * 1024


def _connect_devices(run: Run, rate: int, listener: str = "mqtt") -> list[Device]:
    devices = [Device(f"device-{number}", ["firmware/#"], read_rate=rate, listener=listener) for number in range(run.size)]
    run.swarm.connect(devices)
    return devices


def _store_image(run: Run, size: int, chunks: int = 1) -> list[int]:
    return run.swarm.publish((f"firmware/{chunk}" for chunk in range(chunks)), size // chunks, receivers=0, retain=True)


@contextlib.contextmanager
def _slow_download(run: Run, devices: list[Device], seconds: float, *, take_turns: bool = False) -> Iterator[None]:
    """Runs a block while the devices download, and then requires that each of them gets bytes in the following seconds.

    Devices whose images do not fit the memory together `take_turns`. Then only some have to get bytes.
    """
    swarm = run.swarm
    clients = [swarm[device] for device in devices]
    swarm.throttle(devices)
    for client in clients:
        client.subscribe(client.device.filters)
    swarm.idle(seconds / 2)
    yield
    before = [client.payload_bytes for client in clients]
    swarm.idle(seconds / 2)
    starved = sum(client.payload_bytes == count for client, count in zip(clients, before, strict=True))
    run.require(starved < len(clients) if take_turns else not starved, f"{starved:,} devices got no byte in {seconds / 2:.0f} s")


def _finish_download(run: Run, devices: list[Device], message_count: int) -> None:
    """Requires that the devices get their images. A device that was closed learns it only now, behind its unread bytes."""
    swarm = run.swarm
    swarm.unthrottle(devices)

    def unfinished() -> int:
        lost = {client.device for client in swarm.lost}
        return sum(len(device.received) < message_count and device not in lost for device in devices)

    swarm.poll_until(lambda: not unfinished(), swarm.wait_seconds)
    run.require(not unfinished(), f"{unfinished():,} devices did not get their image in {swarm.wait_seconds:.0f} s")
    run.require(not swarm.lost, swarm.describe_losses())


def _download_within_limit(run: Run, devices: list[Device], message_count: int, *, take_turns: bool = False) -> None:
    run.settle()
    with run.count_costs(Growth.EACH), run.watch():
        with _slow_download(run, devices, SLOW_SECONDS, take_turns=take_turns):
            newcomer, reason = attempt(run.nodes[0], "newcomer", durable=True)
            newcomer.close()
            run.require(reason == 0, f"a new durable session was refused with {reason:#x}")
        _finish_download(run, devices, message_count)
    peak = run.empty_memory_bytes + run.figures.memory_bytes
    run.require(peak <= SMALL_NODE_BYTES, f"a node used {peak / MIB:,.0f} MiB with a memory_max of {SMALL_NODE_BYTES // MIB} MiB")


def one_image(run: Run, listener: str = "mqtt") -> None:
    _store_image(run, 1_000_000)
    _download_within_limit(run, _connect_devices(run, 20_000, listener), 1)


def image_in_chunks(run: Run) -> None:
    chunks = _store_image(run, 2 * MIB, chunks=32)
    _download_within_limit(run, _connect_devices(run, 20_000), len(chunks))


def different_images(run: Run) -> None:
    devices = _connect_devices(run, 20_000)
    for device in devices:
        device.filters = [f"firmware/{device.client_id}"]
        run.swarm.publish(device.filters, 1_000_000, receivers=0, retain=True)
    _download_within_limit(run, devices, 1, take_turns=True)


def beside_a_camera(run: Run) -> None:
    swarm = run.swarm
    _store_image(run, 3_000_000)
    swarm.join([Device("viewer", ["camera"])])
    devices = _connect_devices(run, 40_000)
    with run.measure(Growth.EACH):
        with _slow_download(run, devices, SLOW_SECONDS):
            began = time.monotonic()
            swarm.start_publish("camera", 1_500_000)
            has_arrived = swarm.poll_until(lambda: not swarm.ledger.due, PICTURE_SECONDS_MAX)
            run.require(has_arrived, f"the viewer did not get the picture in {PICTURE_SECONDS_MAX} s")
            if has_arrived:
                run.figures.notes.append(f"the picture took {(time.monotonic() - began) * 1000:,.0f} ms")
        _finish_download(run, devices, 1)


def trickle(run: Run) -> None:
    _store_image(run, 3_000_000)
    devices = _connect_devices(run, 5_000)
    with run.count_costs(Growth.EACH), run.watch():
        with _slow_download(run, devices, TRICKLE_SECONDS):
            pass
        _finish_download(run, devices, 1)


def whole_fleet(run: Run) -> None:
    """The memory of the download alone, without that of the connections. Only some devices finish, because all take 40 GB."""
    _store_image(run, 4_000_000)
    devices = _connect_devices(run, 2_000)
    run.settle()
    before = memory_bytes(run.pids[0])
    with run.count_costs(Growth.EACH), run.watch(), _slow_download(run, devices, 2 * SLOW_SECONDS):
        pass
    each = (run.empty_memory_bytes + run.figures.memory_bytes - before) / run.size
    run.figures.notes.append(f"{each / 1024:,.0f} KiB for each device")
    run.require(each <= DEVICE_BYTES_MAX, f"each device added more than {DEVICE_BYTES_MAX // 1024} KiB")
    if not run.figures.misses:
        _finish_download(run, devices[:: max(run.size // 20, 1)], 1)


def _case(name: str, sizes: tuple[int, ...], event: Callable[[Run], None], config: str = "", listener: str = "mqtt") -> Case:
    return Case("firmware", "devices", sizes, {name: event}, config=config, listener=listener)


CASES = [
    _case("image", (400,), one_image, SMALL_NODE),
    _case("chunks", (400,), image_in_chunks, SMALL_NODE),
    _case("different-images", (400,), different_images, SMALL_NODE),
    _case("tls", (400,), functools.partial(one_image, listener="mqtts"), SMALL_NODE, "mqtts"),
    _case("websocket", (400,), functools.partial(one_image, listener="ws"), SMALL_NODE, "ws"),
    _case("camera", (100,), beside_a_camera),
    _case("trickle", (20,), trickle, 'memory_max = "512MiB"\n'),
    _case("fleet", (10_000,), whole_fleet),
]
