//! A text file of another broker, and the line of each of its parts.

use std::io::{self, Read};
use std::path::Path;

use holdfast_node_base::text;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::report::{Place, Report};

const BYTES_MAX: u64 = 512 << 20;

/// The content of a file.
pub struct Source {
    pub(crate) place: Place,
    pub(crate) text: String,
    /// Offsets of the line feeds.
    line_ends: Vec<usize>,
}

pub(crate) fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let (file, mut bytes) = (std::fs::File::open(path)?, Vec::new());
    if file.metadata()?.len() > BYTES_MAX
        || file.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX
    {
        return Err(io::Error::other("it is larger than 512 MiB"));
    }
    Ok(bytes)
}

impl Source {
    pub(crate) fn new(path: &Path, text: String) -> Self {
        Self { place: path.into(), line_ends: text.match_indices('\n').map(|(at, _)| at).collect(), text }
    }

    /// Reads a file. Lines that begin with `comment` may have any encoding.
    pub fn read(path: &Path, comment: Option<u8>, report: &mut Report) -> Option<Self> {
        let text = read_bytes(path).and_then(|bytes| {
            let lines = bytes.split(|byte| *byte == b'\n');
            let lines = lines.map(|line| {
                if line.trim_ascii_start().first() == comment.as_ref() && !line.is_ascii() {
                    b""
                } else {
                    line
                }
            });
            text::decode(&bytes).or_else(|_| text::decode(&Vec::from_iter(lines).join(&b'\n')))
        });
        report.ok(&path.into(), text).map(|text| Self::new(path, text))
    }

    /// The line at which a slice of the text begins.
    pub(crate) fn place_of(&self, part: &str) -> Place {
        let offset = part.as_ptr().addr() - self.text.as_ptr().addr();
        self.place.at(1 + self.line_ends.partition_point(|end| *end < offset))
    }

    /// Parses a slice of the text as JSON.
    pub(crate) fn json<'a, T: Deserialize<'a>>(&self, part: &'a str, report: &mut Report) -> Option<T> {
        let first = self.place_of(part).line.unwrap_or(1);
        serde_json::from_str(part)
            .map_err(|error| {
                report.error(&self.place.at(first + error.line().saturating_sub(1)), json_fault(&error))
            })
            .ok()
    }

    /// Parses the items of a list, each with its line.
    pub(crate) fn items<'a, T: Deserialize<'a>>(
        &self,
        items: &[&'a RawValue],
        report: &mut Report,
    ) -> Vec<(Place, T)> {
        items
            .iter()
            .filter_map(|item| Some((self.place_of(item.get()), self.json(item.get(), report)?)))
            .collect()
    }
}

/// The error without its position, and without a value, which may be a password.
pub(crate) fn json_fault(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").map_or(&*text, |(text, _)| text);
    match text.rsplit_once(", expected ") {
        Some((found, expected)) if found.starts_with("invalid ") => format!("a value is not {expected}"),
        _ => text.to_owned(),
    }
}
