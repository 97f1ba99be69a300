//! The start counter of a node. Other nodes use it to distinguish the current process from an
//! earlier one.
//!
//! It only orders connections. The boot epochs, which the cluster grants, decide what a node may do.

use std::path::Path;

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::identity::{read_json, replace_json};
use crate::{FORMAT, IdentityError};

const FILE: &str = "LIFE";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StartCounter {
    format: u32,
    number: u64,
}

/// Whether a process has opened its link with `dir`. A backup has no counter until then.
pub fn has_start_number(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Start number of this process: above all earlier ones in `dir`, and at least `wall_ms`, so that it also rises
/// after the counter was lost. Written and synced.
///
/// # Errors
/// [`IdentityError`] if the file cannot be written or is of another layout. The caller must not start the node.
pub fn next_start_number(dir: &Path, wall_ms: u64) -> Result<u64, IdentityError> {
    let path = dir.join(FILE);
    let before = match read_json::<StartCounter>(&path) {
        Ok(counter) => counter.map_or(0, |counter| counter.number),
        Err(error @ IdentityError::Damaged { .. }) => {
            warn!(%error, "the start counter is damaged and was reset");
            0
        }
        Err(error) => return Err(error),
    };
    let number = wall_ms.max(before.saturating_add(1));
    replace_json(dir, FILE, &StartCounter { format: FORMAT, number })?;
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_numbers_rise_even_if_the_clock_falls_back() {
        let dir = tempfile::tempdir().expect("a folder");
        let dir = dir.path().join("data");
        assert_eq!(next_start_number(&dir, 1_000).expect("written"), 1_000);
        assert_eq!(next_start_number(&dir, 900).expect("written"), 1_001);
        assert_eq!(next_start_number(&dir, 5_000).expect("written"), 5_000);
        std::fs::write(dir.join(FILE), b"{").expect("written");
        assert_eq!(next_start_number(&dir, 6_000).expect("written"), 6_000);
    }
}
