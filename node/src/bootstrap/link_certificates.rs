//! What a node shows on the cluster link: what its settings name, or else a key that is generated for its user.

use std::path::PathBuf;

use holdfast_cluster::link::{CertFiles, Certificates, key};
use holdfast_node_config::Config;

use super::{NodeError, chain};

/// The generated key, below the user's directory for data. It is in no data directory, because all nodes need the same.
const GENERATED_KEY: &str = "holdfast/link.key";

/// The link key or the node certificates that the settings name.
pub(super) fn configured(config: &Config) -> Option<Certificates> {
    let files = config.cluster.tls.as_ref().map(|tls| CertFiles {
        ca: tls.ca.clone(),
        cert: tls.cert.clone(),
        key: tls.key.clone(),
    });
    config.cluster.link_key_file.clone().map(Certificates::Key).or(files.map(Certificates::Files))
}

/// What the settings name, or else the key that the nodes of this user share on loopback. The first of them creates it.
///
/// # Errors
/// [`NodeError::NoLinkKey`] if that key cannot be created.
pub(super) fn configured_or_generated(config: &Config) -> Result<Certificates, NodeError> {
    if let Some(certificates) = configured(config) {
        return Ok(certificates);
    }
    let no_home = || NodeError::NoLinkKey("neither HOME nor XDG_DATA_HOME is an absolute path".to_owned());
    let path = generated_key_path().ok_or_else(no_home)?;
    key::create_if_missing(&path).map_err(|error| NodeError::NoLinkKey(chain(&error)))?;
    Ok(Certificates::LoopbackKey(path))
}

/// The file of the generated key. `None`: the user has no directory for it.
pub(super) fn generated_key_path() -> Option<PathBuf> {
    Some(user_data_dir()?.join(GENERATED_KEY))
}

/// As in the XDG Base Directory Specification, which ignores a relative path.
fn user_data_dir() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    variable("XDG_DATA_HOME").or_else(|| Some(variable("HOME")?.join(".local/share")))
}
