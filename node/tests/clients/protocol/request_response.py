"""Request and response: the response topic and the correlation data arrive as they were sent."""

import pytest


def test_mqtt_3_3_2_15_an_answer_finds_its_request(connect, name):
    asker, answerer = connect(), connect()
    answerer.subscribe(f"{name}/ask", 1)
    asker.subscribe(f"{name}/answer", 1)
    asker.publish(f"{name}/ask", "2+2", 1, ResponseTopic=f"{name}/answer", CorrelationData=b"\0\xff7")
    request = answerer.message()
    assert request.properties.ResponseTopic == f"{name}/answer"
    answerer.publish(request.properties.ResponseTopic, "4", 1, CorrelationData=request.properties.CorrelationData)
    answer = asker.message()
    assert (answer.payload, answer.properties.CorrelationData) == (b"4", b"\0\xff7")


@pytest.mark.parametrize("form", ["{}", "{}#1", "{}/+/a", "{}" + "x" * 1000])
def test_response_information_is_a_topic_whatever_the_client_id_is(connect, name, form):
    asker = connect(form.format(name), session=True, RequestResponseInformation=1)
    topic = asker.connack.ResponseInformation
    asker.subscribe(f"{topic}#", 1)
    strangers = [connect(wildcard, RequestResponseInformation=1) for wildcard in "+#"]
    for stranger in strangers:
        stranger.subscribe(f"{stranger.connack.ResponseInformation}#", 1)
    answerer = connect()
    answerer.publish(f"{topic}sum", "4", 1)
    assert asker.payload() == "4"
    for stranger in strangers:
        stranger.nothing_before(f"{stranger.connack.ResponseInformation}sum", answerer.publish)
    asker.disconnect()
    assert asker.connect().session_present and asker.connack.ResponseInformation == topic


def test_mqtt_3_3_2_17_every_property_of_a_publish_is_forwarded(connect, name):
    subscriber = connect()
    subscriber.subscribe(f"{name}/a", 1)
    pairs = [("b", "1"), ("a", "2"), ("b", "3")]
    connect().publish(f"{name}/a", "text", 1, PayloadFormatIndicator=1, ContentType="text/plain", UserProperty=pairs)
    found = subscriber.message().properties
    assert (found.PayloadFormatIndicator, found.ContentType) == (1, "text/plain")
    assert found.UserProperty == pairs


def test_mqtt_3_1_1_clients_get_the_message_without_its_properties(connect, name):
    subscriber = connect(version=4)
    subscriber.subscribe(f"{name}/a", 1)
    connect().publish(f"{name}/a", "text", 1, ContentType="text/plain", UserProperty=("k", "v"))
    assert subscriber.payload() == "text"
