//! Turns one message into outputs that may be published. A run, `preview` and `trace` all use it, so they agree.

use holdfast_node_access::{Action, PacketFlags, SecurityContext};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::{Record, Records};
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::batch::TargetContext;
use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::logged::for_target;
use holdfast_node_integration::republish::chain::has_passed;
use holdfast_node_integration::republish::settings::RepublishSettings;

use crate::outbound::Outbound;

/// What an integration makes of a message.
pub enum Rendered<'a> {
    /// At least one output.
    Outputs(Records<'a>),
    /// Nothing, for this reason.
    Skipped(&'static str),
    /// Nothing, because the message derives from an output of the same integration.
    EndOfRing,
    /// Nothing, because an output cannot be made or is not allowed.
    Failed(Failure),
}

/// Makes the outputs of one integration.
pub struct Renderer<'a> {
    settings: &'a RepublishSettings,
    context: TargetContext,
    outbound: &'a Outbound,
    pub(super) rights: Option<SecurityContext>,
    /// The encoded outputs of the last message.
    outputs: Vec<u8>,
}

impl<'a> Renderer<'a> {
    /// A renderer under the limits of this node.
    pub fn new(
        settings: &'a RepublishSettings,
        role: Option<&IntegrationRole>,
        context: TargetContext,
        outbound: &'a Outbound,
    ) -> Self {
        Self { settings, outbound, rights: role.map(IntegrationRole::context), outputs: Vec::new(), context }
    }

    /// All outputs of a message, or none. `expiry` is the rest of its Message Expiry Interval in seconds.
    pub fn render(&mut self, message: &LoggedMessage, expiry: Option<u32>) -> Rendered<'_> {
        let source = Record { expiry, ..message.record() };
        if has_passed(&source, &self.context.integration) {
            return Rendered::EndOfRing;
        }
        self.outputs.clear();
        let message = for_target(message);
        let mut has_output = false;
        let result =
            self.settings.for_each_output(&source, &Values::new(&message, &self.context), |output| {
                has_output = true;
                self.outbound.output_limits.check(&output)?;
                if self.rights.as_ref().is_some_and(|rights| !may_publish(rights, &output)) {
                    return Err(Failure::refused("the role may not publish to the topic of an output"));
                }
                output.encode(&mut self.outputs);
                Ok(())
            });
        let is_deletion = source.retain && source.payload.is_empty();
        match result {
            Ok(()) if has_output => Rendered::Outputs(Records::bare(&self.outputs)),
            Ok(()) => Rendered::Skipped("its list for `each` is empty"),
            Err(_) if is_deletion && !has_output => Rendered::Skipped("it only deletes a retained message"),
            Err(failure) => Rendered::Failed(failure),
        }
    }
}

fn may_publish(rights: &SecurityContext, output: &Record<'_>) -> bool {
    let flags = PacketFlags { qos: output.qos.get(), retain: output.retain };
    rights.decide(Action::Publish, output.topic) && rights.allows_flags(Action::Publish, output.topic, flags)
}
