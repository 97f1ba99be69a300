"""Good devices that share their address with many whose passwords are out of date, as behind a NAT."""

import concurrent.futures
import time

import pytest
from access_api import attempt, put
from integration_api import running
from scram_guessing import NOT_CHECKED, WRONG, by_kafka, by_mqtt

pytestmark = [pytest.mark.usefixtures("holdfast_only")]
STALE = [f"stale-{number}" for number in range(60)]
GOOD = [f"good-{number}" for number in range(18)]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node that holds up the address of the tests, for minutes."""
    with running(tmp_path_factory.mktemp("node"), 'partitions = 1\nlisteners.kafka = "127.0.0.1:0"\n') as broker:
        for user in STALE:
            put(broker, f"users/{user}", {"generate_password": True})
        for user in [*GOOD, "by-mqtt", "by-kafka", "ann", "bob"]:
            put(broker, f"users/{user}", {"password": "kelp", "scram": not user.startswith("good")})
        put(broker, "providers/scram", {"scram": {}})
        for users in (STALE[:20], STALE[20:]):
            assert set(codes(broker, [(user, "old") for user in users])) <= {WRONG, NOT_CHECKED}
        yield broker


def codes(node, logins):
    with concurrent.futures.ThreadPoolExecutor(len(logins)) as pool:
        return list(pool.map(lambda login: attempt(node, "", login)[1], logins))


def test_the_first_attempt_of_a_known_user_passes_however_many_names_were_made_up(node):
    assert set(codes(node, [(f"nobody-{number}", "kelp") for number in range(50)])) == {NOT_CHECKED}
    assert [attempt(node, "", (user, "kelp"))[1] for user in GOOD] == [0] * len(GOOD)
    assert by_mqtt(node, "by-mqtt", "pump")("kelp") == 0
    assert by_kafka(node, "by-kafka", "")("kelp") == 0


def test_a_wrong_first_attempt_looks_like_an_unknown_user_and_is_the_only_one(node):
    for user in ("ann", "nobody"):
        began = time.monotonic()
        assert attempt(node, "", (user, "wrong"))[1] == NOT_CHECKED
        assert time.monotonic() - began > 0.9
    assert [by_mqtt(node, user, "pump")("wrong") for user in ("bob", "nobody")] == [NOT_CHECKED] * 2
    assert codes(node, [("ann", "kelp"), ("bob", "kelp")]) == [NOT_CHECKED] * 2
    assert by_mqtt(node, "ann", "valve")("kelp") == NOT_CHECKED
