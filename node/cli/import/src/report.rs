//! What an import has found, by file and line. It never has a password.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use holdfast_node_api::format::printable;

/// Errors that are printed. A file of another kind has one in each line.
const ERRORS_MAX: usize = 50;

/// A file, or one of its lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub(crate) file: Arc<Path>,
    pub(crate) line: Option<usize>,
}

impl From<&Path> for Place {
    fn from(file: &Path) -> Self {
        Self { file: file.into(), line: None }
    }
}

impl Place {
    pub(crate) fn at(&self, line: usize) -> Self {
        Self { line: Some(line), ..self.clone() }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        self.line.map_or(Ok(()), |line| write!(f, ", line {line}"))
    }
}

/// What becomes of a part of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It works here as it did.
    Taken,
    /// It has no purpose here.
    NotNeeded,
    /// It is left out, which gives nobody a right and loses no message.
    NotSupported,
    /// Leaving it out lifts a restriction or loses data, so the user has to agree.
    NeedsConsent,
    /// The user should know it.
    Note,
    /// Nothing is imported.
    Error,
}

/// The import has not written all, or anything. The text says which.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ImportFailed(pub String);

/// The findings in their order.
#[derive(Debug, Default)]
pub struct Report(Vec<(Outcome, String)>);

impl Report {
    /// Adds a finding.
    pub fn add(&mut self, place: &Place, outcome: Outcome, text: impl fmt::Display) {
        let label = match outcome {
            Outcome::Taken => "taken",
            Outcome::NotNeeded => "not needed",
            Outcome::NotSupported | Outcome::NeedsConsent => "not supported",
            Outcome::Note => "note",
            Outcome::Error => "error",
        };
        self.0.push((outcome, printable(&format!("{place}: {label}: {text}"))));
    }

    /// Adds an error.
    pub fn error(&mut self, place: &Place, text: impl fmt::Display) {
        self.add(place, Outcome::Error, text);
    }

    /// Adds a note.
    pub fn note(&mut self, place: &Place, text: impl fmt::Display) {
        self.add(place, Outcome::Note, text);
    }

    /// The value, unless it is an error, which is added.
    pub fn ok<T>(&mut self, place: &Place, result: Result<T, impl fmt::Display>) -> Option<T> {
        result.map_err(|error| self.error(place, error)).ok()
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.0.iter().any(|(outcome, _)| *outcome == Outcome::Error)
    }

    /// Whether the import may write. `has_consent` is `--allow-unsupported`.
    pub fn check(&self, has_consent: bool) -> Result<(), ImportFailed> {
        let stops = |outcome| outcome == Outcome::Error || outcome == Outcome::NeedsConsent && !has_consent;
        let mut lines =
            self.0.iter().filter(|(outcome, _)| stops(*outcome)).map(|(_, line)| format!("\n{line}"));
        let (text, more): (String, _) = (lines.by_ref().take(ERRORS_MAX).collect(), lines.count());
        if text.is_empty() {
            return Ok(());
        }
        let more = if more > 0 { format!("\nand {more} more") } else { String::new() };
        let advice = if self.has_errors() {
            ""
        } else {
            "\nWithout these, clients may get more permissions or lose data. --allow-unsupported imports without them."
        };
        Err(ImportFailed(format!("nothing was imported:{text}{more}{advice}")))
    }
}

impl fmt::Display for Report {
    /// All but the errors, which [`Report::check`] has.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .filter(|(outcome, _)| *outcome != Outcome::Error)
            .try_for_each(|(_, line)| writeln!(f, "{line}"))
    }
}
