//! The URL of a PostgreSQL database, as far as providers and integrations take it.

use hyper::http::uri::Authority;
use percent_encoding::percent_decode_str;

const FORM: &str = "must have the form postgres://USER@HOST:PORT/DATABASE";
const SERVERS_MAX: usize = 8;

/// A checked URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseUrl {
    /// Hosts and ports, in the order in which they are tried.
    pub servers: Vec<(String, u16)>,
    /// The user name.
    pub user: String,
    /// Name of the database.
    pub database: String,
    /// Whether it needs TLS, with a verified certificate.
    pub has_tls: bool,
}

impl DatabaseUrl {
    /// Parses a URL. `has_tls`: other settings ask for TLS.
    ///
    /// # Errors
    /// The end of a sentence about the URL. It does not repeat the URL, which may have a password.
    pub fn parse(text: &str, mut has_tls: bool) -> Result<Self, &'static str> {
        let rest =
            text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")).ok_or(FORM)?;
        let (user, rest) =
            rest.split_once('@').filter(|(user, _)| !user.contains(['/', '?', '#'])).ok_or(FORM)?;
        if user.contains(':') {
            return Err("must not contain a password: use `password_file`");
        }
        if text.contains("${") {
            return Err("takes no placeholders");
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        match query {
            "" => {}
            "sslmode=require" | "sslmode=verify-ca" | "sslmode=verify-full" => has_tls = true,
            "sslmode=disable" if has_tls => return Err("turns TLS off, but other settings ask for it"),
            "sslmode=disable" => {}
            _ => {
                return Err(
                    "takes only the parameter sslmode=verify-full or sslmode=disable; TLS never falls back to plain text",
                );
            }
        }
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, user));
        let servers: Vec<_> = hosts.split(',').map(server).collect::<Option<_>>().ok_or(FORM)?;
        if servers.len() > SERVERS_MAX {
            return Err("has more than 8 hosts");
        }
        Ok(Self {
            servers,
            user: decoded(user).ok_or(FORM)?,
            database: decoded(database).ok_or(FORM)?,
            has_tls,
        })
    }
}

fn server(text: &str) -> Option<(String, u16)> {
    let authority: Authority = text.parse().ok().filter(|_| !text.contains('@'))?;
    let port = if authority.host() == text { 5432 } else { authority.port_u16()? };
    let host = authority.host().trim_matches(['[', ']']);
    (!host.is_empty() && port != 0).then(|| (host.to_owned(), port))
}

fn decoded(text: &str) -> Option<String> {
    Some(percent_decode_str(text).decode_utf8().ok()?.into_owned())
        .filter(|text| !text.is_empty() && !text.contains('\0'))
}
