//! The Disallowed Unicode code points of MQTT 5.0, 1.5.4: control characters and noncharacters.
//!
//! A receiver may close its connection for one, and libmosquitto does. A durable session then gets the same message at each
//! return, and never a later one. So messages are checked where they enter, and never when they are read from the log.

use holdfast_codec::{Property, RawProperties};

/// The end of a sentence that tells an operator why a string is refused.
pub const REFUSAL: &str =
    "contains a control character or a Unicode noncharacter (mqtt.allow_control_characters)";

/// Whether a receiver may treat this character as a Malformed Packet.
pub fn is_disallowed(character: char) -> bool {
    let code = u32::from(character);
    let is_noncharacter = code & 0xfffe == 0xfffe || (0xfdd0..=0xfdef).contains(&code);
    character.is_control() || is_noncharacter
}

/// Whether a string has such a character.
#[inline]
pub fn has_disallowed(text: &str) -> bool {
    !is_printable_ascii(text.as_bytes()) && text.contains(is_disallowed)
}

/// Whether a string among the forwarded properties of a message has one.
#[inline]
pub fn has_disallowed_property(properties: &[u8]) -> bool {
    !properties.is_empty()
        && RawProperties::new(properties).iter().any(|property| match property {
            Property::ContentType(text) | Property::ResponseTopic(text) => has_disallowed(text),
            Property::UserProperty(name, value) => has_disallowed(name) || has_disallowed(value),
            _ => false,
        })
}

/// What becomes of a new message while these characters are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It has none.
    Publish,
    /// It deletes the retained message of a topic that has one. No subscriber may get it.
    DeleteSilently,
    /// It is refused.
    Refuse,
}

/// Checks a new message. `is_deletion`: it has RETAIN and no payload.
#[inline]
pub fn check_message(topic: &str, properties: &[u8], is_deletion: bool) -> Verdict {
    if has_disallowed_property(properties) {
        Verdict::Refuse
    } else if !has_disallowed(topic) {
        Verdict::Publish
    } else if is_deletion {
        Verdict::DeleteSilently
    } else {
        Verdict::Refuse
    }
}

/// Every published topic passes here. The compiler checks a chunk of a fixed length at once, so the last two chunks overlap.
#[inline]
fn is_printable_ascii(bytes: &[u8]) -> bool {
    let all = |bytes: &[u8]| bytes.iter().fold(true, |all, byte| all & (b' '..=b'~').contains(byte));
    match bytes.last_chunk::<8>() {
        Some(last) => all(last) && bytes.as_chunks::<8>().0.iter().all(|chunk| all(chunk)),
        None => all(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicode_has_65_control_characters_and_66_noncharacters() {
        let disallowed =
            ('\0'..=char::MAX).filter(|character| has_disallowed(character.encode_utf8(&mut [0; 4])));
        assert_eq!(disallowed.count(), 65 + 66);
    }

    #[test]
    fn a_character_is_found_at_any_position() {
        for length in 0..30 {
            for at in 0..=length {
                let mut text = "a".repeat(length);
                assert!(!has_disallowed(&text));
                text.insert(at, '\x7f');
                assert!(has_disallowed(&text), "{text:?}");
            }
        }
    }
}
