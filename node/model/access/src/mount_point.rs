//! Mount points: a prefix that the broker puts before each topic of a client, and takes off each message to it.

use crate::placeholders::translate;

const USER: &str = "${user}";
const BYTES_MAX: usize = 256;

/// A mount point as it is configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountPoint(String);

/// Reason why a client has no usable mount point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MountFault {
    /// Its name could reach the topics of another.
    #[error(
        "its `mount_point` contains ${{user}}, but its user name is missing, was not verified, contains `/`, `+` or `#`, or begins with `$`"
    )]
    Name,
    /// It has several.
    #[error("its listener and its roles set different values for `mount_point`")]
    Conflict,
    /// It has another one than when it connected.
    #[error("its `mount_point` has changed")]
    Changed,
}

impl MountPoint {
    /// Checks a setting. The error follows the name of the setting.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let text = translate(text).ok().filter(|text| !text.replace(USER, "u").contains("${"));
        let text = text.ok_or("must not contain a placeholder other than ${user}")?;
        if !text.ends_with('/') {
            Err("must end with `/`")
        } else if text.replace(USER, "u").starts_with('$') || text.contains(['+', '#', '\0']) {
            Err("must not contain a wildcard or begin with `$`")
        } else if text.len() > BYTES_MAX {
            Err("must not be longer than 256 bytes")
        } else {
            Ok(Self(text))
        }
    }

    pub(crate) fn fill(&self, user: Option<&str>) -> Result<Box<str>, MountFault> {
        if !self.0.contains(USER) {
            return Ok(self.0.as_str().into());
        }
        let is_level =
            |user: &&str| !(user.is_empty() || user.starts_with('$') || user.contains(['/', '+', '#', '\0']));
        Ok(self.0.replace(USER, user.filter(is_level).ok_or(MountFault::Name)?).into())
    }

    /// The prefix on which all mount points of a client agree.
    pub(crate) fn agreed<'a>(
        mut all: impl Iterator<Item = &'a Self>,
        user: Option<&str>,
    ) -> Result<Option<Box<str>>, MountFault> {
        all.try_fold(None, |before, next| {
            let prefix = next.fill(user)?;
            if before.is_none_or(|before| before == prefix) {
                Ok(Some(prefix))
            } else {
                Err(MountFault::Conflict)
            }
        })
    }
}
