//! Checks of a CONNECT that need its session: whose session it is, and whether the cluster has room for a new one.
//!
//! They read the client's session group, and ask the leaders of all other groups.

use holdfast_codec::ReasonCode;
use holdfast_node_access::subscription_bytes;
use holdfast_node_base::metrics::Limited;
use holdfast_node_state::session::op::Attach;
use holdfast_node_state::session::record::Core;

use super::{role_quotas, session_limit, succession};
use crate::Hub;
use crate::groups::table::Groups;

/// Checks a CONNECT. `then` gets the operation to propose, or the refusal: at once unless another leader is asked, and
/// never after the end of this boot epoch.
pub(crate) fn check(
    hub: &mut Hub,
    attach: Attach,
    then: impl FnOnce(&mut Hub, Result<Attach, ReasonCode>) + Send + 'static,
) {
    let memory = &hub.shared.memory;
    if memory.is_low() && adds_state(&attach, &hub.groups)
        || large_restore(&attach, &hub.groups).is_some_and(|bytes| !memory.try_reserve(bytes))
    {
        Limited::Memory.add();
        return then(hub, Err(ReasonCode::QuotaExceeded));
    }
    role_quotas::admit(hub, attach, |hub, admitted| match admitted {
        Ok(attach) => session_limit::admit(hub, attach, |hub, admitted| match admitted {
            Some(attach) => succession::check(hub, attach, |hub, attach| then(hub, Ok(attach))),
            None => then(hub, Err(ReasonCode::QuotaExceeded)),
        }),
        refused => then(hub, refused),
    });
}

/// Whether a CONNECT begins a durable session, or brings a will that is neither small nor known.
fn adds_state(attach: &Attach, groups: &Groups) -> bool {
    const SMALL_WILL_BYTES: u64 = 1024;
    let core = groups.sessions(&attach.client_id).get(&attach.client_id).map(|record| &record.core);
    let known_bytes = core.and_then(|core| core.will.as_ref()).map_or(0, |will| will.bytes());
    attach.expiry > 0 && core.is_none_or(|core| !core.durable())
        || attach.will.as_ref().is_some_and(|will| will.bytes() > known_bytes.max(SMALL_WILL_BYTES))
}

/// The bytes of the subscriptions with which an absent client returns, if they are many. Only now do they enter the indices.
fn large_restore(attach: &Attach, groups: &Groups) -> Option<u64> {
    const SMALL_BYTES: u64 = 256 * 1024;
    let record = groups.sessions(&attach.client_id).get(&attach.client_id)?;
    let Core { owner: None, configured: 0, .. } = record.core else { return None };
    let bytes =
        record.subscriptions.iter().map(|subscription| subscription_bytes(&subscription.filter)).sum();
    (bytes > SMALL_BYTES && !attach.clean_start).then_some(bytes)
}
