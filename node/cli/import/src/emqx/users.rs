//! The files from which EMQX imports the users of its built-in database.

use base64::prelude::*;
use holdfast_node_access::{Credential, CredentialId};
use serde::Deserialize;
use serde_json::Value;

use super::options::EmqxArgs;
use crate::plan::User;
use crate::report::{Place, Report};
use crate::source::Source;
use crate::table::{filled, rows};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    user_id: String,
    password: Option<String>,
    password_hash: Option<String>,
    salt: Option<String>,
    #[serde(default)]
    is_superuser: Value,
}

/// Each user, and whether it is a superuser.
pub(super) fn read(source: &Source, args: &EmqxArgs, report: &mut Report) -> Vec<(User, bool)> {
    let entries: Vec<(Place, Entry)> = if source.text.trim_start().starts_with(['[', '{']) {
        source.items(&source.json::<Vec<_>>(&source.text, report).unwrap_or_default(), report)
    } else {
        let rows = rows(source, ["password", "user_id", "password_hash", "salt", "is_superuser"], report);
        let entries = rows.into_iter().map(|(place, cells)| {
            // EMQX takes spaces for separators, so none belongs to a password.
            let [password, user_id, password_hash, salt, is_superuser] =
                cells.map(|cell| filled(&cell).map(str::to_owned));
            (
                place,
                Entry {
                    user_id: user_id.unwrap_or_default(),
                    password,
                    password_hash,
                    salt,
                    is_superuser: is_superuser.into(),
                },
            )
        });
        entries.collect()
    };
    if entries.is_empty() && !report.has_errors() {
        report.error(&source.place, "it has no users");
    } else if args.hash.is_none()
        && entries.iter().any(|(_, entry)| entry.password_hash.as_deref().and_then(hexadecimal).is_some())
    {
        report.note(
            &source.place,
            "hexadecimal hashes are assumed to be SHA; PBKDF2 looks the same, and needs --hash pbkdf2",
        );
    }
    entries
        .into_iter()
        .filter_map(|(place, entry)| report.ok(&place, entry.into_user(&place, args)))
        .collect()
}

impl Entry {
    fn into_user(self, place: &Place, args: &EmqxArgs) -> Result<(User, bool), &'static str> {
        let is_superuser = match self.is_superuser.to_string().to_lowercase().trim_matches('"') {
            "true" => true,
            "false" | "null" | "0" => false,
            _ => return Err("is_superuser is neither true nor false"),
        };
        let id = if args.user_id_type == "clientid" {
            CredentialId { user: None, client_id: Some(self.user_id.into()) }
        } else {
            CredentialId::of_user(&self.user_id)
        };
        let mut user = User::new(place.clone(), id, Credential::default());
        let position = args.salt_position.as_deref();
        let salt = self
            .salt
            .as_deref()
            .filter(|_| position != Some("disable") || args.hash.as_deref() == Some("pbkdf2"))
            .unwrap_or_default();
        match [self.password, self.password_hash].map(|text| text.filter(|text| !text.is_empty())) {
            [password @ Some(_), None] => user.plain_password = password,
            [None, Some(salted)] if args.hash.as_deref() == Some("plain") => {
                let password = salted
                    .strip_prefix(salt)
                    .filter(|_| position != Some("suffix"))
                    .or(salted.strip_suffix(salt));
                user.plain_password = Some(
                    password
                        .ok_or("the plain password lacks its salt; did you mean --salt-position disable?")?
                        .to_owned(),
                );
            }
            [None, Some(hash)] => user.credential.password = Some(hash_text(hash, salt, args)?),
            _ => return Err("a user must have either `password` or `password_hash`"),
        }
        Ok((user, is_superuser))
    }
}

fn hexadecimal(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

/// The hash as a credential has it. EMQX uses the salt as it is written.
fn hash_text(hash: String, salt: &str, args: &EmqxArgs) -> Result<String, &'static str> {
    if hash.contains('$') || args.hash.as_deref() == Some("bcrypt") {
        return Ok(hash);
    }
    let digest = hexadecimal(&hash).ok_or("password_hash is neither hexadecimal nor bcrypt")?;
    let end = [salt.as_bytes(), &digest].map(|bytes| BASE64_STANDARD_NO_PAD.encode(bytes)).join("$");
    let position =
        args.salt_position.as_deref().filter(|position| *position != "disable").unwrap_or("either");
    Ok(match (args.hash.as_deref(), digest.len()) {
        (Some("pbkdf2"), _) => format!(
            "$pbkdf2-{}$i={}${end}",
            args.mac_fun.as_deref().filter(|name| *name != "sha").unwrap_or("sha1"),
            args.iterations.unwrap_or(0)
        ),
        (None | Some("sha"), 20) => format!("$sha1${position}${end}"),
        (None | Some("sha256"), 32) => format!("$sha256${position}${end}"),
        (None | Some("sha512"), 64) => format!("$sha512${position}${end}"),
        (None, 16) => return Err("MD5 is not supported; give this user a new password"),
        _ => return Err("the length of password_hash does not match --hash"),
    })
}
