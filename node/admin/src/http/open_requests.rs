//! Bounds the requests that wait for the answer of a device. Each occupies an HTTP connection.

use std::sync::{Mutex, MutexGuard, PoisonError};

use holdfast_node_base::metrics::set_open_device_requests;
use tokio::sync::Semaphore;

/// Searches for the cause of a timeout that run at a time. Each reads the subscriptions of all sessions.
const DIAGNOSES_MAX: usize = 2;

/// The open requests of a node.
#[derive(Debug)]
pub(crate) struct OpenRequests {
    /// The name of the token or administrator of each request.
    callers: Mutex<Vec<String>>,
    pub(crate) diagnoses: Semaphore,
}

/// Counts a request until it is dropped, also when its caller closes the connection.
pub(crate) struct OpenRequest<'a> {
    all: &'a OpenRequests,
    caller: &'a str,
}

impl Default for OpenRequests {
    fn default() -> Self {
        Self { callers: Mutex::default(), diagnoses: Semaphore::new(DIAGNOSES_MAX) }
    }
}

impl OpenRequests {
    /// Requests get half of the connections, and one caller three quarters of that. The error names the bound.
    pub(crate) fn admit<'a>(
        &'a self,
        caller: &'a str,
        connections_max: usize,
    ) -> Result<OpenRequest<'a>, String> {
        let node_max = connections_max / 2;
        let caller_max = node_max - node_max / 4;
        let mut callers = self.lock();
        if callers.len() >= node_max {
            return Err(format!("this node has {node_max} open requests"));
        }
        if callers.iter().filter(|other| *other == caller).count() >= caller_max {
            return Err(format!("you have {caller_max} open requests on this node"));
        }
        callers.push(caller.to_owned());
        set_open_device_requests(callers.len());
        Ok(OpenRequest { all: self, caller })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.callers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let mut callers = self.all.lock();
        if let Some(at) = callers.iter().position(|other| other == self.caller) {
            callers.swap_remove(at);
        }
        set_open_device_requests(callers.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_leaves_room_for_others_and_all_leave_room_for_the_console() {
        let requests = OpenRequests::default();
        let fill = |caller| Vec::from_iter((0..256).map_while(|_| requests.admit(caller, 256).ok()));
        let open = ["erp", "app", "ann"].map(fill);
        assert_eq!(open.each_ref().map(Vec::len), [96, 32, 0]);
        drop(open);
        assert_eq!(fill("ann").len(), 96);
    }
}
