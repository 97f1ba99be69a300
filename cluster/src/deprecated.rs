//! Names of the first release that were renamed. docs/upgrade.md lists what has no successor.

/// An earlier name.
#[deprecated(note = "use `ClusterRecord`")]
pub type Charter = crate::ClusterRecord;

/// An earlier name.
#[deprecated(note = "use `next_start_number`")]
pub fn next_life(dir: &std::path::Path, wall_ms: u64) -> Result<u64, crate::IdentityError> {
    crate::next_start_number(dir, wall_ms)
}
