//! An expression that may be saved.

use cel::{IdedExpr, ParseError};

use super::references::{References, STANDARD};
use crate::failure::InvalidSetting;

const SOURCE_BYTES_MAX: usize = 2_048;
const DEPTH_MAX: u16 = 24;

/// A checked expression.
pub(crate) struct Expression {
    /// Name of its setting.
    field: &'static str,
    tree: IdedExpr,
    references: References,
}

impl std::fmt::Debug for Expression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.tree.fmt(f)
    }
}

impl Expression {
    /// Parses the setting `field`. The caller supplies the variables that are `bound`.
    pub(crate) fn parse(field: &'static str, source: &str, bound: &[&str]) -> Result<Self, InvalidSetting> {
        let invalid = |reason| InvalidSetting::new(field, reason);
        if source.len() > SOURCE_BYTES_MAX {
            return Err(invalid(format!("it has more than {SOURCE_BYTES_MAX} bytes")));
        }
        let parsed = STANDARD.parser().max_recursion_depth(DEPTH_MAX).parse(source);
        let tree = parsed.map_err(|all| invalid(all.errors.first().map(describe).unwrap_or_default()))?;
        let mut references = References::default();
        references.collect(&tree, bound).map_err(invalid)?;
        Ok(Self { field, tree, references })
    }

    pub(crate) fn tree(&self) -> &IdedExpr {
        &self.tree
    }

    pub(super) fn is_match(&self, pattern: &str, text: &str) -> bool {
        self.references.patterns.is_match(pattern, text)
    }

    pub(crate) fn needs_names(&self) -> bool {
        ["client_id", "user", "cn"].iter().any(|name| self.references.variables.contains(name))
    }

    /// Whether it reads a part of the message that can be large.
    pub(crate) fn reads_content(&self) -> bool {
        ["payload", "payload_text", "property"].iter().any(|name| self.references.variables.contains(name))
    }

    /// Sentences about what is valid, and probably not meant.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.references.patterns.warnings().map(|warning| format!("in `{}`, {warning}", self.field))
    }
}

fn describe(error: &ParseError) -> String {
    let column = error.pos.1;
    // The library has no variant for it. Its text names another number, or is the dump of a struct.
    if error.msg.contains("Recursion limit") {
        format!("column {column}: it has more than {DEPTH_MAX} levels of nesting")
    } else {
        format!("column {column}: {}", error.msg)
    }
}
