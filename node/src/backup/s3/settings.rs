//! Keys, region and endpoint, from the variables and files that the tools of AWS use. No metadata service is asked.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use holdfast_node_base::text;
use rusty_s3::Credentials;

/// Stores without regions accept this one.
const DEFAULT_REGION: &str = "us-east-1";

pub(super) struct Settings {
    pub(super) credentials: Credentials,
    pub(super) region: String,
    /// `None`: that of AWS for the region.
    pub(super) endpoint: Option<String>,
    pub(super) ca: Option<PathBuf>,
}

impl Settings {
    /// Variables come before the file of credentials, and that before the file of settings.
    pub(super) fn load() -> io::Result<Self> {
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        let mut values = read_profile("AWS_CONFIG_FILE", "config", &profile)?;
        values.extend(read_profile("AWS_SHARED_CREDENTIALS_FILE", "credentials", &profile)?);
        let setting = |variables: &[&str], name: &str| {
            variables.iter().find_map(|name| variable(name)).or_else(|| values.get(name).cloned())
        };
        // The three parts of a key never come from different places.
        let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
        let of_variables = names.map(|name| variable(&name.to_uppercase()));
        let has_variables = of_variables[..2].iter().any(Option::is_some);
        let credentials = match if has_variables {
            of_variables
        } else {
            names.map(|name| values.get(name).cloned())
        } {
            [Some(key), Some(secret), Some(token)] => Credentials::new_with_token(key, secret, token),
            [Some(key), Some(secret), None] => Credentials::new(key, secret),
            _ => {
                let advice = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or name a file in AWS_SHARED_CREDENTIALS_FILE";
                return Err(io::Error::other(format!(
                    "there are no keys for the profile {profile}; {advice}"
                )));
            }
        };
        Ok(Self {
            credentials,
            region: setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region")
                .unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            endpoint: setting(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], "endpoint_url"),
            ca: setting(&["AWS_CA_BUNDLE"], "ca_bundle").map(PathBuf::from),
        })
    }
}

/// A secret that was pasted often has a line end.
fn variable(name: &str) -> Option<String> {
    Some(std::env::var(name).ok()?.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Reads the file that a variable names, or else the one in `~/.aws` if it can.
fn read_profile(variable_name: &str, usual: &str, profile: &str) -> io::Result<BTreeMap<String, String>> {
    let text = match variable(variable_name) {
        Some(path) => text::read(&path)
            .map_err(|error| io::Error::other(format!("{variable_name} names {path}: {error}")))?,
        None => std::env::home_dir()
            .and_then(|home| text::read(home.join(".aws").join(usual)).ok())
            .unwrap_or_default(),
    };
    Ok(section(&text, profile))
}

/// The values under `[NAME]` or `[profile NAME]`.
fn section(text: &str, profile: &str) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    let mut is_wanted = false;
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_wanted = name.trim().trim_start_matches("profile ").trim() == profile;
        } else if let Some((name, value)) =
            line.split_once('=').filter(|(_, value)| is_wanted && !value.trim().is_empty())
        {
            values.insert(name.trim().to_lowercase(), value.trim().to_owned());
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_has_only_its_own_values() {
        let text = "region = none\n[default]\r\nAWS_Key = a=b \r\n# region = old\n\n[profile night] ; cron\nregion=eu\n";
        assert_eq!(section(text, "default"), [("aws_key".to_owned(), "a=b".to_owned())].into());
        assert_eq!(section(text, "night"), [("region".to_owned(), "eu".to_owned())].into());
    }
}
