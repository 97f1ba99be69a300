"""A node that joins a cluster needs an address at which the others reach it."""

import socket
import subprocess

from broker import READY_SECONDS, Broker, binary, holdfast


def free_addresses(count):
    """Addresses for the cluster link that are free a moment before they are used."""
    sockets = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(count)]
    for one in sockets:
        one.bind(("127.0.0.1", 0))
    addresses = ["%s:%d" % one.getsockname() for one in sockets]
    for one in sockets:
        one.close()
    return addresses


def test_a_node_that_binds_all_addresses_joins_only_with_an_advertised_one(tmp_path, request, holdfast_only):
    holdfast("cert", "new", "--out", tmp_path, "--nodes", 2)
    seed, address = free_addresses(2)

    def node(number, listener):
        directory = tmp_path / str(number)
        directory.mkdir()
        broker = Broker(directory, config=f"""
            cluster.seeds = ["{seed}"]
            cluster.tls.ca = "{tmp_path}/ca.pem"
            cluster.tls.cert = "{tmp_path}/node-{number}.pem"
            cluster.tls.key = "{tmp_path}/node-{number}.key"
        """)
        broker.cluster = listener
        request.addfinalizer(lambda: broker.process and broker.stop())
        return broker

    def members():
        status = holdfast("status", "--http", first.http, "--data-dir", first.directory / "data")
        table = next(part for part in status.split("\n\n") if part.split()[:2] == ["node", "address"])
        return [line.split()[1] for line in table.splitlines()[1:]]

    first, second = node(1, seed), node(2, address.replace("127.0.0.1", "0.0.0.0"))
    first.start()
    settings = tmp_path / "refused.toml"
    settings.write_text(second.config)
    refused = subprocess.run(
        [binary(), "start", "--config", settings, "--data-dir", second.directory / "data", "--cluster", second.cluster,
         "--mqtt", "127.0.0.1:0", "--http", "127.0.0.1:0"], capture_output=True, text=True, timeout=READY_SECONDS)
    assert refused.returncode == 2, refused.stderr
    assert f"cannot reach this one at {second.cluster}; set its address in cluster.advertise" in refused.stderr
    assert members() == [seed]

    # The advice works with the same directory and the same certificate.
    second.config += f'cluster.advertise = "{address}"\n'
    second.start()
    assert members() == [seed, address]
