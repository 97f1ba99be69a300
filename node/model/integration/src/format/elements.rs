//! The setting `each`: a list in the payload, of which each element gives a row or point.

use super::json_payload;
use super::template::TextTemplate;
use super::values::{Element, PathCache, Placeholder, Values, json_at};
use crate::failure::{Failure, InvalidSetting};

/// Elements of one message. A message with more is refused.
const ELEMENTS_MAX: usize = 1_000;
/// Each element may repeat the whole payload. A batch that grows beyond this is split, and a single message is refused.
const EXPANDED_BYTES_MAX: usize = 16 << 20;

/// The parts of a message that give a row or point.
#[derive(Clone, Debug, PartialEq)]
pub enum Elements {
    /// The message as a whole.
    Message,
    /// The elements of the list at this path. `None`: the payload is the list.
    List(Option<String>),
}

impl Elements {
    pub(crate) fn parse(each: Option<&str>) -> Result<Self, InvalidSetting> {
        let Some(text) = each else { return Ok(Self::Message) };
        let template = TextTemplate::parse("each", text)?;
        let variable = template.single().filter(|variable| !variable.has_default());
        match variable.map(|variable| &variable.placeholder) {
            Some(Placeholder::Payload) => Ok(Self::List(None)),
            Some(Placeholder::PayloadPath(path)) => Ok(Self::List(Some(path.clone()))),
            _ => Err(InvalidSetting::new(
                "each",
                "expected ${payload} or a part of it, such as ${payload.readings}, without a default",
            )),
        }
    }

    /// Parses the setting `field`. With a list it may have `${item}` and `${index}`.
    pub(crate) fn template(&self, field: &str, text: &str) -> Result<TextTemplate, InvalidSetting> {
        match self {
            Self::Message => TextTemplate::parse(field, text),
            Self::List(_) => TextTemplate::parse_with_elements(field, text),
        }
    }

    /// Whether a payload has the list, without any element.
    pub(crate) fn is_empty_in(&self, payload: &[u8]) -> bool {
        self.json(payload).is_some_and(|json| serde_json::from_str::<[(); 0]>(json).is_ok())
    }

    /// Calls `write` with the values of each row. It returns the bytes that it has collected so far.
    pub fn for_each(
        &self,
        values: &Values<'_>,
        mut write: impl FnMut(&Values<'_>) -> Result<usize, Failure>,
    ) -> Result<(), Failure> {
        if *self == Self::Message {
            return write(values).map(drop);
        }
        let list = self
            .json(values.message.payload)
            .and_then(|json| json_payload::elements(json, 0, ELEMENTS_MAX + 1));
        let list = list.ok_or_else(|| Failure::refused("the message has no list for `each`"))?;
        if list.len() > ELEMENTS_MAX {
            return Err(Failure::refused(format!(
                "the list for `each` has more than {ELEMENTS_MAX} elements"
            )));
        }
        let paths = PathCache::default();
        for (index, json) in (0..).zip(list) {
            let element = Element { index, json, paths: &paths };
            self.check_size(write(&values.with_element(element))?)?;
        }
        Ok(())
    }

    /// Refuses rows of lists that are too large together.
    pub fn check_size(&self, bytes: usize) -> Result<(), Failure> {
        if bytes > EXPANDED_BYTES_MAX && *self != Self::Message {
            return Err(Failure::refused(format!("`each` gives more than {} MiB", EXPANDED_BYTES_MAX >> 20)));
        }
        Ok(())
    }

    fn json<'a>(&self, payload: &'a [u8]) -> Option<&'a str> {
        match self {
            Self::Message => None,
            Self::List(None) => std::str::from_utf8(json_payload::unframed(payload)).ok(),
            Self::List(Some(path)) => json_at(payload, path),
        }
    }
}
