//! The settings of the kind `influx`. It is an HTTP target whose URL and body follow from them.

use std::collections::BTreeMap;

use holdfast_node_access::PublicPart;
use serde::Deserialize;

use super::auth::AuthSettings;
use super::settings::HttpSettings;
use super::url::form_encoded;
use crate::connection::proxy::Proxy;
use crate::connection::timeout::Timeout;
use crate::connection::tls::TlsSettings;
use crate::failure::InvalidSetting;
use crate::format::elements::Elements;
use crate::format::line_protocol::PointSettings;

/// The settings of an InfluxDB target. docs/guides/integration-influx.md describes each.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct InfluxDocument {
    url: String,
    #[serde(default)]
    secret_url: bool,
    #[serde(default)]
    public: Vec<PublicPart>,
    api: Option<u8>,
    database: Option<String>,
    retention_policy: Option<String>,
    bucket: Option<String>,
    org: Option<String>,
    each: Option<String>,
    measurement: String,
    #[serde(default)]
    tags: BTreeMap<String, String>,
    fields: BTreeMap<String, String>,
    time: Option<String>,
    #[serde(default)]
    raw_line_breaks: bool,
    auth: Option<AuthSettings>,
    tls: Option<TlsSettings>,
    proxy: Option<Proxy>,
    #[serde(default)]
    timeout: Timeout,
}

impl InfluxDocument {
    pub(crate) fn into_http(self) -> Result<HttpSettings, InvalidSetting> {
        let url = self.write_url()?;
        let elements = Elements::parse(self.each.as_deref())?;
        let Self { measurement, tags, fields, time, raw_line_breaks, auth, tls, proxy, timeout, .. } = self;
        let mut http = HttpSettings::of_points(
            url,
            PointSettings { elements, measurement, tags, fields, time, raw_line_breaks },
        );
        (http.auth, http.tls, http.proxy, http.timeout) = (auth, tls, proxy, timeout);
        http.secret_url = self.secret_url;
        http.public = self.public;
        http.written_url = Some(self.url);
        Ok(http)
    }

    fn write_url(&self) -> Result<String, InvalidSetting> {
        let base = self.url.trim_end_matches('/');
        if base.contains(['?', '$']) || ["/write", "/write_lp"].iter().any(|end| base.ends_with(end)) {
            return Err(InvalidSetting::new(
                "url",
                "expected only the address of the server, such as http://influx.example:8086",
            ));
        }
        let (path, required, optional) = match self.api.unwrap_or(if self.bucket.is_some() { 2 } else { 1 }) {
            1 => ("write?", "database", "retention_policy"),
            2 => ("api/v2/write?precision=ns&", "bucket", "org"),
            3 => ("api/v3/write_lp?precision=nanosecond&", "database", ""),
            _ => return Err(InvalidSetting::new("api", "expected 1, 2 or 3")),
        };
        let all = [
            ("database", "db", &self.database),
            ("retention_policy", "rp", &self.retention_policy),
            ("bucket", "bucket", &self.bucket),
            ("org", "org", &self.org),
        ];
        for (field, _, value) in all {
            let reason = match value {
                None if field == required => "it is required with this `api`",
                Some(_) if field != required && field != optional => "this `api` has no such field",
                Some(name) if name.is_empty() || name.contains("${") => {
                    "expected a name without placeholders"
                }
                _ => continue,
            };
            return Err(InvalidSetting::new(field, reason));
        }
        Ok(format!(
            "{base}/{path}{}",
            form_encoded(all.iter().filter_map(|(_, name, value)| Some((*name, value.as_deref()?))))
        ))
    }
}
