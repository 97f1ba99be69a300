//! `holdfast passwd`: changes one entry of a password file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use holdfast_node_access::{PasswordHash, generate_password};
use holdfast_node_base::text;

/// Mode of a new file: only its owner reads it.
const MODE: u32 = 0o600;

/// Change to the entry of a user.
#[derive(Debug)]
pub enum Change {
    /// Set a generated password.
    Generate,
    /// Set this password.
    Set(Vec<u8>),
    /// Remove the entry.
    Remove,
}

/// Reason why a password file was not changed.
#[derive(Debug, thiserror::Error)]
pub enum PasswdError {
    /// The name is invalid.
    #[error(
        "`{0}` is not a valid user name: it is empty, contains a colon, begins with `#`, or has spaces around it"
    )]
    Name(String),
    /// The password is empty.
    #[error("the password is empty")]
    Empty,
    /// There is no such user.
    #[error("{} has no user `{name}`", path.display())]
    Unknown {
        /// The file.
        path: PathBuf,
        /// The name.
        name: String,
    },
    /// The system gives no random numbers.
    #[error("the system gives no random numbers")]
    Random(#[from] getrandom::Error),
    /// The file cannot be read or written.
    #[error("cannot change {}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
}

/// Changes the entry of `name`, and leaves all other lines as they are. Returns a generated password.
///
/// # Errors
/// [`PasswdError`] if the entry cannot be changed. The file is unchanged.
pub fn change(path: &Path, name: &str, change: Change) -> Result<Option<String>, PasswdError> {
    if name.is_empty()
        || name.trim() != name
        || name.starts_with('#')
        || name.contains([':', '\n', '\r', '\0'])
    {
        return Err(PasswdError::Name(name.to_owned()));
    }
    let (hash, generated) = match &change {
        Change::Remove => (None, None),
        Change::Set(password) if password.is_empty() => return Err(PasswdError::Empty),
        Change::Set(password) => (Some(PasswordHash::of_chosen(password)?), None),
        Change::Generate => {
            let password = generate_password()?;
            (Some(PasswordHash::of_generated(&password)?), Some(password))
        }
    };
    let file = |source| PasswdError::File { path: path.to_owned(), source };
    let old = match text::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && hash.is_some() => None,
        other => Some(other.map_err(file)?),
    };
    let entry = hash.map(|hash| format!("{name}:{}", hash.to_text()));
    let (text, existed) = replaced(old.as_deref().unwrap_or_default(), name, entry.as_deref());
    if !existed && entry.is_none() {
        return Err(PasswdError::Unknown { path: path.to_owned(), name: name.to_owned() });
    }
    write(path, &text).map_err(file)?;
    Ok(generated)
}

/// The lines with the entry of `name` replaced, added or, with `None`, removed; and whether there was one.
fn replaced(old: &str, name: &str, entry: Option<&str>) -> (String, bool) {
    let is_own = |line: &str| line.split_once(':').is_some_and(|(of, _)| of.trim() == name);
    let (mut text, mut left, mut existed) = (String::new(), entry, false);
    for line in old.lines() {
        let own = is_own(line);
        existed |= own;
        if let Some(line) = if own { left.take() } else { Some(line) } {
            text.extend([line, "\n"]);
        }
    }
    text.extend(left.into_iter().flat_map(|entry| [entry, "\n"]));
    (text, existed)
}

/// Replaces a file as a whole, so that a node never reads a part of it. Owner and mode stay.
fn write(path: &Path, text: &str) -> io::Result<()> {
    // A symbolic link is followed, so that it is not replaced.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let mut name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
    name.push(format!(".{}", std::process::id()));
    let new = path.with_file_name(name);
    let written =
        OpenOptions::new().write(true).create_new(true).mode(MODE).open(&new).and_then(|mut file| {
            if let Ok(old) = fs::metadata(&path) {
                if (old.uid(), old.gid()) != (file.metadata()?.uid(), file.metadata()?.gid()) {
                    chown(&new, Some(old.uid()), Some(old.gid()))?;
                }
                file.set_permissions(fs::Permissions::from_mode(old.mode() & 0o777))?;
            }
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &path)
        });
    if written.is_err() {
        // The file may not exist.
        let _ = fs::remove_file(&new);
    }
    written?;
    // The directory is synced too, if it can be opened.
    path.parent().and_then(|folder| File::open(folder).ok()).map_or(Ok(()), |folder| folder.sync_all())
}

#[cfg(test)]
mod tests {
    use holdfast_node_access::parse_password_file;

    use super::*;

    #[test]
    fn one_entry_changes_and_all_other_lines_stay() {
        let old = "# crew\nann:1\n bob :2\n\nbob:3\ncarl:4";
        assert_eq!(replaced(old, "bob", Some("bob:5")), ("# crew\nann:1\nbob:5\n\ncarl:4\n".into(), true));
        assert_eq!(replaced(old, "bob", None), ("# crew\nann:1\n\ncarl:4\n".into(), true));
        assert!(!replaced(old, "# crew", None).1);
        assert_eq!(replaced("", "ann", Some("ann:1")), ("ann:1\n".into(), false));
    }

    #[test]
    fn a_file_is_made_for_its_owner_alone_and_keeps_its_mode() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("passwd");
        let mode = || fs::metadata(&path).expect("it is there").mode() & 0o777;
        let generated = change(&path, "ann", Change::Generate).expect("it is made").expect("a password");
        assert_eq!(mode(), MODE);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("it is ours");
        assert!(change(&path, "bob", Change::Set(b"kelp".to_vec())).expect("it is changed").is_none());
        assert_eq!(mode(), 0o640);
        let users = parse_password_file(&fs::read_to_string(&path).expect("readable")).expect("well formed");
        assert!(users["ann"].verify(generated.as_bytes()) && users["bob"].verify(b"kelp"));
        change(&path, "ann", Change::Remove).expect("she is there");
        let error = change(&path, "ann", Change::Remove).expect_err("she is gone");
        assert!(matches!(error, PasswdError::Unknown { .. }));
        for bad in ["", "a:b", "#a", " a", "a\n"] {
            assert!(matches!(change(&path, bad, Change::Generate), Err(PasswdError::Name(_))), "{bad}");
        }
        assert_eq!(fs::read_dir(dir.path()).expect("a folder").count(), 1, "nothing else is left");
    }
}
