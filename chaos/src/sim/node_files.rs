//! The settings of a simulated node as an operator writes them, in a directory that outlives its processes.
//!
//! The log is on the simulated disk. The directory has what a node keeps beside it, such as the journals of its monitor.

use std::path::Path;
use std::sync::Arc;

use holdfast_node_config::{Config, Sources};
use tempfile::TempDir;

/// A real node takes these from its machine, which must not change a simulation.
const OF_MACHINE: [(&str, &str); 2] = [("workers", "2"), ("memory_max", "\"4GiB\"")];

#[derive(Clone)]
pub(super) struct NodeFiles {
    dir: Arc<TempDir>,
    pub(super) config: Arc<Config>,
}

impl NodeFiles {
    /// A new directory with these settings, which are TOML.
    pub(super) fn new(settings: &str) -> Self {
        Self::load(Arc::new(TempDir::new().expect("a temporary directory")), settings)
    }

    /// The same directory with other settings.
    pub(super) fn with_settings(&self, settings: &str) -> Self {
        Self::load(Arc::clone(&self.dir), settings)
    }

    fn load(dir: Arc<TempDir>, settings: &str) -> Self {
        let is_unset = |key: &str| !settings.lines().any(|line| line.trim_start().starts_with(key));
        let unset = OF_MACHINE.iter().filter(|(key, _)| is_unset(key));
        let defaults: String = unset.map(|(key, value)| format!("{key} = {value}\n")).collect();
        let file = dir.path().join("holdfast.toml");
        std::fs::write(&file, defaults + settings).expect("the directory is writable");
        let flags = vec![("--data-dir", text_of(dir.path()))];
        let sources = Sources { flags, file: Some(file), ..Sources::default() };
        let config = Config::load(&sources).unwrap_or_else(|error| panic!("invalid settings: {error}"));
        Self { dir, config: Arc::new(config) }
    }
}

fn text_of(path: &Path) -> String {
    path.display().to_string()
}
