//! Gets the temporary keys of a role from the Security Token Service. The SDK of AWS makes the requests, and `ureq` sends them.

use std::error::Error;
use std::io;
use std::time::{Duration, SystemTime};

use aws_sdk_sts::config::http::{HttpRequest, HttpResponse};
use aws_sdk_sts::config::retry::RetryConfig;
use aws_sdk_sts::config::timeout::TimeoutConfig;
use aws_sdk_sts::config::{
    BehaviorVersion, Builder, Credentials, IdentityCache, Region, StalledStreamProtectionConfig,
};
use aws_sdk_sts::error::{ConnectorError, ProvideErrorMetadata, SdkError};
use aws_sdk_sts::{Client, types};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use ureq::Agent;

use super::http::{self, Failure, text_of};
use super::ini::Section;
use super::profiles::Profiles;
use super::settings::Service;

/// Time limit of a request.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// CloudTrail shows this name for the requests of a backup or a restore.
const DEFAULT_SESSION_NAME: &str = "holdfast";

/// A role, as a profile names it.
pub(super) struct Role {
    arn: String,
    session_name: String,
    external_id: Option<String>,
    duration_seconds: Option<i32>,
}

impl Role {
    /// `None`: the profile has no `role_arn`.
    pub(super) fn of(values: &Section) -> Option<Self> {
        Some(Self {
            arn: values.get("role_arn")?.clone(),
            session_name: values
                .get("role_session_name")
                .map_or(DEFAULT_SESSION_NAME, String::as_str)
                .to_owned(),
            external_id: values.get("external_id").cloned(),
            // boto3 ignores other values too.
            duration_seconds: values.get("duration_seconds").and_then(|text| text.parse().ok()),
        })
    }
}

pub(super) struct Sts(Box<Builder>);

impl Sts {
    pub(super) fn new(profiles: &Profiles) -> io::Result<Self> {
        let Service { region, endpoint, uses_fips, uses_dual_stack } = Service::find(profiles, "sts")?;
        let is_secure = !endpoint.as_ref().is_some_and(|url| url.starts_with("http://"));
        let sender =
            SharedHttpConnector::new(Sender(http::agent(is_secure, profiles.ca_bundle().as_deref())?));
        // The caller repeats requests and keeps the keys, and `ureq` has the time limits.
        let mut config = Builder::new()
            .behavior_version(BehaviorVersion::latest())
            .retry_config(RetryConfig::disabled())
            .identity_cache(IdentityCache::no_cache())
            .timeout_config(TimeoutConfig::disabled())
            .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
            .http_client(http_client_fn(move |_, _| sender.clone()))
            .region(Region::new(region))
            .use_fips(uses_fips)
            .use_dual_stack(uses_dual_stack);
        config.set_endpoint_url(endpoint);
        Ok(Self(Box::new(config)))
    }

    pub(super) fn assume_role(&self, role: &Role, keys: Credentials) -> Result<Credentials, Failure> {
        let request = Client::from_conf(self.0.clone().credentials_provider(keys).build())
            .assume_role()
            .role_arn(&role.arn)
            .role_session_name(&role.session_name)
            .set_external_id(role.external_id.clone())
            .set_duration_seconds(role.duration_seconds);
        keys_of(role, async { request.send().await.map(|output| output.credentials) })
    }

    pub(super) fn assume_role_with_web_identity(
        &self,
        role: &Role,
        token: &str,
    ) -> Result<Credentials, Failure> {
        let request = Client::from_conf(self.0.clone().build())
            .assume_role_with_web_identity()
            .role_arn(&role.arn)
            .role_session_name(&role.session_name)
            .web_identity_token(token);
        keys_of(role, async { request.send().await.map(|output| output.credentials) })
    }
}

/// Waits for the answer to a request.
fn keys_of<E: ProvideErrorMetadata + Error + 'static>(
    role: &Role,
    request: impl Future<Output = Result<Option<types::Credentials>, SdkError<E>>>,
) -> Result<Credentials, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(Failure::permanent)?;
    let keys = runtime.block_on(request).map_err(|error| failure_of(&error));
    let keys = keys.and_then(|keys| keys.ok_or_else(|| Failure::permanent("its response has none")));
    let keys = keys.map_err(|failure| Failure {
        cause: format!("STS gives no keys for {}: {failure}", role.arn),
        ..failure
    })?;
    let expiry = SystemTime::try_from(keys.expiration).ok();
    Ok(Credentials::new(keys.access_key_id, keys.secret_access_key, Some(keys.session_token), expiry, "sts"))
}

/// The message of STS is left out, because it may repeat a signed request with its token.
fn failure_of<E: ProvideErrorMetadata + Error + 'static>(error: &SdkError<E>) -> Failure {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    if let Some(of_sender) = causes.find_map(|cause| cause.downcast_ref::<Failure>()) {
        return of_sender.clone();
    }
    let Some(status) = error.raw_response().map(HttpResponse::status) else {
        return Failure::permanent("the request cannot be made; check the region and the endpoint");
    };
    if status.is_success() {
        return Failure::permanent("its response is not that of STS");
    }
    let code = error.code().unwrap_or_default();
    Failure {
        cause: format!("HTTP {} {code}", status.as_u16()).trim_end().to_owned(),
        is_transient: status.is_server_error()
            || status.as_u16() == 429
            || ["Throttling", "IDPCommunicationError"].contains(&code),
    }
}

/// Sends the requests of the SDK. It blocks, which delays nothing: its runtime has no other task.
#[derive(Debug)]
struct Sender(Agent);

impl Sender {
    fn send(&self, request: &HttpRequest) -> Result<HttpResponse, Failure> {
        let mut post = self.0.post(request.uri()).config().timeout_global(Some(REQUEST_MAX)).build();
        for (name, value) in request.headers() {
            post = post.header(name, value);
        }
        let response = post.send(request.body().bytes().unwrap_or_default())?;
        let status = response.status().as_u16().try_into().map_err(Failure::permanent)?;
        Ok(HttpResponse::new(status, text_of(response)?.into()))
    }
}

impl HttpConnector for Sender {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        HttpConnectorFuture::ready(self.send(&request).map_err(|failure| ConnectorError::io(failure.into())))
    }
}
