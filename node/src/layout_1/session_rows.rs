//! A session of layout 1, and the rows that it has today.

use std::collections::BTreeMap;

use holdfast_node_state::session::key;
use holdfast_node_state::session::record::{Core, PendingRetained, Subscription, Window};
use prost::Message;

use super::{Rows, wire};

#[derive(Default)]
pub(super) struct Session {
    pub(super) core: Core,
    /// By filter.
    pub(super) subscriptions: BTreeMap<String, wire::Subscription>,
    pub(super) window: wire::Window,
}

impl Session {
    /// Times at which its will is due and at which it ends, each with its client id.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (u64, String)> {
        [self.core.ends_at(), self.core.will_due_at()]
            .into_iter()
            .flatten()
            .map(|at| (at, self.core.client_id.clone()))
    }

    /// Writes a session that has no owner.
    pub(super) fn write(self, rows: &mut Rows) {
        let (client_id, wire::Window { next, flights, retained, reserved, .. }) =
            (&self.core.client_id, self.window);
        // Layout 1 has not checked the user name, so it binds the session to nobody.
        let core = Core { username: String::new(), ..self.core.clone() };
        rows.insert(key::core(client_id), core.encode_to_vec());
        for wire::Subscription { filter, options, id, starts } in self.subscriptions.into_values() {
            let row = Subscription {
                filter,
                options,
                id,
                starts: starts.into_iter().collect(),
                ..Subscription::default()
            };
            rows.insert(key::subscription(client_id, &row.filter), row.encode_to_vec());
        }
        for (number, wire::PendingRetained { filter, below, position }) in (0..).zip(retained) {
            let row = PendingRetained {
                filter,
                below: below.into_iter().collect(),
                position,
                number,
                log: String::new(),
            };
            rows.insert(key::replay(client_id, number), row.encode_to_vec());
        }
        let window = Window { next: next.into_iter().collect(), flights, reserved, ..Window::default() };
        rows.insert(key::window(client_id), window.encode_to_vec());
    }
}
