//! Links the check of the processor into the program, and tells the program its commit.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

const CHECK: &str = "src/processor.c";
/// Names the commit, so that git is not asked. An empty value means no commit.
const COMMIT_VARIABLE: &str = "HOLDFAST_GIT_HASH";

fn main() {
    link_processor_check();
    let commit = commit().unwrap_or_default();
    let suffix = if commit.is_empty() { String::new() } else { format!(" ({commit})") };
    println!("cargo::rustc-env=BUILD_COMMIT={commit}");
    println!(
        "cargo::rustc-env=BUILD_VERSION={}{suffix}",
        env::var("CARGO_PKG_VERSION").expect("cargo sets it")
    );
}

fn link_processor_check() {
    println!("cargo::rerun-if-changed={CHECK}");
    let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if features.split(',').any(|feature| feature == "pclmulqdq") {
        for object in cc::Build::new().file(CHECK).flag("-march=x86-64").compile_intermediates() {
            println!("cargo::rustc-link-arg-bins={}", object.display());
        }
    }
}

fn commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    if let Ok(commit) = env::var(COMMIT_VARIABLE) {
        return Some(commit.trim().to_owned());
    }
    // The tests and chaos use this crate, so in their profile each commit would compile them again.
    if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        return None;
    }
    // Git would also search the directories above, which may be the repository of another project.
    let repository = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?).parent()?.join(".git");
    let commit = git(&repository, &["rev-parse", "--short=12", "HEAD"])?;
    watch_head(&repository);
    Some(commit)
}

/// Runs this script again when HEAD moves. Only paths that exist are named, because a missing one runs it at every build.
fn watch_head(repository: &Path) {
    let branch = git(repository, &["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "reftable"].into_iter().chain(branch.as_deref()) {
        let Some(path) = git(repository, &["rev-parse", "--git-path", name]).map(PathBuf::from) else {
            continue;
        };
        // A packed branch has no file until its next commit, so its directory is watched.
        let levels = if name.starts_with("refs/") { name.split('/').count() } else { 1 };
        if let Some(existing) = path.ancestors().take(levels).find(|path| path.exists()) {
            println!("cargo::rerun-if-changed={}", existing.display());
        }
    }
}

/// The output of a git command; `None` if git is not installed, or fails.
fn git(repository: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir").arg(repository).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
