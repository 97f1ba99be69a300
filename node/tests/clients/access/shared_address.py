"""Good devices that share their address with many whose passwords are out of date, as behind a NAT."""

import concurrent.futures

import pytest
from access_api import attempt, put
from broker import until
from integration_api import running
from scram_guessing import NOT_CHECKED, WRONG, by_kafka, by_mqtt

pytestmark = [pytest.mark.usefixtures("holdfast_only")]
STALE = [f"stale-{number}" for number in range(60)]
GOOD = [f"good-{number}" for number in range(18)]


@pytest.fixture
def node(tmp_path):
    with running(tmp_path, 'partitions = 1\nlisteners.kafka = "127.0.0.1:0"\n') as broker:
        for user in STALE:
            put(broker, f"users/{user}", {"generate_password": True})
        for user in ("ann", "bob"):
            put(broker, f"users/{user}", {"password": "kelp", "scram": True})
        put(broker, "providers/scram", {"scram": {}})
        yield broker


def at_once(function, arguments):
    with concurrent.futures.ThreadPoolExecutor(len(arguments)) as pool:
        return list(pool.map(function, arguments))


def codes(node, users, password):
    return at_once(lambda user: attempt(node, "", (user, password))[1], users)


def use_up_the_limit(node):
    assert codes(node, [f"made-up-{number}" for number in range(10)], "wrong") == [WRONG] * 10


def test_the_first_attempt_of_a_known_user_passes_among_stale_devices_and_made_up_names(node):
    passwords = {user: put(node, f"users/{user}", {"generate_password": True})["password"] for user in GOOD}
    use_up_the_limit(node)
    assert NOT_CHECKED in codes(node, STALE + [f"nobody-{number}" for number in range(40)], "old")
    assert at_once(lambda login: attempt(node, "", login)[1], passwords.items()) == [0] * len(GOOD)
    assert by_mqtt(node, "ann", "pump")("kelp") == 0
    assert by_kafka(node, "bob", "")("kelp") == 0


def test_a_wrong_first_attempt_looks_like_an_unknown_user_and_is_the_only_one(node):
    answers = [by_mqtt(node, user, "pump") for user in ("bob", "nobody")]
    use_up_the_limit(node)
    logins = [lambda password, user=user: attempt(node, "", (user, password))[1] for user in ("ann", "nobody")]
    assert at_once(lambda answer: answer("wrong"), answers + logins) == [NOT_CHECKED] * 4
    answers = [by_mqtt(node, user, "valve") for user in ("ann", "bob")]
    assert at_once(lambda answer: answer("kelp"), answers + logins) == [NOT_CHECKED] * 4


def test_wrong_first_attempts_do_not_show_in_the_wait_of_their_address(node):
    use_up_the_limit(node)
    assert set(codes(node, STALE, "old")) <= {WRONG, NOT_CHECKED}
    # If they counted, the wait would be ten minutes, and not ten seconds.
    until(lambda: codes(node, ["nobody"], "wrong") == [WRONG])
