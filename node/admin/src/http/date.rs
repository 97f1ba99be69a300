//! The `Date` header. It has the date of the cluster, from which the console and the commands compute the end of a block.

use std::time::{Duration, UNIX_EPOCH};

use axum::http::header::DATE;
use axum::response::Response;
use holdfast_node_base::cluster_time;

/// Adds the header. The server would add the date of this machine.
pub(crate) async fn add(mut response: Response) -> Response {
    let date = UNIX_EPOCH + Duration::from_millis(cluster_time::date());
    response.headers_mut().insert(DATE, httpdate::fmt_http_date(date).parse().expect("a date is ASCII"));
    response
}
