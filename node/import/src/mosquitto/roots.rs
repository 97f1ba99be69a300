//! Where the files are that a configuration names.

use std::path::{Path, PathBuf};

/// `--root`: a directory as mosquitto saw it, and where it is now.
#[derive(Clone, Debug)]
pub struct Root {
    inside: PathBuf,
    outside: PathBuf,
}

impl std::str::FromStr for Root {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (inside, outside) =
            text.split_once('=').filter(|_| !Path::new(text).is_dir()).unwrap_or(("/", text));
        if !Path::new(outside).exists() {
            return Err(format!("{outside} does not exist"));
        }
        Ok(Self { inside: inside.into(), outside: outside.into() })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Roots<'a> {
    pub(super) conf: &'a Path,
    pub(super) roots: &'a [Root],
}

impl Roots<'_> {
    /// Mosquitto's working directory is not known, so a relative path is tried beside the configuration first.
    pub(super) fn locate(self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        if path.is_relative() {
            let places = [self.conf.parent().unwrap_or(path).join(path), path.to_owned()]
                .into_iter()
                .chain(self.mapped(&Path::new("/").join(path)));
            return places.into_iter().find(|place| place.exists()).unwrap_or_else(|| path.to_owned());
        }
        self.mapped(path).unwrap_or_else(|| path.to_owned())
    }

    fn mapped(self, path: &Path) -> Option<PathBuf> {
        let below = self.roots.iter().filter_map(|root| Some((root, path.strip_prefix(&root.inside).ok()?)));
        below
            .min_by_key(|(_, rest)| rest.as_os_str().len())
            .map(|(root, rest)| root.outside.iter().chain(rest).collect())
    }
}

/// The files of a directory whose extensions are wanted, in the order of mosquitto: `A`, `a`, `B`.
pub(super) fn files_in(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>, String> {
    let files =
        std::fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = files.map_err(|error| unreadable(directory, &error))?;
    files.retain(|file| file.extension().and_then(|text| text.to_str()).is_some_and(&is_wanted));
    files.sort_by_cached_key(|file| {
        Vec::from_iter(
            file.as_os_str().as_encoded_bytes().iter().map(|byte| (byte.to_ascii_uppercase(), *byte)),
        )
    });
    Ok(files)
}

pub(super) fn unreadable(path: &Path, error: &std::io::Error) -> String {
    let advice = if error.kind() == std::io::ErrorKind::NotFound {
        "; --root maps the paths of a container"
    } else {
        ""
    };
    format!("cannot read {}: {error}{advice}", path.display())
}
