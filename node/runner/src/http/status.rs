//! The meaning of an answer that is no success.

use std::time::{Duration, SystemTime};

use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::http::answer::Answer;
use hyper::header::RETRY_AFTER;

/// The failure for an answer, without its body. `url_varies`: the message has chosen a part of the URL.
pub(super) fn failure_of(answer: &Answer, server: &Server, url_varies: bool) -> Failure {
    let status = answer.status.as_u16();
    let kind = if status == 500 && is_bad_row(&answer.body) {
        FailureKind::Refused
    } else {
        kind_of(status, url_varies)
    };
    let hint = if answer.status.is_redirection() { "; redirects are not followed" } else { "" };
    let header = answer.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    Failure {
        status: Some(status),
        retry_after: header.and_then(|text| retry_after(text, SystemTime::now())),
        may_be_poison: matches!(status, 403 | 408 | 502 | 504) && header.is_none(),
        ..Failure::new(kind, format!("{server} responded with {}{hint}", answer.status))
    }
}

fn kind_of(status: u16, url_varies: bool) -> FailureKind {
    match status {
        408 | 425 | 429 | 502..=504 => FailureKind::Unavailable,
        404 | 410 if url_varies => FailureKind::Refused,
        300..=399 | 401 | 403..=405 | 407 | 410 => FailureKind::Misconfigured,
        400 | 413..=415 | 422 | 431 => FailureKind::Refused,
        _ => FailureKind::Unclear,
    }
}

/// Whether ClickHouse cannot read or accept a value. It answers several of these errors with 500.
fn is_bad_row(body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    let code = text.strip_prefix("Code: ").and_then(|rest| rest.split([',', '.']).next()?.parse().ok());
    text.contains("Exception")
        && matches!(code, Some(6 | 25..=27 | 38 | 41 | 69 | 72 | 117 | 130 | 131 | 467 | 469 | 691))
}

/// The class for the status of one item of a bulk request. `index_varies`: its message has chosen the index.
pub(super) fn kind_of_item(status: u16, index_varies: bool) -> FailureKind {
    match status {
        409 => FailureKind::Refused,
        403 if index_varies => FailureKind::Unclear,
        _ => kind_of(status, index_varies),
    }
}

/// Parses `Retry-After`: seconds, or a date (RFC 9110, 10.2.3).
fn retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let seconds = |text| retry_after(text, SystemTime::UNIX_EPOCH).map(|time| time.as_secs());
        assert_eq!(seconds("120"), Some(120));
        assert_eq!(seconds("Thu, 01 Jan 1970 00:01:00 GMT"), Some(60));
        assert_eq!(seconds("-1"), None);
    }
}
