//! Settings of a node for integrations.

use std::path::PathBuf;

use holdfast_node_base::networks::Networks;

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
            Networks::parse(texts.iter().map(String::as_str)).unwrap_or_else(|text| {
                mistakes.add(
                    layers.origin(key),
                    key,
                    format!("`{text}` is no address or network such as 10.0.0.0/8"),
                );
                Networks::default()
            })
        });
    IntegrationsConfig { dir, targets_allowed, targets_denied }
}
