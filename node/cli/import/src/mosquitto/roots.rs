//! Where the files are that a configuration names.

use std::path::{Component, Path, PathBuf, absolute};

/// Symbolic links in one path, at most, as in Linux.
const LINKS_MAX: usize = 40;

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
                .map(|place| self.follow(&place))
                .chain(self.resolve(&Path::new("/").join(path)));
            return places.into_iter().find(|place| place.exists()).unwrap_or_else(|| self.follow(path));
        }
        self.resolve(path).unwrap_or_else(|| path.to_owned())
    }

    /// The file that a path of this machine stands for: below a root, its links are those of the container.
    pub(super) fn follow(self, path: &Path) -> PathBuf {
        let Ok(whole) = absolute(path) else { return path.to_owned() };
        let below = self.roots.iter().filter_map(|root| {
            let rest = whole.strip_prefix(absolute(&root.outside).ok()?).ok()?;
            Some((root, rest))
        });
        let nearest = below.min_by_key(|(_, rest)| rest.as_os_str().len());
        nearest
            .and_then(|(root, rest)| self.resolve(&root.inside.join(rest)))
            .unwrap_or_else(|| path.to_owned())
    }

    /// Maps a path of the container, and follows its links as the container would. `None`: it is below no root.
    fn resolve(self, path: &Path) -> Option<PathBuf> {
        self.mapped(path)?;
        let mut links_left = LINKS_MAX;
        let resolved =
            self.walk(PathBuf::new(), path, &mut links_left).and_then(|inside| self.mapped(&inside));
        // No file has this name, so the caller reports it, and reads no file of this machine in its place.
        Some(resolved.unwrap_or_else(|| {
            format!("<{}, whose links loop or leave every --root>", path.display()).into()
        }))
    }

    /// Appends `path` to `inside`, without links. `None`: there are too many.
    fn walk(self, mut inside: PathBuf, path: &Path, links_left: &mut usize) -> Option<PathBuf> {
        for component in path.components() {
            if component == Component::ParentDir {
                inside.pop();
                continue;
            }
            let next = inside.join(component);
            // A root itself is a path of this machine.
            let is_root = self.roots.iter().any(|root| root.inside == next);
            inside =
                match self.mapped(&next).filter(|_| !is_root).and_then(|outside| outside.read_link().ok()) {
                    Some(target) => {
                        *links_left = links_left.checked_sub(1)?;
                        self.walk(inside, &target, links_left)?
                    }
                    None => next,
                };
        }
        Some(inside)
    }

    fn mapped(self, path: &Path) -> Option<PathBuf> {
        let below = self.roots.iter().filter_map(|root| Some((root, path.strip_prefix(&root.inside).ok()?)));
        below
            .min_by_key(|(_, rest)| rest.as_os_str().len())
            .map(|(root, rest)| root.outside.iter().chain(rest).collect())
    }

    /// The files of a directory whose extensions are wanted, in the order of mosquitto: `A`, `a`, `B`.
    pub(super) fn files_in(
        self,
        directory: &Path,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<PathBuf>, String> {
        let files =
            std::fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = files.map_err(|error| unreadable(directory, &error))?;
        files.retain(|file| file.extension().and_then(|text| text.to_str()).is_some_and(&is_wanted));
        files.sort_by_cached_key(|file| {
            Vec::from_iter(
                file.as_os_str().as_encoded_bytes().iter().map(|byte| (byte.to_ascii_uppercase(), *byte)),
            )
        });
        Ok(files.iter().map(|file| self.follow(file)).collect())
    }
}

pub(super) fn unreadable(path: &Path, error: &std::io::Error) -> String {
    let advice = if error.kind() == std::io::ErrorKind::NotFound {
        "; --root maps the paths of a container"
    } else {
        ""
    };
    format!("cannot read {}: {error}{advice}", path.display())
}
