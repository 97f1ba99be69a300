//! An expression that may be saved.

use cel::IdedExpr;

use super::mixed_arithmetic::has_mixed_arithmetic;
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
        let tree = STANDARD.parser().max_recursion_depth(DEPTH_MAX).parse(source).map_err(|all| {
            invalid(
                all.errors
                    .iter()
                    .take(1)
                    .map(|error| format!("column {}: {}", error.pos.1, error.msg))
                    .collect(),
            )
        })?;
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

    /// Whether nodes without `Feature::ExtendedExpressions` would refuse it, or fail on its arithmetic.
    pub(crate) fn is_extended(&self) -> bool {
        self.references.has_extended_function
            || self.references.patterns.has_large()
            || has_mixed_arithmetic(&self.tree)
    }

    /// Sentences about what is valid, and probably not meant.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.references.patterns.warnings().map(|warning| format!("in `{}`, {warning}", self.field))
    }
}
