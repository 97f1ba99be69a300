//! The URL of a PostgreSQL database, as far as providers and integrations take it.

use std::net::IpAddr;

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
    /// Whether the operator has turned TLS on or off. `None`: it is used beyond loopback.
    pub chosen_tls: Option<bool>,
    /// Whether connections go through a proxy on another machine, whose loopback is not ours.
    has_remote_proxy: bool,
}

impl DatabaseUrl {
    /// Parses a URL. `has_tls`: other settings ask for TLS.
    ///
    /// # Errors
    /// The end of a sentence about the URL. It does not repeat the URL, which may have a password.
    pub fn parse(text: &str, has_tls: bool) -> Result<Self, &'static str> {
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
        let chosen_tls = match query {
            "" => has_tls.then_some(true),
            "sslmode=require" | "sslmode=verify-ca" | "sslmode=verify-full" => Some(true),
            "sslmode=disable" if has_tls => return Err("turns TLS off, but other settings ask for it"),
            "sslmode=disable" => Some(false),
            _ => {
                return Err(
                    "takes only the parameter sslmode=verify-full or sslmode=disable; TLS never falls back to plain text",
                );
            }
        };
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, user));
        let servers: Vec<_> = hosts.split(',').map(server).collect::<Option<_>>().ok_or(FORM)?;
        if servers.len() > SERVERS_MAX {
            return Err("has more than 8 hosts");
        }
        Ok(Self {
            servers,
            user: decoded(user).ok_or(FORM)?,
            database: decoded(database).ok_or(FORM)?,
            chosen_tls,
            has_remote_proxy: false,
        })
    }

    /// The same for connections through the proxy at this host, if there is one.
    pub fn through(self, proxy_host: Option<&str>) -> Self {
        Self { has_remote_proxy: proxy_host.is_some_and(|host| !is_loopback(host)), ..self }
    }

    /// Whether the connection to one of its hosts has TLS, with a verified certificate.
    pub fn uses_tls_to(&self, host: &str) -> bool {
        self.chosen_tls.unwrap_or(self.has_remote_proxy || !is_loopback(host))
    }

    /// Whether any of its hosts needs TLS.
    pub fn has_tls(&self) -> bool {
        self.servers.iter().any(|(host, _)| self.uses_tls_to(host))
    }
}

/// Other names do not count, whatever they resolve to: a forged answer of DNS must not turn TLS off.
fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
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

#[cfg(test)]
mod tests {
    use super::*;

    fn url(rest: &str) -> DatabaseUrl {
        DatabaseUrl::parse(&format!("postgres://ann@{rest}"), false).unwrap()
    }

    #[test]
    fn tls_is_used_beyond_loopback_unless_the_url_says_otherwise() {
        for rest in
            ["db.example/plant", "10.0.0.7", "[fd00::7]:5433", "localhost.example", "[::1]?sslmode=require"]
        {
            assert!(url(rest).has_tls(), "{rest}");
        }
        for rest in ["LocalHost/plant", "127.0.0.2:5433", "[::1]", "db.example/plant?sslmode=disable"] {
            assert!(!url(rest).has_tls(), "{rest}");
        }
        assert!(DatabaseUrl::parse("postgres://ann@localhost", true).unwrap().has_tls());
    }

    #[test]
    fn each_host_of_a_list_has_its_own_default() {
        let both = url("127.0.0.1,db.example");
        assert!(both.has_tls() && both.uses_tls_to("db.example") && !both.uses_tls_to("127.0.0.1"));
    }

    #[test]
    fn the_loopback_of_a_proxy_elsewhere_is_beyond_loopback() {
        assert!(url("localhost").through(Some("proxy.example")).has_tls());
        assert!(!url("localhost").through(Some("127.0.0.1")).has_tls());
    }
}
