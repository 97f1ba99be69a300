//! Where the keys come from. The order is that of `create_credential_resolver` in botocore 1.45.
//!
//! Invariants: no source is a metadata service. A source that boto3 would take and Holdfast lacks is an error, so that no later
//! source gives other keys.

use std::io;

use aws_sdk_sts::config::Credentials;
use holdfast_node_base::text;

use super::credential_process;
use super::http::Failure;
use super::ini::{self, Section};
use super::profiles::{ProfileFile, Profiles, variable};
use super::sts::{Role, Sts};

const KEY_ID: &str = "aws_access_key_id";
const SECRET: &str = "aws_secret_access_key";
const ADVICE: &str =
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or name a file in AWS_SHARED_CREDENTIALS_FILE";

pub(super) enum KeySource {
    Variables,
    /// It is read again for each renewal, because another program may write temporary keys into it.
    File {
        file: ProfileFile,
        profile: String,
    },
    Process {
        command: String,
    },
    WebIdentity {
        sts: Sts,
        role: Role,
        token_file: String,
    },
    Role {
        sts: Sts,
        role: Role,
        source: Box<Self>,
    },
}

impl KeySource {
    pub(super) fn find(profiles: &Profiles) -> io::Result<Self> {
        if has_variables() {
            return Ok(Self::Variables);
        }
        let name = &profiles.selected_name;
        if assumes_role(&profiles.selected) {
            return Self::of_role(profiles, name, &profiles.selected, Vec::new());
        }
        // EKS sets these variables. They count only for the selected profile.
        let mut values = profiles.selected.clone();
        for name in ["web_identity_token_file", "role_arn", "role_session_name"] {
            values.extend(
                variable(&format!("AWS_{}", name.to_uppercase())).map(|value| (name.to_owned(), value)),
            );
        }
        Self::of_profile(profiles, name, &values)
    }

    /// The keys of a profile that needs no other profile.
    fn of_profile(profiles: &Profiles, name: &str, values: &Section) -> io::Result<Self> {
        if let Some(token_file) = values.get("web_identity_token_file").cloned() {
            let role = Role::of(values).ok_or_else(|| {
                mistake(name, "has a web identity, but neither `role_arn` nor AWS_ROLE_ARN")
            })?;
            return Ok(Self::WebIdentity { sts: Sts::new(profiles)?, role, token_file });
        }
        let in_file = |file| {
            let has_keys = profiles.in_file(file, name)?.contains_key(KEY_ID);
            has_keys.then(|| Self::File { file, profile: name.to_owned() })
        };
        let unsupported = |setting| {
            mistake(
                name,
                &format!(
                    "has `{setting}`, which is not supported; get its keys with `credential_process` in another profile"
                ),
            )
        };
        if let Some(setting) =
            ["sso_account_id", "sso_role_name"].into_iter().find(|name| values.contains_key(*name))
        {
            return Err(unsupported(setting));
        }
        if let Some(source) = in_file(ProfileFile::Credentials) {
            return Ok(source);
        }
        if values.contains_key("login_session") {
            return Err(unsupported("login_session"));
        }
        let process = values.get("credential_process").cloned().map(|command| Self::Process { command });
        process.or_else(|| in_file(ProfileFile::Config)).ok_or_else(|| {
            io::Error::other(format!(
                "there are no keys for the profile {name}, and no metadata service is asked; {ADVICE}"
            ))
        })
    }

    /// The keys of a profile with `role_arn`. `visited` has the profiles that have led to it.
    fn of_role(
        profiles: &Profiles,
        name: &str,
        values: &Section,
        mut visited: Vec<String>,
    ) -> io::Result<Self> {
        if visited.iter().any(|earlier| earlier == name) {
            return Err(mistake(name, "leads back to itself through `source_profile`"));
        }
        visited.push(name.to_owned());
        if values.contains_key("mfa_serial") {
            return Err(mistake(name, "has `mfa_serial`, but a backup cannot ask for a code"));
        }
        let source = match (values.get("source_profile"), values.get("credential_source")) {
            (Some(source), None) => {
                let of_source = profiles.get(source).ok_or_else(|| {
                    mistake(name, &format!("has the `source_profile` {source}, which does not exist"))
                })?;
                if assumes_role(&of_source) && !of_source.contains_key(KEY_ID) {
                    Self::of_role(profiles, source, &of_source, visited)?
                } else {
                    Self::of_profile(profiles, source, &of_source)?
                }
            }
            (None, Some(source)) if source.eq_ignore_ascii_case("Environment") => Self::Variables,
            (None, Some(source)) => {
                return Err(mistake(
                    name,
                    &format!(
                        "has `credential_source = {source}`, but no metadata service is asked; use `source_profile`"
                    ),
                ));
            }
            _ => {
                return Err(mistake(
                    name,
                    "has `role_arn`, and needs either `source_profile` or `credential_source`",
                ));
            }
        };
        let role = Role::of(values).ok_or_else(|| mistake(name, "has no `role_arn`"))?;
        Ok(Self::Role { sts: Sts::new(profiles)?, role, source: Box::new(source) })
    }

    pub(super) fn fetch(&self) -> Result<Credentials, Failure> {
        match self {
            Self::Variables => fixed_keys(|name| variable(&name.to_uppercase()))
                .ok_or_else(|| Failure::permanent("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")),
            Self::File { file, profile } => {
                let values =
                    ini::profile(&file.read().map_err(Failure::permanent)?, profile).unwrap_or_default();
                fixed_keys(|name| values.get(name).cloned()).ok_or_else(|| {
                    Failure::permanent(mistake(
                        profile,
                        &format!("needs `{KEY_ID}` and `{SECRET}` in one file"),
                    ))
                })
            }
            Self::Process { command } => credential_process::run(command),
            Self::WebIdentity { sts, role, token_file } => {
                // The kubelet replaces the token before it expires.
                let token = text::read(token_file).map_err(|error| {
                    Failure::permanent(format!("the web identity token {token_file} cannot be read: {error}"))
                })?;
                sts.assume_role_with_web_identity(role, token.trim())
            }
            Self::Role { sts, role, source } => sts.assume_role(role, source.fetch()?),
        }
    }
}

fn has_variables() -> bool {
    [KEY_ID, SECRET].iter().any(|name| variable(&name.to_uppercase()).is_some())
}

/// Whether a profile assumes its role with other keys.
fn assumes_role(values: &Section) -> bool {
    values.contains_key("role_arn") && !values.contains_key("web_identity_token_file")
}

/// The three parts of a key never come from different places.
fn fixed_keys(value: impl Fn(&str) -> Option<String>) -> Option<Credentials> {
    let token = value("aws_security_token").or_else(|| value("aws_session_token"));
    Some(Credentials::new(value(KEY_ID)?, value(SECRET)?, token, None, "profile"))
}

fn mistake(profile: &str, what: &str) -> io::Error {
    io::Error::other(format!("the profile {profile} {what}"))
}
