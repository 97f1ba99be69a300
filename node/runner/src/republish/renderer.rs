//! Turns one message into outputs that may be published. A run, `preview` and `trace` all use it, so they agree.

use holdfast_node_access::SecurityContext;
use holdfast_node_base::cluster_time::{date_of, group_time};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::Record;
use holdfast_node_ingress::{self as ingress, AdmittedRecords, Entrance, Origin, Rejected};
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::batch::TargetContext;
use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::logged::for_target;
use holdfast_node_integration::republish::chain::has_passed;
use holdfast_node_integration::republish::settings::RepublishSettings;
use holdfast_node_integration::row::client_id;
use holdfast_node_integration::topic_rules::{MESSAGE_WORK_MAX, RuleApplier, Sender};

use crate::outbound::Outbound;

/// Work of the topic rules for all outputs of one message. Each element of a list has a budget of its own.
const RULE_WORK_MAX: usize = 8 * MESSAGE_WORK_MAX;
const ONLY_DELETES: &str = "it only deletes a retained message";

/// What an integration makes of a message.
pub enum Rendered<'a> {
    /// At least one output.
    Outputs(&'a AdmittedRecords),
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
    client_id: String,
    rules: RuleApplier,
    /// The outputs of the last message.
    outputs: AdmittedRecords,
}

impl<'a> Renderer<'a> {
    /// A renderer under the limits of this node. A `context` with epoch 0 is that of a trial, which reports no refusal.
    pub fn new(
        settings: &'a RepublishSettings,
        role: Option<&IntegrationRole>,
        context: TargetContext,
        outbound: &'a Outbound,
    ) -> Self {
        Self {
            settings,
            outbound,
            rights: role.map(IntegrationRole::context),
            client_id: client_id(&context.integration),
            rules: outbound.shared.topic_rules.applier(),
            outputs: AdmittedRecords::default(),
            context,
        }
    }

    /// All outputs of a message, or none. `expiry` is the rest of its Message Expiry Interval in seconds.
    pub fn render(&mut self, message: &LoggedMessage, expiry: Option<u32>) -> Rendered<'_> {
        let source = Record { expiry, ..message.record() };
        if has_passed(&source, &self.context.integration) {
            return Rendered::EndOfRing;
        }
        let is_deletion = source.retain && source.payload.is_empty();
        // A deletion has passed no `require`, and a value that is computed from it would look like a reading.
        if is_deletion && !self.settings.keeps_payload() {
            return Rendered::Skipped(ONLY_DELETES);
        }
        self.outputs.clear();
        let message = for_target(message);
        let shared = &self.outbound.shared;
        self.rules.follow(&shared.topic_rules);
        let work_max = self.rules.work() + RULE_WORK_MAX;
        let sender = Sender { client_id: Some(&self.client_id), ..Sender::default() };
        let now = group_time();
        let mut has_output = false;
        let result =
            self.settings.for_each_output(&source, &Values::new(&message, &self.context), |output| {
                has_output = true;
                let origin = Origin::new(Entrance::Republish, self.rights.as_ref());
                let checked =
                    ingress::check(&self.outbound.message_limits, origin, output).map_err(to_failure)?;
                if self.rules.work() > work_max {
                    return Err(Failure::refused("the topic rules need too many steps for so many outputs"));
                }
                let admitted = checked.admit(&mut self.rules, sender, date_of(now)).map_err(|refusal| {
                    let rejected = refusal.into();
                    if self.context.epoch > 0 {
                        shared.report_rejection(&rejected, sender, None, output.topic, now);
                    }
                    to_failure(rejected)
                })?;
                self.outputs.push(admitted);
                Ok(())
            });
        match result {
            Ok(()) if has_output => Rendered::Outputs(&self.outputs),
            Ok(()) => Rendered::Skipped("its list for `each` is empty"),
            Err(_) if is_deletion && !has_output => Rendered::Skipped(ONLY_DELETES),
            Err(failure) => Rendered::Failed(failure),
        }
    }
}

fn to_failure(rejected: Rejected) -> Failure {
    match rejected {
        // No output of the integration can pass.
        Rejected::RetainUnavailable => Failure::misconfigured(rejected.to_string()),
        Rejected::Rule(refusal) => Failure::refused(refusal.to_string()),
        _ => Failure::refused(format!("an output is refused: {rejected}")),
    }
}
