//! The rights of files that have messages, hashes or keys.

use rustix::fs::Mode;

/// From now on this process creates files for its own user alone.
pub(crate) fn restrict_to_owner() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}
