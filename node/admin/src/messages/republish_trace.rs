//! The last step of a trace whose client is a republish integration: what its settings make of the message.

use holdfast_node_api::format::counted;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::batch::TargetContext;
use holdfast_node_integration::logged::{is_wanted, meets_condition};
use holdfast_node_integration::row::{CLIENT_ID_PREFIX, IntegrationRow};
use holdfast_node_integration::settings::{IntegrationSettings, KindSettings};
use holdfast_node_runner::republish::renderer::{Rendered, Renderer};
use holdfast_node_state::access::AccessKind;

use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Whether the message gives outputs, and a sentence. `None`: the client is no republish integration.
///
/// The sentence names no topic of an output, because that may contain a part of the payload.
pub(super) async fn republished(
    api: &ApiState,
    client_id: &str,
    message: &LoggedMessage,
) -> Result<Option<(bool, String)>, Problem> {
    let Some(name) = client_id.strip_prefix(CLIENT_ID_PREFIX) else { return Ok(None) };
    let stored = api.row(AccessKind::Integration, name).await?;
    let row = stored.and_then(|stored| serde_json::from_str::<IntegrationRow>(&stored.document).ok());
    let Some(settings) = row.and_then(|row| IntegrationSettings::parse(&row.settings).ok()) else {
        return Ok(None);
    };
    let (KindSettings::Republish(republish), Some(outbound)) =
        (&settings.kind, api.integrations.outbound.get())
    else {
        return Ok(None);
    };
    let step = |passed, rest: &str| Ok(Some((passed, format!("With its present settings, {name} {rest}."))));
    let role = match IntegrationRole::of(name, &settings, api.shared().await?.policy()) {
        Ok(role) => role,
        Err(reason) => return step(false, &format!("cannot run: {reason}")),
    };
    match meets_condition(&settings, message) {
        Ok(true) if is_wanted(&settings, &message.record()) => {}
        Ok(true) => return step(false, "skips the message because of `qos0` or `events`"),
        Ok(false) => return step(false, "skips the message: it does not meet `when`"),
        Err(error) if error.is_dead_letter => {
            return step(false, &format!("gives the message up: {}", error.failure));
        }
        Err(error) => return step(false, &format!("has {}", error.failure)),
    }
    let cluster = api.cluster().await?;
    let context = TargetContext {
        integration: name.to_owned(),
        cluster: cluster.cluster_id,
        node: cluster.node_id,
        epoch: 0,
        messages_max: settings.schedule.messages_max,
        partitions: cluster.partitions.len() as u16,
        former_partitions: Vec::new(),
    };
    match Renderer::new(republish, role.as_ref(), context, outbound).render(message, None) {
        Rendered::Outputs(outputs) => {
            step(true, &format!("republishes it as {}", counted(outputs.iter().count() as u64, "message")))
        }
        Rendered::Skipped(reason) => step(false, &format!("skips the message: {reason}")),
        Rendered::EndOfRing => step(false, "skips the message: it came back through a ring of integrations"),
        Rendered::Failed(failure) => step(false, &format!("cannot republish the message: {failure}")),
    }
}
