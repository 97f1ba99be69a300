//! The PostgreSQL database that has the users: its settings, the query for a client, and the meaning of its rows.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::connection::Connection;
use super::database_url::DatabaseUrl;
use super::fault::{ProviderFault, check_secret_name};
use super::secrets::Secrets;
use super::{Identity, ProviderAnswer};
use crate::PasswordHash;

/// They become the parameters `$1` and `$2`.
const PLACEHOLDERS: [&str; 2] = ["${user}", "${client_id}"];
/// Characters of a row as JSON that are read.
const ROW_MAX: usize = 16_384;

/// Settings of the database.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DatabaseSettings {
    /// `postgres://USER@HOST:PORT/DATABASE`. Beyond loopback it uses TLS, unless it ends with `?sslmode=disable`.
    url: String,
    /// The file in `access.secrets_dir` with the password of that user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) password_file: Option<String>,
    /// A SELECT with `${user}`, `${client_id}` or both. It returns `password_hash`, and may return `roles`.
    query: String,
    /// CA certificates for TLS, in PEM format. Default: the system's CA certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca: Option<String>,
    /// Accepts a certificate of `ca` that is for another host name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    skip_name_check: bool,
}

/// The database, ready to be asked. Its `Debug` output has only the URL.
pub struct Database {
    /// Its address.
    pub url: DatabaseUrl,
    /// Password of the user of the URL.
    pub password: Option<Box<[u8]>>,
    /// As in the settings.
    pub ca: Option<String>,
    /// As in the settings.
    pub skip_name_check: bool,
    /// Takes user name and client id, and returns up to two rows, each as one text of JSON.
    pub statement: String,
    /// Whether the query reads the user name. Otherwise that is only a claim, which gives no rights.
    checks_user: bool,
    /// Whether the query reads the client id.
    pub checks_client_id: bool,
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

impl DatabaseSettings {
    pub(super) fn check(&self) -> Result<(), ProviderFault> {
        self.password_file.as_deref().map(check_secret_name).transpose()?;
        Connection::new(self.ca.as_deref(), None)?.check()?;
        if self.skip_name_check && self.ca.is_none() {
            return Err(ProviderFault::Setting(
                "skip_name_check",
                "needs `ca`, because anybody can get a certificate from a public CA".to_owned(),
            ));
        }
        self.url().and_then(|_| self.statement()).map(drop)
    }

    fn url(&self) -> Result<DatabaseUrl, ProviderFault> {
        DatabaseUrl::parse(&self.url, self.ca.is_some())
            .map_err(|reason| ProviderFault::Setting("url", reason.to_owned()))
    }

    fn statement(&self) -> Result<String, ProviderFault> {
        let mut query = self.query.trim().trim_end_matches(';').to_owned();
        for (number, name) in (1..).zip(PLACEHOLDERS) {
            query = query.replace(&format!("'{name}'"), name).replace(name, &format!("(${number})"));
        }
        // A name in a comment would count as checked.
        if query.contains("--") || query.contains("/*") {
            return Err(ProviderFault::Setting("query", "must not have comments".to_owned()));
        }
        if query.contains("${") || !self.query.contains("${") {
            return Err(ProviderFault::Setting(
                "query",
                "needs ${user}, ${client_id} or both, and takes no other placeholder".to_owned(),
            ));
        }
        Ok(format!("SELECT left(to_json(found.*)::text, {ROW_MAX}) FROM ({query}\n) AS found LIMIT 2"))
    }
}

impl Database {
    pub(super) fn new(settings: &DatabaseSettings, secrets: &Secrets) -> Result<Self, ProviderFault> {
        let read = |name: &String| {
            secrets.get(name).map(Box::from).ok_or_else(|| ProviderFault::NoSecret(name.clone()))
        };
        Ok(Self {
            url: settings.url()?,
            password: settings.password_file.as_ref().map(read).transpose()?,
            ca: settings.ca.clone(),
            skip_name_check: settings.skip_name_check,
            statement: settings.statement()?,
            checks_user: settings.query.contains(PLACEHOLDERS[0]),
            checks_client_id: settings.query.contains(PLACEHOLDERS[1]),
        })
    }

    /// What the rows of the statement mean for a client.
    pub fn answer(&self, rows: &[String], client_id: &str, user: Option<&str>) -> ProviderAnswer {
        let user = user.filter(|_| self.checks_user);
        let client = Identity {
            subject: user.unwrap_or(client_id).into(),
            user: user.map(Into::into),
            ..Identity::default()
        };
        match rows {
            [] => ProviderAnswer::Unverified(None),
            [row] => read_row(row, client).unwrap_or_else(|reason| ProviderAnswer::Failure(reason.into())),
            _ => ProviderAnswer::Failure("the query returns more than one row".into()),
        }
    }
}

fn read_row(row: &str, client: Identity) -> Result<ProviderAnswer, String> {
    let row: Value =
        serde_json::from_str(row).map_err(|_| format!("the row has more than {ROW_MAX} characters"))?;
    let hash =
        row["password_hash"].as_str().ok_or("the row has no string in a column named `password_hash`")?;
    let hash = PasswordHash::parse(hash.trim())
        .map_err(|fault| format!("`password_hash` cannot be used: {fault}"))?;
    let roles = row.get("roles").map(|roles| match roles {
        Value::Null => Ok(Vec::new()),
        Value::String(names) => {
            Ok(names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(Box::from).collect())
        }
        names => Vec::deserialize(names).map_err(|_| "`roles` is neither a string nor an array of strings"),
    });
    Ok(ProviderAnswer::Unverified(Some((
        Box::new(Identity { roles: roles.transpose()?, ..client }),
        Arc::new(hash),
    ))))
}
