"""Two members that do not reach each other are no majority without the third. Here the cause is their keys."""

import json

import pytest
from broker import until
from hosts import Network

pytestmark = pytest.mark.usefixtures("holdfast_only")
START = "holdfast start --seeds kelp-1,kelp-2,kelp-3 --link-key-file link.key --partitions 2"


def health(host):
    return json.loads(host.attempt("holdfast status --check --json").stdout or "{}")


def cluster(host):
    return json.loads(host.run("holdfast status --json"))["cluster"]


def unlinked(*hosts):
    return " and ".join(f"{host.name[-1]} ({host.name})" for host in hosts) + " do not reach each other"


def causes(found):
    return {finding["code"]: finding.get("cause") for finding in found.get("findings", [])}


def wait_for_reserve(host, sentence):
    until(lambda: health(host), lambda found: found.get("detail") == sentence)


@pytest.fixture
def hosts(tmp_path):
    """A cluster at step 1 of the replacement of its key. The last host leads the meta group, so the others keep their leases."""
    with Network(tmp_path, ["kelp-1", "kelp-2", "kelp-3"]) as network:
        all_hosts = list(network.hosts.values())
        first = all_hosts[0]
        first.run("holdfast cert key --out old.key; holdfast cert key --out new.key")
        for host in all_hosts:
            for name in ("old.key", "new.key"):
                host.write(name, first.path(name).read_text())
            host.run("cat old.key new.key > link.key")
            host.spawn("node", START)
        for host in all_hosts:
            wait_for_reserve(host, "Any one node may fail.")
        meta = until(lambda: cluster(first)["meta_group"], lambda group: group["leader"] == (group["preferred_leader"] or 0))
        yield sorted(all_hosts, key=lambda host: host.name == f"kelp-{meta['leader']}")


def test_no_node_may_fail_while_two_members_do_not_trust_each_other(hosts):
    first, second, third = hosts
    third.run("cat new.key old.key > staged; mv staged link.key")
    until(lambda: {trust["keys"][0] for trust in cluster(third)["link_trust"]}, lambda signing: len(signing) == 2)
    # One node takes step 3 before another has taken step 2.
    first.run("cp new.key staged; mv staged link.key")
    found = until(lambda: health(third), lambda found: causes(found).get("link_down") == "link_refused")
    assert found["detail"] == "No other node may fail now."
    # On a loaded machine the cause may be a node that was silent for a moment.
    refused = until(lambda: third.attempt("holdfast hand-over"),
                    lambda done: done.returncode != 1 or unlinked(first, second) in done.stderr)
    assert refused.returncode == 1 and "Nothing was changed" in refused.stderr, refused

    second.run("cat new.key old.key > staged; mv staged link.key")
    wait_for_reserve(third, "Any one node may fail.")
    until(lambda: causes(health(third)), lambda found: "link_down" not in found)
