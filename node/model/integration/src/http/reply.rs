//! Replies: the body of an answer as a message (MQTT 5.0, 4.10).

use holdfast_codec::{Limits, Property, Qos, topic_name_valid};
use holdfast_node_base::characters::has_disallowed;
use holdfast_node_base::topic::is_reserved;
use hyper::header::CONTENT_TYPE;

use super::answer::{Answer, BodyEnd};
use crate::failure::{Failure, InvalidSetting};
use crate::format::template::TextTemplate;
use crate::format::values::Values;
use crate::outcome::{Outcome, Reply};

/// Size of a reply, at most.
pub const REPLY_BYTES_MAX: usize = 256 * 1024;

/// Makes replies of answers.
#[derive(Debug)]
pub struct ReplyFormat {
    pub(super) topic: TextTemplate,
    qos: Qos,
}

impl ReplyFormat {
    pub(super) fn new(topic: &str, qos: Qos) -> Result<Self, InvalidSetting> {
        let topic = TextTemplate::parse("reply.topic", topic)?;
        if !is_valid(&topic.sample()) {
            return Err(InvalidSetting::new(
                "reply.topic",
                "expected a topic name that does not begin with $",
            ));
        }
        Ok(Self { topic, qos })
    }

    /// The topic for the reply to a message. `None`: a value is missing, so the message asks for no reply.
    pub fn topic_for(&self, values: &Values<'_>) -> Result<Option<String>, Failure> {
        match self.topic.render(values).ok() {
            Some(topic) if !is_valid(&topic) => Err(Failure::refused("the topic of the reply is invalid")),
            topic => Ok(topic),
        }
    }

    /// The reply for an answer. It fails if the body is incomplete or too large.
    pub fn reply(&self, topic: String, values: &Values<'_>, answer: Answer) -> Outcome {
        if answer.end == BodyEnd::Broken {
            return Err(Failure::unavailable("the response body is incomplete, and the reply needs it"));
        }
        if answer.end == BodyEnd::TooLarge {
            let failure = Failure::refused("the target received the message, but its reply exceeds 256 KiB");
            return Err(Failure { status: Some(answer.status.as_u16()), ..failure });
        }
        let content_type = answer.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let content_type = content_type.filter(|text| !has_disallowed(text));
        let mut properties = Vec::new();
        let all = [
            content_type.map(Property::ContentType),
            values.correlation_data().map(Property::CorrelationData),
        ];
        all.iter().flatten().for_each(|property| property.encode(&mut properties));
        Ok(Some(Reply { topic, qos: self.qos, properties, payload: answer.body.into() }))
    }
}

fn is_valid(topic: &str) -> bool {
    topic_name_valid(topic, &Limits::default()) && !is_reserved(topic) && !has_disallowed(topic)
}
