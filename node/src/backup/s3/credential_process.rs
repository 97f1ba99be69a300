//! Runs the `credential_process` of a profile. Its arguments and its output may be secret, so no error repeats them.

use std::process::{Command, Stdio};

use aws_sdk_sts::config::Credentials;
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::http::Failure;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Output {
    version: u32,
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

pub(super) fn run(command: &str) -> Result<Credentials, Failure> {
    let failed = |what: String| Failure::permanent(format!("the `credential_process` {what}"));
    // As with boto3, no shell runs it. The container image has none.
    let words = shlex::split(command).unwrap_or_default();
    let (program, arguments) =
        words.split_first().ok_or_else(|| failed("has a quote that does not end".to_owned()))?;
    let ended = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| failed(format!("cannot be started: {error}")))?;
    if !ended.status.success() {
        return Err(failed(format!("has failed with {}", ended.status)));
    }
    let output = serde_json::from_slice::<Output>(&ended.stdout).ok().filter(|output| output.version == 1);
    let output = output.ok_or_else(|| {
        failed("must print JSON with `\"Version\": 1`, `AccessKeyId` and `SecretAccessKey`".to_owned())
    })?;
    let expiry = output.expiration.map(|text| OffsetDateTime::parse(&text, &Rfc3339)).transpose();
    let expiry =
        expiry.map_err(|_| failed("must print an `Expiration` such as 2027-01-03T04:00:00Z".to_owned()))?;
    Ok(Credentials::new(
        output.access_key_id,
        output.secret_access_key,
        output.session_token,
        expiry.map(Into::into),
        "process",
    ))
}
