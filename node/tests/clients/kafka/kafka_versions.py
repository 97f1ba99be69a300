"""kafka-python, which has Kafka's own schemas, writes each offered version of each request and reads the answer."""

import pytest
from access_api import EVERYTHING, enter, put, store
from integration_api import running
from kafka_clients import LISTENER, library, put_view
from kafka_wire import Wire, batches, request, string

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
ANN, VIEW = ("ann", "open sesame"), "sensors"
POLICY_VIOLATION, NO_TRANSACTIONS, MEMBER_ID_REQUIRED = 44, 53, 79


def build(kind, fields):
    """A message or a part of one. Its lists of parts are given as lists of dicts."""
    parts = {key: field.data_class for key, field in kind.fields.items() if field.is_struct_array()}
    return kind(**{key: [build(parts[key], one) for one in value] if key in parts else value for key, value in fields.items()})


class VersionedClient:
    """Sends each request in the offered version that is nearest to `version`."""

    def __init__(self, node):
        self.wire, self.version, self.sent, self.offered = Wire(node), 0, set(), {18: [0]}
        self.offered = {
            one.api_key: range(one.min_version, one.max_version + 1) for one in self.ask("metadata.ApiVersions").api_keys
        }

    def ask(self, path, errors=(0,), **fields):
        module, name = path.split(".")
        protocol = library(f"kafka.protocol.{module}")
        message = build(getattr(protocol, f"{name}Request"), fields)
        message.API_VERSION = version = min(self.offered[message.API_KEY], key=lambda one: abs(one - self.version))
        message.with_header()
        data = self.wire.ask(message.encode(header=True)).read()
        answer = getattr(protocol, f"{name}Response").decode(data, version)
        # The decoder ignores bytes that are left over.
        assert answer.encode() == data, answer
        assert getattr(answer, "error_code", 0) in errors, answer
        self.sent.add((message.API_KEY, version))
        return answer


def log_in(client, node):
    client.wire = Wire(node)
    client.ask("metadata.ApiVersions", client_software_name="a", client_software_version="1")
    assert client.ask("sasl.SaslHandshake", mechanism="PLAIN").mechanisms == ["PLAIN"]
    # SaslAuthenticate follows only version 1 of the handshake.
    client.wire = Wire(node)
    client.wire.ask(request(17, 1, string("PLAIN")))
    client.ask("sasl.SaslAuthenticate", auth_bytes="\0".join(["", *ANN]).encode())


def check_view(ask):
    [topic] = ask("metadata.Metadata", topics=[{"name": VIEW}]).topics
    assert (topic.name, [part.error_code for part in topic.partitions]) == (VIEW, [0])
    [topic] = ask("consumer.ListOffsets", replica_id=-1, topics=[{"name": VIEW, "partitions": [{"timestamp": -1}]}]).topics
    assert topic.partitions[0].offset == 1
    [topic] = ask("consumer.Fetch", topics=[{"topic": VIEW, "partitions": [{"partition_max_bytes": 1000}]}]).responses
    assert (topic.partitions[0].high_watermark, batches(topic.partitions[0].records)) == (1, [(0, 0, 1, False)])
    [topic] = ask("producer.Produce", acks=1, topic_data=[{"name": VIEW, "partition_data": [{"records": b"x"}]}]).responses
    assert topic.partition_responses[0].error_code == POLICY_VIOLATION
    assert ask("producer.InitProducerId", transactional_id=None).producer_id == 0
    ask("producer.InitProducerId", (NO_TRANSACTIONS,), transactional_id="t")
    [topic] = ask(
        "admin.DescribeConfigs", resources=[{"resource_type": 2, "resource_name": VIEW, "configuration_keys": None}]
    ).results
    assert {one.name: one.value for one in topic.configs}["cleanup.policy"] == "delete"


def check_group(ask, name):
    assert ask("metadata.FindCoordinator", key=name).host == "127.0.0.1"
    join = {"group_id": name, "protocol_type": "consumer", "protocols": [{"name": "range", "metadata": b"ab"}]}
    join |= {"session_timeout_ms": 30_000, "rebalance_timeout_ms": 30_000}
    joined = ask("consumer.JoinGroup", (0, MEMBER_ID_REQUIRED), **join)
    if joined.error_code:
        joined = ask("consumer.JoinGroup", member_id=joined.member_id, **join)
    assert [one.metadata for one in joined.members] == [b"ab"]
    member, generation = {"group_id": name, "member_id": joined.member_id}, joined.generation_id
    shares = [{"member_id": joined.member_id, "assignment": b"cd"}]
    assert ask("consumer.SyncGroup", generation_id=generation, assignments=shares, **member).assignment == b"cd"
    ask("consumer.Heartbeat", generation_id=generation, **member)
    offsets = [{"name": VIEW, "partitions": [{"committed_offset": 1, "committed_metadata": "note"}]}]
    [topic] = ask("consumer.OffsetCommit", generation_id_or_member_epoch=generation, topics=offsets, **member).topics
    assert topic.partitions[0].error_code == 0
    [topic] = ask("consumer.OffsetFetch", group_id=name, topics=[{"name": VIEW, "partition_indexes": [0]}]).topics
    assert [(part.committed_offset, part.metadata) for part in topic.partitions] == [(1, "note")]
    [group] = ask("admin.DescribeGroups", groups=[name]).groups
    assert (group.group_state, [one.member_assignment for one in group.members]) == ("Stable", [b"cd"])
    assert name in [one.group_id for one in ask("admin.ListGroups").groups]
    ask("consumer.LeaveGroup", members=[{"member_id": joined.member_id}], **member)
    assert [one.error_code for one in ask("admin.DeleteGroups", groups_names=[name]).results] == [0]


def test_each_offered_version_of_each_request_gets_an_answer_of_its_schema(tmp_path):
    with running(tmp_path, LISTENER + "partitions = 1\nsession_groups = 3\n") as node:
        put_view(node, VIEW, readers=["role:bi"])
        put(node, "roles/bi", {"rules": EVERYTHING})
        put(node, "users/ann", {"password": ANN[1], "roles": ["bi"]})
        store(enter(node, "pump", ANN), VIEW)
        client = VersionedClient(node)
        for version in sorted(set().union(*client.offered.values())):
            client.version = version
            log_in(client, node)
            check_view(client.ask)
            check_group(client.ask, f"group-{version}")
    assert client.sent == {(key, version) for key, versions in client.offered.items() for version in versions}
