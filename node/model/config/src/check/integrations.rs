//! Settings of a node for integrations.

use std::path::PathBuf;

use super::networks;
use crate::IntegrationsConfig;
use crate::layers::Layers;
use crate::mistake::Mistakes;

/// The settings. Those that are given badly are added to `mistakes`.
pub(super) fn finish(layers: &Layers, mistakes: &mut Mistakes) -> IntegrationsConfig {
    let key = "integrations.dir";
    let dir = layers.text(key).map(PathBuf::from);
    if let Some(dir) = &dir
        && let Err(error) = std::fs::read_dir(dir)
    {
        mistakes.add(layers.origin(key), key, format!("cannot read {}: {error}", dir.display()));
    }
    let [targets_allowed, targets_denied] = ["integrations.targets_allowed", "integrations.targets_denied"]
        .map(|key| {
            let texts = layers.list(key).unwrap_or_default();
            let (networks, invalid) = networks(&texts);
            invalid.into_iter().for_each(|text| mistakes.add(layers.origin(key), key, text));
            networks
        });
    IntegrationsConfig { dir, targets_allowed, targets_denied }
}
