//! Path of the broker's binary, for tests that start it.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns `HOLDFAST_BIN`, or the binary in the target directory of this test, which is built if missing.
pub(crate) fn holdfast() -> PathBuf {
    if let Some(path) = std::env::var_os("HOLDFAST_BIN") {
        return path.into();
    }
    let chaos = Path::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    let profile = chaos.parent().expect("a program lies in the folder of its profile");
    let path = profile.join("holdfast");
    if !path.exists() {
        build(profile);
    }
    assert!(path.exists(), "{} does not exist after its build", path.display());
    path
}

fn build(profile: &Path) {
    let target = profile.parent().expect("a profile lies in a target directory");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "-p", "holdfast-node", "--bin", "holdfast", "--target-dir"]).arg(target);
    if profile.ends_with("release") {
        cargo.arg("--release");
    }
    let status = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).status().expect("cargo can be started");
    assert!(status.success(), "holdfast does not build");
}
