//! The setting `publish.topic`. Only `${topic}` stands for several levels: every other value stays within its level.

use std::convert::Infallible;

use holdfast_codec::{Limits, topic_name_valid};
use holdfast_node_base::topic::is_reserved;

use crate::failure::{Failure, InvalidSetting};
use crate::format::elements::Elements;
use crate::format::template::TextTemplate;
use crate::format::values::{Placeholder, Values};

pub(super) const FIELD: &str = "publish.topic";
const WILDCARDS: [char; 2] = ['+', '#'];

/// A checked template of a Topic Name.
#[derive(Debug)]
pub(super) struct TopicTemplate(TextTemplate);

impl TopicTemplate {
    pub(super) fn parse(text: &str, elements: &Elements) -> Result<Self, InvalidSetting> {
        let template = elements.template(FIELD, text)?;
        let sample = template.sample();
        if !topic_name_valid(&sample, &Limits::WIDEST) || sample.contains('\0') {
            return Err(InvalidSetting::new(FIELD, "expected a topic name without wildcards"));
        }
        if belongs_to_broker(&sample) {
            return Err(InvalidSetting::new(FIELD, "its first level belongs to the broker"));
        }
        Ok(Self(template))
    }

    pub(super) fn needs_names(&self) -> bool {
        self.0.needs_names()
    }

    pub(super) fn render(&self, values: &Values<'_>) -> Result<String, Failure> {
        let topic = self.0.expand(|variable, out| {
            let text = variable.value(values)?.into_text();
            if variable.placeholder != Placeholder::Topic && text.contains(['/', '+', '#', '\0']) {
                let name = &variable.name;
                return Err(Failure::refused(format!(
                    "${{{name}}} cannot be a topic level: it contains `/`, `+`, `#` or U+0000"
                )));
            }
            out.push_str(&text);
            Ok(())
        })?;
        if belongs_to_broker(&topic) {
            return Err(Failure::refused("the first level of an output belongs to the broker"));
        }
        Ok(topic)
    }

    /// The topics for the messages of a filter. `+` is any text within a level, and `#` is any text.
    fn pattern(&self, source: &str) -> String {
        let Ok(pattern) = self.0.expand(|variable, out| {
            out.push_str(match variable.placeholder {
                Placeholder::Topic => source,
                Placeholder::TopicLevel(index) => {
                    source.split('/').nth(index).filter(|level| *level != "#").unwrap_or("+")
                }
                _ => "+",
            });
            Ok::<_, Infallible>(())
        });
        pattern
    }

    /// Whether the publishers of the filter `source` decide the first level.
    pub(super) fn has_open_root(&self, source: &str) -> bool {
        self.pattern(source).split('/').next().is_some_and(|level| level.contains(WILDCARDS))
    }

    /// Whether `filter` can match the output for a message of the filter `source`.
    pub(super) fn can_feed(&self, source: &str, filter: &str) -> bool {
        let pattern = self.pattern(source);
        // [MQTT-4.7.2-1]
        if is_reserved(filter) || pattern.starts_with('$') && filter.starts_with(WILDCARDS) {
            return false;
        }
        let mut own_levels = pattern.split('/');
        let mut wanted_levels = filter.split('/');
        loop {
            match (own_levels.next(), wanted_levels.next()) {
                (_, Some("#")) | (Some("#"), _) | (None, None) => return true,
                (Some(own), Some(wanted)) if wanted == "+" || can_equal(own, wanted) => {
                    if own.contains('#') {
                        return true;
                    }
                }
                _ => return false,
            }
        }
    }
}

/// Whether a level of a pattern can be this text. Only the fixed ends of the level are compared.
fn can_equal(level: &str, text: &str) -> bool {
    let Some((start, _)) = level.split_once(WILDCARDS) else { return level == text };
    let end = level.rsplit('+').next().filter(|_| !level.contains('#')).unwrap_or_default();
    text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
}

/// An output goes straight to the log, so `$delayed` would not delay it.
fn belongs_to_broker(topic: &str) -> bool {
    is_reserved(topic) || topic.starts_with("$delayed/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_feeds_the_filters_that_an_output_can_match() {
        for (filter, topic, feeds) in [
            ("a", "a", true),
            ("a/#", "a", true),
            ("a/+", "${topic}", true),
            ("a/+", "${topic}/c", false),
            ("a/#", "${topic}/c", true),
            ("a/#", "copy/${topic}", false),
            ("#", "copy/${topic}", true),
            ("#", "$copy/${topic}", false),
            ("a/+", "a/${topic.2}_c", true),
            ("a/b", "${topic.2}/${topic.1}", false),
            ("a/in", "a/${payload.to}", true),
            ("a/in", "a/out-${payload.to}", false),
            ("a/in", "a/${payload.to}-out", false),
            ("a/+/json", "a/${topic.2}/celsius", false),
            ("$events/#", "${client_id}/state", false),
        ] {
            let template = TopicTemplate::parse(topic, &Elements::Message).unwrap();
            assert_eq!(template.can_feed(filter, filter), feeds, "{filter} to {topic}");
        }
    }
}
