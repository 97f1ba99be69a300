"""Wrong SCRAM passwords behind one address, over MQTT and Kafka."""

import base64
import concurrent.futures
import hashlib
import hmac
import time

import pytest
import raw as mqtt
from access_api import attempt, put
from integration_api import running
from kafka_wire import Wire, request, sized, string

pytestmark = [pytest.mark.usefixtures("holdfast_only")]
METHOD = b"\x15" + mqtt.string("SCRAM-SHA-256") + b"\x16"
WRONG, NOT_CHECKED = 0x87, 0x88


@pytest.fixture
def node(tmp_path):
    with running(tmp_path, 'workers = 2\npartitions = 1\nlisteners.kafka = "127.0.0.1:0"\n') as broker:
        for user in ("ann", "bob"):
            put(broker, f"users/{user}", {"password": "kelp", "scram": True})
        put(broker, "providers/scram", {"scram": {}})
        yield broker


def proof(user, password, challenge):
    fields = dict(field.split("=", 1) for field in challenge.split(","))
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
    key, last = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={fields['r']}"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"n={user},r=x,{challenge},{last}".encode(), "sha256")
    return f"{last},p=".encode() + base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))


def by_mqtt(node, user, client_id):
    """Gets a challenge. Returns the function that answers it with a password, and gives the reason code."""
    def answer(password):
        client.send(mqtt.packet(0xF0, b"\x18" + mqtt.block(5, METHOD + mqtt.string(proof(user, password, challenge)))))
        return client.expect(mqtt.CONNACK)[1]

    client = mqtt.Raw(node, 5).send(mqtt.connect(client_id, 5, props=METHOD + mqtt.string(f"n,,n={user},r=x")))
    challenge = dict(mqtt.take_properties(client.expect(mqtt.AUTH)[1:])[0])[0x16].decode()
    return answer


def by_kafka(node, user, _):
    def answer(password):
        response = client.ask(request(36, 1, sized(proof(user, password, challenge))))
        return {0: 0, 58: WRONG}[response.take("h")[0]] if response else NOT_CHECKED

    client = Wire(node)
    client.ask(request(17, 1, string("SCRAM-SHA-256")))
    first = client.ask(request(36, 1, sized(f"n,,n={user},r=x".encode())))
    challenge = first.read(first.take("4xi")[0]).decode()
    return answer


def assert_limited(answers):
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(len(answers)) as pool:
        codes = list(pool.map(lambda answer: answer("wrong"), answers))
    assert set(codes) == {WRONG, NOT_CHECKED}
    # Each worker may have passed the limit before another one has counted.
    assert 10 <= codes.count(WRONG) <= 11 + (time.monotonic() - began) / 10


@pytest.mark.parametrize(("begin", "client_id"), [(by_mqtt, "pump"), (by_mqtt, "pump-{}"), (by_kafka, "")])
def test_a_device_with_a_wrong_scram_password_is_limited_and_its_neighbours_get_in(node, begin, client_id):
    assert_limited([begin(node, "ann", client_id.format(number)) for number in range(25)])
    assert begin(node, "bob", "neighbour")("kelp") == 0
    assert attempt(node, "plain", ("bob", "kelp"))[1] == 0
    if client_id == "pump":
        assert begin(node, "ann", "valve")("kelp") == 0


def test_scram_guesses_with_ever_new_names_count_against_the_address(node):
    assert_limited([by_mqtt(node, f"user-{number}", "pump") for number in range(25)])


@pytest.mark.parametrize("begin", [by_mqtt, by_kafka])
def test_a_password_counts_with_and_without_saslprep(node, begin):
    written = "I\u00adX\u00a0a\u0308"
    put(node, "users/ann", {"password": written, "scram": True})
    assert [begin(node, "ann", "a")(password) for password in (written, "IX \u00e4", "IX a")] == [0, 0, WRONG]
