//! Region and endpoints, as boto3 finds them.

use std::io::{self, Write};

use holdfast_node_api::format::printable;
use rusty_s3::UrlStyle;

use super::ini::Section;
use super::profiles::{Profiles, variable};

/// Stores without regions accept this one.
const DEFAULT_REGION: &str = "us-east-1";
/// The regions that are not under `amazonaws.com`, by the start of their names. From `partitions.json` of botocore 1.45.
const DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// Where a service of AWS is, or a server that stands for it.
pub(super) struct Service {
    pub(super) region: String,
    /// `None`: that of AWS for the region.
    pub(super) endpoint: Option<String>,
    pub(super) uses_fips: bool,
    pub(super) uses_dual_stack: bool,
}

impl Service {
    /// `id` is `s3` or `sts`.
    pub(super) fn find(profiles: &Profiles, id: &str) -> io::Result<Self> {
        let region = variable("AWS_REGION").or_else(|| profiles.setting("AWS_DEFAULT_REGION", "region"));
        let endpoint = endpoint(profiles, id)?;
        let is_aws = endpoint.is_none();
        Ok(Self {
            region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            endpoint,
            uses_fips: is_aws && profiles.is_on("AWS_USE_FIPS_ENDPOINT", "use_fips_endpoint"),
            uses_dual_stack: is_aws && profiles.is_on("AWS_USE_DUALSTACK_ENDPOINT", "use_dualstack_endpoint"),
        })
    }
}

/// The address of the store.
pub(super) struct Store {
    pub(super) region: String,
    pub(super) endpoint: String,
    /// Where the name of the bucket is wanted in a URL.
    pub(super) style: UrlStyle,
}

impl Store {
    pub(super) fn find(profiles: &Profiles) -> io::Result<Self> {
        let service = Service::find(profiles, "s3")?;
        let (endpoint, usual_style) = match &service.endpoint {
            // Few stores beside AWS have a host name for each bucket.
            Some(endpoint) => (endpoint.clone(), UrlStyle::Path),
            None => (s3_of_aws(&service)?, UrlStyle::VirtualHost),
        };
        Ok(Self {
            region: service.region,
            endpoint,
            style: addressing_style(&profiles.selected).unwrap_or(usual_style),
        })
    }
}

fn s3_of_aws(service: &Service) -> io::Result<String> {
    let region = &service.region;
    // With another character, the region would end the host name.
    if !region.chars().all(|char| char.is_ascii_alphanumeric() || char == '-') {
        return Err(io::Error::other(format!(
            "\"{region}\" is no region of AWS; correct AWS_REGION, or `region` in the profile"
        )));
    }
    let fips = if service.uses_fips { "-fips" } else { "" };
    let dual_stack = if service.uses_dual_stack { ".dualstack" } else { "" };
    let domain = DOMAINS
        .iter()
        .find(|(start, _)| region.starts_with(start))
        .map_or("amazonaws.com", |(_, domain)| domain);
    Ok(format!("https://s3{fips}{dual_stack}.{region}.{domain}"))
}

/// The endpoint in the order of boto3: variables, the `services` of the profile, the profile itself.
fn endpoint(profiles: &Profiles, id: &str) -> io::Result<Option<String>> {
    if profiles.is_on("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ignore_configured_endpoint_urls") {
        return Ok(None);
    }
    let own_variable = format!("AWS_ENDPOINT_URL_{}", id.to_uppercase());
    if let Some(url) = variable(&own_variable).or_else(|| variable("AWS_ENDPOINT_URL")) {
        return Ok(Some(url));
    }
    let values = &profiles.selected;
    // boto3 ignores the nested ones, which are those of awscli-plugin-endpoint. Release 0.5.0 follows them.
    let names = ["endpoint_url".to_owned(), format!("{id}/endpoint_url"), format!("{id}api/endpoint_url")];
    let of_profile = names.iter().find_map(|name| values.get(name).cloned());
    let Some(name) = values.get("services") else { return Ok(of_profile) };
    let mut services = profiles.services(name);
    if let Some(url) = services.remove(&format!("{id}/endpoint_url")) {
        return Ok(Some(url));
    }
    let mistake = if services.is_empty() {
        format!(
            "the profile has `services = {name}`, but the config file has no settings under [services {name}]"
        )
    } else if services.contains_key("endpoint_url") {
        format!("`endpoint_url` under [services {name}] must be indented below a line `{id} =`")
    } else {
        return Ok(of_profile);
    };
    // After a typing error the backup must not go to AWS. With an endpoint in the profile it has worked in 0.5.0.
    if of_profile.is_none() {
        return Err(io::Error::other(mistake));
    }
    warn(&format!("{mistake}; the endpoint_url of the profile is used"));
    Ok(of_profile)
}

/// `None`: `auto`.
fn addressing_style(values: &Section) -> Option<UrlStyle> {
    match values.get("s3/addressing_style")?.as_str() {
        "auto" => None,
        "path" => Some(UrlStyle::Path),
        "virtual" => Some(UrlStyle::VirtualHost),
        // Release 0.5.0 takes any value, and a nightly backup must survive the upgrade.
        other => {
            warn(&format!(
                "`addressing_style = {other}` in the profile is ignored; expected virtual, path or auto"
            ));
            None
        }
    }
}

fn warn(text: &str) {
    // A closed pipe must not end the command.
    let _ = writeln!(io::stderr(), "warning: {}", printable(text));
}
