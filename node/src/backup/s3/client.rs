//! Sends requests to a bucket, and repeats those that may succeed later.
//!
//! A signed URL has the key id, and allows its request to whoever knows it. So no error repeats a URL or a whole response.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rusty_s3::{Bucket, UrlStyle};
use ureq::Agent;

use super::http::{self, Failure};
use super::key_source::KeySource;
use super::keys::Keys;
use super::object::Object;
use super::profiles::Profiles;
use super::settings::Store;

/// Time for which a signed URL is valid.
pub(super) const SIGNATURE_TIME: Duration = Duration::from_secs(900);

/// One object, and the means to reach it.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) agent: Agent,
    pub(super) bucket: Bucket,
    pub(super) keys: Arc<Keys>,
    pub(super) key: String,
}

impl Client {
    pub(super) fn new(object: &Object) -> io::Result<Self> {
        let profiles = Profiles::load()?;
        let Store { region, endpoint, style } = Store::find(&profiles)?;
        let bucket = bucket_at(&endpoint, style, &object.bucket, &region).ok_or_else(|| {
            io::Error::other(
                "AWS_ENDPOINT_URL or endpoint_url must be http://HOST:PORT or https://HOST:PORT, without a user or a query",
            )
        })?;
        let agent = http::agent(bucket.base_url().scheme() == "https", profiles.ca_bundle().as_deref())?;
        let keys = Arc::new(Keys::load(KeySource::find(&profiles)?)?);
        Ok(Self { agent, bucket, keys, key: object.key.clone() })
    }

    /// Makes attempts until one succeeds, or another one is of no use. Each attempt must sign with the current keys.
    pub(super) fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T, Failure>) -> io::Result<T> {
        let mut is_first_refusal = true;
        let result = http::retry(|| {
            attempt().map_err(|mut failure| {
                // Stores have no common error for expired keys, and may close the connection instead.
                let has_new_keys = self.keys.renew().unwrap_or(false);
                if has_new_keys && !failure.is_transient {
                    failure.is_transient = std::mem::take(&mut is_first_refusal);
                }
                failure
            })
        });
        result.map_err(|failure| {
            let server = self.bucket.base_url().origin().ascii_serialization();
            // The kind tells this from damage in the archive.
            io::Error::new(io::ErrorKind::ConnectionAborted, format!("{server}: {failure}"))
        })
    }
}

/// The address of a bucket. As with boto3, its name stands in the path if it cannot be a part of the host name.
fn bucket_at(endpoint: &str, style: UrlStyle, name: &str, region: &str) -> Option<Bucket> {
    if endpoint.contains(['@', '?', '#']) {
        return None;
    }
    let with_style = |style| {
        let url = format!("{}/", endpoint.trim_end_matches('/')).parse().ok()?;
        Bucket::new(url, style, name.to_owned(), region.to_owned()).ok()
    };
    let in_path = with_style(UrlStyle::Path)?;
    if matches!(style, UrlStyle::Path) || !fits_host_name(name, in_path.base_url().scheme() == "https") {
        return Some(in_path);
    }
    // This fails if the host is an IP address.
    with_style(UrlStyle::VirtualHost).or(Some(in_path))
}

fn fits_host_name(bucket: &str, is_secure: bool) -> bool {
    let is_label = |label: &str| {
        label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
            && !label.is_empty()
            && label.trim_matches('-') == label
    };
    // The wildcard of a certificate covers one label.
    let has_labels = if is_secure { is_label(bucket) } else { bucket.split('.').all(is_label) };
    has_labels && (3..=63).contains(&bucket.len()) && bucket.parse::<Ipv4Addr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// boto3 1.45 makes these addresses.
    #[test]
    fn a_bucket_is_in_the_host_name_only_if_that_is_wanted_and_possible() {
        let url =
            |endpoint, style, name| bucket_at(endpoint, style, name, "eu").unwrap().base_url().to_string();
        assert_eq!(url("https://localhost", UrlStyle::Path, "kelp"), "https://localhost/kelp/");
        for (endpoint, name, expected) in [
            ("https://localhost:9/s3", "kelp-1", "https://kelp-1.localhost:9/s3/"),
            ("http://localhost", "a.b.c", "http://a.b.c.localhost/"),
            ("https://localhost", "a.b.c", "https://localhost/a.b.c/"),
            ("http://127.0.0.1:9", "kelp", "http://127.0.0.1:9/kelp/"),
            ("http://[::1]:9", "kelp", "http://[::1]:9/kelp/"),
        ] {
            assert_eq!(url(endpoint, UrlStyle::VirtualHost, name), expected);
        }
        for name in ["Kelp", "a_b", "ab", "abc-", "1.2.3.4"] {
            assert_eq!(
                url("http://localhost", UrlStyle::VirtualHost, name),
                format!("http://localhost/{name}/")
            );
        }
    }
}
