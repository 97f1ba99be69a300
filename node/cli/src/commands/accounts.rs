//! `holdfast admin` and `holdfast token`: administrators of the cluster, and tokens for programs.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use holdfast_node_access::generate_password;
use holdfast_node_api::rights::AdminRole;
use holdfast_node_base::units::duration;
use serde::Deserialize;
use serde_json::json;
use ureq::http::Method;

use super::status::columns;
use crate::client::{ApiClient, CallError};

/// Commands for administrators.
#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Creates an administrator, and prints the password if it was generated
    Add {
        /// Name of the administrator
        #[arg(value_name = "NAME")]
        name: String,
        /// What the administrator may do
        #[arg(long, value_enum, default_value = "admin")]
        role: AdminRole,
        /// The administrator may also read the payloads of messages; `admin` includes it
        #[arg(long)]
        payloads: bool,
        /// Read the password from standard input instead of generating one
        #[arg(long)]
        password_stdin: bool,
    },
    /// Changes the password of an administrator, and logs the administrator out
    Password {
        /// Name of the administrator
        #[arg(value_name = "NAME")]
        name: String,
        /// Read the password from standard input instead of generating one
        #[arg(long)]
        password_stdin: bool,
    },
    /// Lists the administrators
    List,
    /// Removes an administrator, and logs the administrator out
    Remove {
        /// Name of the administrator
        #[arg(value_name = "NAME")]
        name: String,
    },
}

/// Commands for API tokens.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Creates a token, and prints it; it cannot be shown again
    New {
        /// Name of the program that uses it
        #[arg(value_name = "NAME")]
        name: String,
        /// What the program may do
        #[arg(long, value_enum)]
        role: AdminRole,
        /// The program may also read the payloads of messages; `admin` includes it
        #[arg(long)]
        payloads: bool,
        /// The program may only read and publish messages, as an MQTT client with this role may; can be repeated
        #[arg(long = "topic-role", value_name = "ROLE")]
        topic_roles: Vec<String>,
        /// Time after which the token expires, such as 90d [default: never]
        #[arg(long = "for", value_name = "TIME", value_parser = time)]
        valid_for: Option<Duration>,
        /// Write the token to this file instead; if the file exists, no token is created
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Lists the tokens, without their secrets
    List,
    /// Removes a token
    Remove {
        /// Its id, or its name if no other token has it
        #[arg(value_name = "TOKEN")]
        token: String,
    },
}

/// An administrator or a token, as the API shows it.
#[derive(Deserialize)]
struct Account {
    /// Only tokens have one.
    #[serde(default)]
    id: String,
    name: String,
    role: AdminRole,
    payloads: bool,
    #[serde(default)]
    topic_roles: Vec<String>,
    expires: Option<String>,
}

impl AdminCommand {
    /// Runs the command. `read_password` reads standard input. Returns the output.
    ///
    /// # Errors
    /// [`CallError`] if the node refuses it or does not answer. The command prints it and ends.
    pub fn run(
        self,
        api: &ApiClient,
        read_password: impl FnOnce() -> io::Result<String>,
    ) -> Result<String, CallError> {
        match self {
            Self::Add { name, role, payloads, password_stdin } => {
                let (password, output) = password(password_stdin, read_password)?;
                let body = json!({ "role": role, "payloads": payloads, "password": password });
                api.create(&path("admins", &name), &body)?;
                api.set_result(
                    json!({ "name": name, "role": role, "password": (!password_stdin).then_some(password) }),
                );
                Ok(output)
            }
            Self::Password { name, password_stdin } => {
                let path = path("admins", &name);
                let Account { role, payloads, .. } = api.get(&path)?;
                let (password, output) = password(password_stdin, read_password)?;
                let body = json!({ "role": role, "payloads": payloads, "password": password });
                api.send(Method::PUT, &path, Some(&body))?;
                api.set_result(
                    json!({ "name": name, "role": role, "password": (!password_stdin).then_some(password) }),
                );
                Ok(output)
            }
            Self::List => {
                let rows = accounts(api, "admins")?.into_iter().map(|one| vec![one.rights(), one.name]);
                Ok(columns(&["role", "name"], rows.collect()))
            }
            Self::Remove { name } => {
                api.call(Method::DELETE, &path("admins", &name))?;
                Ok(format!("removed the administrator {name}"))
            }
        }
    }
}

/// A file that gets a token. It has its name only when it is complete.
struct TokenFile {
    path: PathBuf,
    part: PathBuf,
    file: File,
}

impl TokenFile {
    fn create(path: PathBuf) -> Result<Self, CallError> {
        let part = path.with_extension("part");
        // The group may read it, as a monitoring system that has a user of its own.
        let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(0o640).open(&part);
        match opened {
            Ok(file) => Ok(Self { path, part, file }),
            Err(source) => Err(CallError::File { path: part, source }),
        }
    }

    fn finish(mut self, token: &str) -> Result<(), CallError> {
        let written = self.file.write_all(token.as_bytes()).and_then(|()| self.file.sync_all());
        let named = written.and_then(|()| std::fs::rename(&self.part, &self.path));
        named.map_err(|source| CallError::File { path: self.path, source })
    }
}

impl TokenCommand {
    /// Runs the command. Returns the output.
    ///
    /// # Errors
    /// [`CallError`] if the node refuses it or does not answer. The command prints it and ends.
    pub fn run(self, api: &ApiClient) -> Result<String, CallError> {
        match self {
            Self::New { out: Some(path), .. } if path.exists() => Ok(String::new()),
            Self::New { name, role, payloads, topic_roles, valid_for, out } => {
                // First, so that no token is made that nobody gets.
                let file = out.map(TokenFile::create).transpose()?;
                let expires_in = valid_for.map(|time| time.as_secs());
                let body = json!({
                    "name": name, "role": role, "payloads": payloads, "topic_roles": topic_roles, "expires_in": expires_in,
                });
                let answer = api.send(Method::POST, "/api/v1/tokens", Some(&body))?;
                let token = answer["token"].as_str().unwrap_or_default();
                match file {
                    Some(file) => {
                        api.set_result(json!({ "id": answer["id"] }));
                        file.finish(token).map(|()| String::new())
                    }
                    None => Ok(token.to_owned()),
                }
            }
            Self::List => {
                let rows = accounts(api, "tokens")?.into_iter().map(|one| {
                    let rights = one.rights();
                    vec![one.id, rights, one.expires.unwrap_or_else(|| "never".to_owned()), one.name]
                });
                Ok(columns(&["id", "role", "expires", "name"], rows.collect()))
            }
            Self::Remove { token } => {
                let all = accounts(api, "tokens")?;
                let mut named = all.iter().filter(|one| one.id == token || one.name == token);
                let (Some(found), None) = (named.next(), named.next()) else {
                    let text = format!(
                        "there is no token `{token}`, or several; `holdfast token list` shows the ids"
                    );
                    return Err(CallError::Unknown(text));
                };
                api.call(Method::DELETE, &path("tokens", &found.id))?;
                Ok(format!("removed the token {} of {}", found.id, found.name))
            }
        }
    }
}

impl Account {
    fn rights(&self) -> String {
        let more = if self.payloads && self.role != AdminRole::Admin { " + payloads" } else { "" };
        let topics = if self.topic_roles.is_empty() { "" } else { ", topics of " };
        format!("{}{more}{topics}{}", self.role.name(), self.topic_roles.join(" and "))
    }
}

/// A new password, and the output that shows it if it was generated.
fn password(
    from_stdin: bool,
    read_password: impl FnOnce() -> io::Result<String>,
) -> Result<(String, String), CallError> {
    let password = if from_stdin {
        read_password().map_err(CallError::Password)?
    } else {
        generate_password().map_err(|error| CallError::Password(error.into()))?
    };
    let output = if from_stdin { String::new() } else { password.clone() };
    Ok((password, output))
}

/// All administrators or tokens.
fn accounts(api: &ApiClient, kind: &str) -> Result<Vec<Account>, CallError> {
    api.decode(&api.pages(&format!("/api/v1/{kind}"), usize::MAX)?["items"].to_string())
}

/// Path of an administrator or a token. Characters that cannot be part of a name are escaped.
fn path(kind: &str, name: &str) -> String {
    let escaped = name.bytes().map(|byte| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'-' | b'_' | b'@' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    });
    format!("/api/v1/{kind}/{}", escaped.collect::<String>())
}

fn time(text: &str) -> Result<Duration, &'static str> {
    duration(text).filter(|time| time.as_secs() > 0).ok_or("expected a time such as 90d or 12h")
}
