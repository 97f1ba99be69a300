//! Text in UTF-8 or UTF-16, with byte order marks and any kind of line end.

use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use encoding_rs::UTF_8;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Reads a file with [`decode`].
pub fn read(path: impl AsRef<Path>) -> Result<String> {
    decode(&std::fs::read(path)?)
}

/// The text with line feeds as its line ends, and without byte order marks.
///
/// # Errors
/// The first line in another encoding. It is not guessed: a rule with a misread name would deny nothing.
pub fn decode(bytes: &[u8]) -> Result<String> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    let text = text.replace(if text.contains('\n') { "\r\n" } else { "\r" }, "\n");
    // UTF-16 without a mark has zero bytes.
    if let Some(offset) =
        text.find(|char| char == '\0' || (is_malformed && char == char::REPLACEMENT_CHARACTER))
    {
        let line = 1 + text[..offset].matches('\n').count();
        return Err(Error::new(
            ErrorKind::InvalidData,
            format!("line {line} is not UTF-8; save the file as UTF-8"),
        ));
    }
    // Files that were joined have a mark at the start of each part.
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect())
}

/// The bytes in UTF-8, if they are text behind a byte order mark. All others stay as they are, because a secret may be binary.
pub fn without_mark(bytes: Vec<u8>) -> Vec<u8> {
    let (text, encoding, is_malformed) = UTF_8.decode(&bytes);
    // Most random bytes are valid UTF-16, but hardly any are Latin letters in it.
    let is_text = !is_malformed && (encoding == UTF_8 || text.chars().all(|char| char < '\u{250}'));
    if is_text { text.into_owned().into_bytes() } else { bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn each_way_to_save_a_text_gives_the_same_text() {
        let marked = "\u{feff}a\r\n\u{feff}K\u{fc}che";
        for saved in [
            marked.into(),
            utf16(marked, u16::to_le_bytes),
            utf16(marked, u16::to_be_bytes),
            "a\rK\u{fc}che".into(),
        ] {
            assert_eq!(decode(&saved).unwrap(), "a\nK\u{fc}che");
        }
    }

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        for (saved, line) in [(&b"a\r\nb\r\nK\xfcche"[..], 3), (b"a\0\n\0", 1), (b"\xff\xfea\0\n\0b", 2)] {
            assert!(decode(saved).unwrap_err().to_string().starts_with(&format!("line {line} ")));
        }
    }

    #[test]
    fn a_replacement_character_that_was_saved_is_text() {
        assert_eq!(decode("a\u{fffd}".as_bytes()).unwrap(), "a\u{fffd}");
    }

    #[test]
    fn a_binary_secret_keeps_its_bytes() {
        assert_eq!(without_mark(utf16("\u{feff}kelp", u16::to_le_bytes)), b"kelp");
        assert_eq!(without_mark("\u{feff}\u{6d77}".into()), "\u{6d77}".as_bytes());
        for secret in [&b"\xff\xfe\x31\x7a\x09\x55"[..], b"\xef\xbb\xbf\xff", b"a\r\nb"] {
            assert_eq!(without_mark(secret.to_vec()), secret);
        }
    }
}
