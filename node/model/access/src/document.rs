//! Rows of access control, as the cluster stores them.

/// A row of the cluster: name, version and document.
#[derive(Clone, Copy, Debug)]
pub struct StoredDocument<'a> {
    /// Name of the row.
    pub name: &'a str,
    /// Its version.
    pub version: u64,
    /// The JSON document.
    pub document: &'a str,
}
