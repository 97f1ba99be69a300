//! The commands that all kinds of named resources have: `list`, `show`, `set` and `remove`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdfast_node_api::resources::ResourceKind;
use serde_json::Value;
use ureq::http::Method;

use super::access::{AccessCommandError, add_block, encode, pending, table, with_column};
use super::files::read_document;
use super::shared::POLICY_COLUMNS;
use crate::client::{ApiClient, CallError};

/// Commands for named documents.
#[derive(Debug, Subcommand)]
pub enum DocumentCommand {
    /// Lists them
    List,
    /// Prints one as JSON
    Show {
        /// Its name
        name: String,
    },
    /// Creates or replaces one; if it changes, the clients that it admitted are disconnected
    Set {
        /// Its name
        name: String,
        /// A TOML or JSON file
        file: PathBuf,
    },
    /// Removes one, and disconnects its clients; a provider takes their sessions with it
    Remove {
        /// Its name
        name: String,
    },
}

impl DocumentCommand {
    pub(super) fn run(&self, api: &ApiClient, kind: ResourceKind) -> Result<String, CallError> {
        let all = format!("/api/v1/{}", kind.path());
        let path = |name: &str| format!("{all}/{}", encode(name));
        Ok(match self {
            Self::List => {
                let page = with_column(api.pages(&all, usize::MAX)?, "kind", method);
                table(
                    &with_column(page, "enabled", |item| (item["enabled"] != false).to_string()),
                    columns(kind),
                )
            }
            Self::Show { name } => format!("{:#}", api.get::<Value>(&path(name))?),
            Self::Set { name, file } => {
                pending(api, &api.put(&path(name), &read_document(file)?)?, &format!("{name} is saved"))
            }
            Self::Remove { name } => {
                pending(api, &api.send(Method::DELETE, &path(name), None)?, &format!("{name} is removed"))
            }
        })
    }
}

fn columns(kind: ResourceKind) -> &'static [&'static str] {
    match kind {
        ResourceKind::Views => &["name", "topics", "readers", "qos0", "backlog_max", "backlog_age"],
        ResourceKind::TopicRules => &["name", "filter", "expiry", "add", "require", "deny_delete"],
        ResourceKind::SharedPolicies => &POLICY_COLUMNS,
        ResourceKind::CertificateRules => &["name", "position", "roles", "changed"],
        ResourceKind::Providers => &["name", "kind", "enabled", "position", "roles", "changed"],
        _ => &["name", "version", "changed"],
    }
}

/// The only table of a provider is its method.
fn method(provider: &Value) -> String {
    let tables = provider.as_object().into_iter().flatten().filter(|(_, value)| value.is_object());
    tables.map(|(name, _)| name.as_str()).collect()
}

/// Saves the block in a file, which may be what `show` has printed.
///
/// # Errors
/// [`AccessCommandError`] if the file cannot be read, or the node refuses the block.
pub(crate) fn set_block(
    api: &ApiClient,
    kind: &str,
    value: &str,
    file: &Path,
) -> Result<String, AccessCommandError> {
    let mut block = read_document(file)?;
    if let Some(fields) = block.as_object_mut() {
        fields.retain(|field, _| field != "kind" && field != "value");
    }
    add_block(api, (kind, value), &block)
}
