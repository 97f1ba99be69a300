//! The stored name of the owner of a session or will: its user, that user's source, and its mount point.
//!
//! ```text
//! SUBJECT = [ "mount:" PREFIX U+0000 ] USER
//! USER    = "" | "anonymous:" | NAME | "file:" LISTENER ":" NAME | "provider:" PROVIDER ":" NAME | "credential:" ...
//!         | "imported:" [ NAME ]
//! ```
//! A name of a password file has no colon. Any user may take the session of the empty subject, and none that of `anonymous:`.

pub(crate) const ANONYMOUS: &str = "anonymous:";

/// The parts of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject<'a> {
    /// The mount point.
    pub mount_point: Option<&'a str>,
    /// The user and its source.
    pub user: SubjectUser<'a>,
}

/// A user by its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectUser<'a> {
    /// Nobody.
    Anonymous,
    /// A user of a password file.
    File {
        /// The listener that has the file; `None`: it is that of the node.
        listener: Option<&'a str>,
        /// Its name.
        name: &'a str,
    },
    /// The text behind `provider:`.
    Provider(&'a str),
    /// The text behind `credential:`.
    Credential(&'a str),
    /// The owner of an imported session until its first connect: a user with this name, or anybody if it is empty.
    Imported(&'a str),
}

impl<'a> Subject<'a> {
    /// Takes a subject apart.
    pub fn parse(text: &'a str) -> Self {
        let mounted = text.strip_prefix("mount:").and_then(|rest| rest.split_once('\0'));
        let (mount_point, text) = mounted.map_or((None, text), |(prefix, rest)| (Some(prefix), rest));
        let user = match text.split_once(':') {
            _ if text.is_empty() || text == ANONYMOUS => SubjectUser::Anonymous,
            Some(("credential", rest)) => SubjectUser::Credential(rest),
            Some(("imported", name)) => SubjectUser::Imported(name),
            Some(("provider", rest)) => SubjectUser::Provider(rest),
            Some(("file", rest)) => match rest.split_once(':') {
                Some((listener, name)) => SubjectUser::File { listener: Some(listener), name },
                None => SubjectUser::File { listener: None, name: text },
            },
            _ => SubjectUser::File { listener: None, name: text },
        };
        Self { mount_point, user }
    }

    /// Whether it has a mount point or the password file of a listener.
    pub fn is_scoped(self) -> bool {
        self.mount_point.is_some() || matches!(self.user, SubjectUser::File { listener: Some(_), .. })
    }

    /// The name of the provider that has admitted the user.
    pub fn provider(self) -> Option<&'a str> {
        let SubjectUser::Provider(rest) = self.user else { return None };
        Some(rest.split_once(':')?.0)
    }

    /// The name of the user.
    pub fn name(self) -> Option<&'a str> {
        match self.user {
            SubjectUser::Anonymous => None,
            SubjectUser::Imported(name) => Some(name).filter(|name| !name.is_empty()),
            SubjectUser::File { name, .. } => Some(name),
            SubjectUser::Provider(rest) => Some(rest.split_once(':')?.1),
            SubjectUser::Credential(rest) => {
                Some(rest.split_once(':')?.1.split_once('\0')?.0).filter(|name| !name.is_empty())
            }
        }
    }
}

pub(crate) fn of_listener_file(listener: &str, name: &str) -> String {
    format!("file:{listener}:{name}")
}

pub(crate) fn mounted(prefix: &str, user: &str) -> String {
    format!("mount:{prefix}\0{user}")
}
