//! The way to a service or key set.

use std::str::FromStr;

use holdfast_node_base::pem;
use hyper::Uri;

use super::fault::ProviderFault;

/// How a provider calls its address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connection {
    /// Certificates of the authorities, in PEM format; `None`: those of the system.
    pub ca: Option<Box<str>>,
    /// An HTTP proxy.
    pub proxy: Option<Uri>,
}

impl Connection {
    pub(super) fn new(ca: Option<&str>, proxy: Option<&str>) -> Result<Self, ProviderFault> {
        let is_proxy = |url: &Uri| url.scheme_str() == Some("http") && url.path() == "/";
        let invalid =
            || ProviderFault::Setting("proxy", "is not a URL of the form http://HOST:PORT".to_owned());
        let proxy = proxy.map(|text| url(text).ok().filter(is_proxy).ok_or_else(invalid)).transpose()?;
        Ok(Self { ca: ca.map(Into::into), proxy })
    }

    /// Refuses a `ca` with which no call can succeed, or which would store a private key.
    pub(super) fn check(&self) -> Result<(), ProviderFault> {
        let fault = match self.ca.as_deref().map(|ca| (ca, pem::certificates(ca.as_bytes()))) {
            Some((ca, _)) if ca.contains("PRIVATE KEY") => {
                "contains a private key; give only the certificates".to_owned()
            }
            Some((_, Err(error))) => format!("must be the content of a PEM file: {error}"),
            _ => return Ok(()),
        };
        Err(ProviderFault::Setting("ca", fault))
    }
}

/// Parses the address of a service or key set.
///
/// # Errors
/// [`ProviderFault::Url`] if it is not one of HTTP.
pub(super) fn url(text: &str) -> Result<Uri, ProviderFault> {
    let invalid = || ProviderFault::Url(text.to_owned());
    let url = Uri::from_str(text).map_err(|_| invalid())?;
    let is_http = matches!(url.scheme_str(), Some("http" | "https"));
    let has_user = url.authority().is_some_and(|authority| authority.as_str().contains('@'));
    if is_http && !has_user && url.host().is_some_and(|host| !host.is_empty()) {
        Ok(url)
    } else {
        Err(invalid())
    }
}
