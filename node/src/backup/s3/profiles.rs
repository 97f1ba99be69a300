//! The variables and the two files that configure the tools of AWS.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use holdfast_node_base::text;

use super::ini::{self, Section};

const DEFAULT_PROFILE: &str = "default";

/// A secret that was pasted often has a line end.
pub(super) fn variable(name: &str) -> Option<String> {
    Some(std::env::var(name).ok()?.trim().to_owned()).filter(|value| !value.is_empty())
}

#[derive(Clone, Copy)]
pub(super) enum ProfileFile {
    Config,
    Credentials,
}

impl ProfileFile {
    /// Reads the file that a variable names, or else the one in `~/.aws` if this user can open it.
    pub(super) fn read(self) -> io::Result<String> {
        let (variable_name, usual) = match self {
            Self::Config => ("AWS_CONFIG_FILE", "config"),
            Self::Credentials => ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        };
        if let Some(path) = variable(variable_name) {
            return text::read(&path)
                .map_err(|error| io::Error::other(format!("{variable_name} names {path}: {error}")));
        }
        let Some(path) = std::env::home_dir().map(|home| home.join(".aws").join(usual)) else {
            return Ok(String::new());
        };
        match text::read(&path) {
            // Without its endpoint, the backup would go to AWS.
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                Err(io::Error::other(format!("{}: {error}", path.display())))
            }
            other => Ok(other.unwrap_or_default()),
        }
    }
}

/// Both files, and the profile that the variables select.
pub(super) struct Profiles {
    config: String,
    credentials: String,
    pub(super) selected_name: String,
    pub(super) selected: Section,
}

impl Profiles {
    pub(super) fn load() -> io::Result<Self> {
        let mut profiles = Self {
            config: ProfileFile::Config.read()?,
            credentials: ProfileFile::Credentials.read()?,
            selected_name: selected_name()?,
            selected: Section::new(),
        };
        let name = &profiles.selected_name;
        match profiles.get(name) {
            Some(values) => profiles.selected = values,
            None if name == DEFAULT_PROFILE => {}
            // With keys in variables, the backup would go to AWS instead of the endpoint of the profile that was meant.
            None => {
                return Err(io::Error::other(format!(
                    "there is no profile {name} in the files of AWS; correct or unset AWS_PROFILE or AWS_DEFAULT_PROFILE"
                )));
            }
        }
        Ok(profiles)
    }

    /// The values of a profile. The file of credentials overrides the config file.
    pub(super) fn get(&self, name: &str) -> Option<Section> {
        let parts = [ProfileFile::Config, ProfileFile::Credentials].map(|file| self.in_file(file, name));
        parts.into_iter().flatten().reduce(|earlier, later| earlier.into_iter().chain(later).collect())
    }

    pub(super) fn in_file(&self, file: ProfileFile, name: &str) -> Option<Section> {
        match file {
            ProfileFile::Config => ini::profile(&self.config, name),
            ProfileFile::Credentials => ini::profile(&self.credentials, name),
        }
    }

    pub(super) fn services(&self, name: &str) -> Section {
        ini::services(&self.config, name)
    }

    /// The variable, or else the value in the selected profile.
    pub(super) fn setting(&self, variable_name: &str, name: &str) -> Option<String> {
        variable(variable_name).or_else(|| self.selected.get(name).cloned())
    }

    /// The same for a switch.
    pub(super) fn is_on(&self, variable_name: &str, name: &str) -> bool {
        self.setting(variable_name, name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn ca_bundle(&self) -> Option<PathBuf> {
        self.setting("AWS_CA_BUNDLE", "ca_bundle").map(PathBuf::from)
    }
}

fn selected_name() -> io::Result<String> {
    match (variable("AWS_PROFILE"), variable("AWS_DEFAULT_PROFILE")) {
        // boto3 takes the second, and the SDK for Rust the first.
        (Some(first), Some(second)) if first != second => Err(io::Error::other(format!(
            "AWS_PROFILE names {first}, but AWS_DEFAULT_PROFILE names {second}; unset one of them"
        ))),
        (first, second) => Ok(first.or(second).unwrap_or_else(|| DEFAULT_PROFILE.to_owned())),
    }
}
