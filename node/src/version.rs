//! Version and commit of this build. The build script finds the commit.

/// The version, followed by the commit in parentheses if that is known.
pub const VERSION: &str = env!("BUILD_VERSION");

/// The commit from which this binary was built, if it is known.
pub fn commit() -> Option<&'static str> {
    Some(env!("BUILD_COMMIT")).filter(|commit| !commit.is_empty())
}
