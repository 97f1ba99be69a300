//! Named clusters, in a file of the user. It has the names of the files with tokens, and no token.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use clap::Subcommand;
use holdfast_node_base::text;
use holdfast_node_config::toml_text;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::call_error::CallError;

/// Commands for named clusters.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Adds or replaces a context
    Set {
        /// Its name
        name: String,
        /// Its nodes, as PORT, HOST:PORT or https://HOST:PORT
        #[arg(long, value_name = "ADDR,...")]
        http: String,
        /// CA certificate that verifies the nodes
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
        /// File with an API token
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Makes a context the current one
    Use {
        /// Its name; without one, commands ask the node on this machine again
        name: Option<String>,
    },
    /// Lists the contexts
    List,
    /// Removes a context
    Remove {
        /// Its name
        name: String,
    },
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    pub(crate) http: String,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) token_file: Option<PathBuf>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Contexts {
    current: Option<String>,
    contexts: BTreeMap<String, Context>,
}

fn file() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(
        variable("XDG_CONFIG_HOME")
            .or_else(|| Some(variable("HOME")?.join(".config")))?
            .join("holdfast/contexts.toml"),
    )
}

impl Contexts {
    pub(crate) fn load() -> Result<Self, CallError> {
        let Some(path) = file().filter(|path| path.exists()) else { return Ok(Self::default()) };
        text::read(&path)
            .and_then(|text| toml_text::parse(&text).map_err(io::Error::other))
            .and_then(|table| table.try_into().map_err(io::Error::other))
            .map_err(|source| CallError::File { path, source })
    }

    pub(crate) fn named(&self, name: &str) -> Result<&Context, CallError> {
        self.contexts.get(name).ok_or_else(|| {
            CallError::Unknown(format!(
                "there is no context `{name}` in {}",
                file().unwrap_or_default().display()
            ))
        })
    }

    pub(crate) fn current(&self) -> Result<Option<Context>, CallError> {
        self.current.as_deref().map(|name| self.named(name).cloned()).transpose()
    }

    fn save(&self) -> Result<(), CallError> {
        let path = file().ok_or_else(|| CallError::Unknown("set HOME or XDG_CONFIG_HOME".to_owned()))?;
        let write = || {
            let part = path.with_extension(std::process::id().to_string());
            path.parent().map(std::fs::create_dir_all).transpose()?;
            std::fs::write(&part, toml::to_string(self).map_err(io::Error::other)?)?;
            std::fs::rename(part, &path)
        };
        write().map_err(|source| CallError::File { path, source })
    }
}

impl ContextCommand {
    /// Runs the command. Returns the list of all contexts.
    ///
    /// # Errors
    /// [`CallError`] if there is no such context, or the file cannot be used.
    pub fn run(self) -> Result<Value, CallError> {
        let (mut all, changes) = (Contexts::load()?, !matches!(self, Self::List));
        let absolute = |path: Option<PathBuf>| {
            path.map(|path| std::path::absolute(&path).map_err(|source| CallError::File { path, source }))
                .transpose()
        };
        match self {
            Self::Set { name, http, ca, token_file } => drop(
                all.contexts
                    .insert(name, Context { http, ca: absolute(ca)?, token_file: absolute(token_file)? }),
            ),
            Self::Use { name } => {
                name.as_deref().map(|name| all.named(name)).transpose()?;
                all.current = name;
            }
            Self::Remove { name } => {
                all.named(&name)?;
                all.contexts.remove(&name);
                all.current.take_if(|current| *current == name);
            }
            Self::List => {}
        }
        if changes {
            all.save()?;
        }
        let items = all.contexts.iter().map(|(name, Context { http, ca, token_file })| {
            json!({ "name": name, "current": all.current.as_ref() == Some(name), "http": http, "ca": ca, "token_file": token_file })
        });
        Ok(json!({ "items": Vec::from_iter(items) }))
    }
}
