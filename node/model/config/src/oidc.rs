//! Settings of single sign-on.

use std::net::IpAddr;
use std::path::PathBuf;

/// The table `oidc`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Oidc {
    /// `issuer`.
    pub issuer: String,
    /// `client_id`.
    pub client_id: String,
    /// `client_secret_file`.
    pub client_secret_file: Option<PathBuf>,
    /// `redirect_url`.
    pub redirect_url: String,
    /// `ca`.
    pub ca: Option<PathBuf>,
    /// `scopes`.
    pub scopes: Vec<String>,
    /// `groups_claim`.
    pub groups_claim: String,
    /// `admin_groups`.
    pub admin_groups: Vec<String>,
    /// `operator_groups`.
    pub operator_groups: Vec<String>,
    /// `viewer_groups`.
    pub viewer_groups: Vec<String>,
    /// `payloads_groups`.
    pub payloads_groups: Vec<String>,
}

/// Whether secrets may go to a URL: it has TLS, or is on this machine.
pub fn is_protected(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else { return false };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(authority, |(host, _)| host);
    let is_local = host == "localhost"
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    !host.is_empty() && (scheme == "https" || scheme == "http" && is_local)
}
