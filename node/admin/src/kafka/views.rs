//! Views.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::VIEWER;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::view::{View, ViewDocument};

use crate::access::resource::{NamedResource, ResourceRoutes, encoded};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::parse_json;

pub(crate) struct Views;

impl NamedResource for Views {
    const KIND: ResourceKind = ResourceKind::Views;
    const ROUTES: ResourceRoutes = ResourceRoutes {
        path: "/api/v1/kafka/views/{name}",
        readers: VIEWER,
        list: ["views", "Views in the order of their names."],
        show: ["view", "One view."],
        save: ["putView", "Creates or changes a view: Topic Filters that Kafka consumers read as one topic."],
        remove: ["removeView", "Removes a view, and the offsets of all groups in it."],
    };
    const CHECKS_STORED: bool = true;
    type Document = ViewDocument;

    async fn stored_form(
        api: &ApiState,
        name: &str,
        text: &str,
        stored: Option<&str>,
    ) -> Result<String, Problem> {
        let view = View::new(name, parse_json(text)?, 0).map_err(Problem::bad_request)?.document;
        let text = encoded(Self::KIND, &view)?;
        if view.readers.is_none()
            && api.ask(|reply| Query::Policy { reply }).await?.is_some_and(|policy| policy.controls_access())
        {
            return Err(Problem::bad_request(
                "readers: access control is on, so a view has to name them: user:NAME, role:NAME or *".into(),
            ));
        }
        let old = stored.and_then(|text| serde_json::from_str::<ViewDocument>(text).ok());
        if old.is_some_and(|old| {
            old.qos0 != view.qos0 || BTreeSet::from_iter(old.topics) != BTreeSet::from_iter(view.topics)
        }) {
            let detail = "`topics` and `qos0` cannot change, because groups have offsets in the view; use another name, or remove it first";
            return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("view_fixed"));
        }
        Ok(text)
    }
}
