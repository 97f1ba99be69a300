//! An HTTP server with scripted answers, as the target of an integration.

use std::cell::RefCell;
use std::rc::Rc;

use holdfast_chaos::sim::{HttpTarget, TargetAnswer, TargetRequest, Testbed};
use serde_json::Value;

use super::cluster::{Actor, Cluster};

struct Server {
    http: HttpTarget,
    script: Box<dyn FnMut(&TargetRequest) -> TargetAnswer>,
    requests: Vec<TargetRequest>,
    accepted: Vec<TargetRequest>,
}

impl Actor for Server {
    fn turn(&mut self, testbed: &mut Testbed) {
        self.http.turn(&testbed.targets, |request, is_new| {
            self.requests.extend(is_new.then(|| request.clone()));
            let answer = (self.script)(request);
            let is_accepted = matches!(answer, TargetAnswer::Respond { status: 200..300, .. });
            self.accepted.extend(is_accepted.then(|| request.clone()));
            answer
        });
    }
}

/// A response with a body.
pub(crate) fn response(status: u16, body: impl Into<Vec<u8>>) -> TargetAnswer {
    TargetAnswer::Respond { status, headers: Vec::new(), body: body.into() }
}

/// It accepts everything until it gets a script.
pub(crate) struct Target {
    cluster: Cluster,
    host: String,
    server: Rc<RefCell<Server>>,
}

impl Cluster {
    /// A target that listens under this name.
    pub(crate) fn target(&self, host: &str) -> Target {
        let http = HttpTarget::listen(&self.testbed().targets, host);
        let script = Box::new(|_: &TargetRequest| TargetAnswer::status(200));
        let server = self.add(Server { http, script, requests: Vec::new(), accepted: Vec::new() });
        Target { cluster: self.clone(), host: host.to_owned(), server }
    }
}

impl Target {
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.host)
    }

    /// Replaces the script. It also gets the requests that an earlier one has let wait.
    pub(crate) fn script(&self, script: impl FnMut(&TargetRequest) -> TargetAnswer + 'static) {
        self.server.borrow_mut().script = Box::new(script);
    }

    /// Responds with this status from now on.
    pub(crate) fn respond_with(&self, status: u16) {
        self.script(move |_| TargetAnswer::status(status));
    }

    /// Refuses new connections, and cuts the open ones.
    pub(crate) fn stop(&self) {
        self.server.borrow_mut().http.stop(&self.cluster.testbed().targets);
    }

    /// All requests so far, from their arrival on.
    pub(crate) fn requests(&self) -> Vec<TargetRequest> {
        self.server.borrow().requests.clone()
    }

    /// The requests that have got 2xx.
    pub(crate) fn accepted(&self) -> Vec<TargetRequest> {
        self.server.borrow().accepted.clone()
    }

    /// The messages of those.
    pub(crate) fn messages(&self) -> Vec<Value> {
        self.server.borrow().accepted.iter().flat_map(TargetRequest::messages).collect()
    }

    /// Waits until it has accepted at least `count` requests, and returns all.
    #[track_caller]
    pub(crate) fn wait_for_accepted(&self, count: usize) -> Vec<TargetRequest> {
        self.cluster
            .wait_for("accepted requests", || (self.server.borrow().accepted.len() >= count).then_some(()));
        self.accepted()
    }

    /// Waits until at least `count` requests have arrived.
    #[track_caller]
    pub(crate) fn wait_for_requests(&self, count: usize) {
        self.cluster.wait_for("requests", || (self.server.borrow().requests.len() >= count).then_some(()));
    }

    /// Waits until it has accepted at least `count` messages, and returns all.
    #[track_caller]
    pub(crate) fn wait_for_messages(&self, count: usize) -> Vec<Value> {
        self.cluster.until(|| self.messages().len(), |accepted| *accepted >= count);
        self.messages()
    }
}
