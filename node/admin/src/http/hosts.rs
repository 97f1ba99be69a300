//! Protection of the API against web pages of other sites.
//!
//! A page in a browser on this machine can send requests to 127.0.0.1, and requests that change something need no
//! permission of this node for that. So `Origin`, which names the site of the page, must be this node. A page can
//! also read the answers if its own host name resolves to this address after it was loaded (DNS rebinding). The
//! browser then sends that name as `Host`, so `Host` must be a known name of this node. Addresses cannot be rebound, and
//! with TLS the browser verifies the name itself.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdfast_node_access::hosts::{Hosts, authority, is_own_host, is_own_page, name_of};

use super::peer::Peer;
use super::problem::Problem;

/// Paths that neither show data of clients nor change anything. Probes and scrapers may use any host name for them.
pub(crate) const OPEN: [&str; 3] = ["/healthz", "/readyz", "/metrics"];

/// Refuses requests of web pages of other sites.
pub(crate) async fn check(State(hosts): State<Arc<Hosts>>, request: Request, next: Next) -> Response {
    if !OPEN.contains(&request.uri().path())
        && let Err(problem) = check_request(&hosts, &request)
    {
        return problem.into_response();
    }
    next.run(request).await
}

fn check_request(own: &Hosts, request: &Request) -> Result<(), Problem> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let host =
        hosts.next().filter(|_| hosts.next().is_none()).and_then(|host| authority(host.to_str().ok()?));
    let Some(host) = host else {
        return Err(Problem::bad_request("the request needs one Host".to_owned()));
    };
    // Over TLS the browser has verified that the name is this node's.
    let is_verified = request.extensions().get::<Peer>().is_some_and(|peer| peer.is_secure);
    let mut names = [Some(&host), request.uri().authority()].into_iter().flatten();
    if let Some(foreign) = names.find(|host| !is_verified && !is_own_host(own, host)) {
        let detail = format!(
            "{} is not known as a name of this node; if it is one, add it to http.hosts",
            name_of(foreign)
        );
        return Err(Problem::new(StatusCode::FORBIDDEN, detail));
    }
    if request.headers().get_all(header::ORIGIN).iter().all(|origin| is_own_page(own, origin, &host)) {
        return Ok(());
    }
    let detail =
        "a web page of another site may not use this API; if it is one of yours, add its host to http.hosts";
    Err(Problem::new(StatusCode::FORBIDDEN, detail))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn status(hosts: &Hosts, uri: &str, headers: &[(&str, &str)]) -> Option<u16> {
        let request = headers
            .iter()
            .fold(Request::builder().uri(uri), |request, (name, value)| request.header(*name, *value));
        let checked = check_request(hosts, &request.body(Body::empty()).expect("a request"));
        checked.err().map(|problem| problem.into_response().status().as_u16())
    }

    fn hosts() -> Hosts {
        let configured = ["Kelp.example".to_owned(), "console.example:8443".to_owned()];
        Hosts::new(&configured, ["kelp-2.sea".to_owned()])
    }

    #[test]
    fn a_request_must_name_this_node() {
        let own = "localhost localhost:8083 LOCALHOST. 127.0.0.1 127.0.0.1:8083 10.1.2.3:80 [::1]:8083 [fd00::1] \
                   kelp.example KELP.example:9 console.example kelp-2.sea:8083";
        for host in own.split(' ') {
            assert_eq!(status(&hosts(), "/", &[("host", host)]), None, "{host}");
        }
        let foreign = "evil.example evil.example:8083 127.0.0.1.evil.example localhost.evil.example kelp 0x7f.1 \
                       2130706433 [evil] 10.1.2 kelp-2";
        for host in foreign.split(' ') {
            let status = status(&hosts(), "/", &[("host", host)]);
            assert!(matches!(status, Some(400 | 403)), "{host}: {status:?}");
        }
        assert_eq!(status(&hosts(), "/", &[]), Some(400));
        assert_eq!(status(&hosts(), "/", &[("host", "localhost"), ("host", "evil.example")]), Some(400));
        assert_eq!(status(&hosts(), "/", &[("host", "evil.example@localhost")]), Some(400));
        assert_eq!(status(&hosts(), "http://evil.example/", &[("host", "localhost")]), Some(403));
    }

    #[test]
    fn a_page_may_open_a_websocket_to_its_own_host() {
        for (origin, host, own, own_if_verified) in [
            ("http://localhost:8000", "localhost:8084", true, true),
            ("http://127.0.0.1", "127.0.0.1:8084", true, true),
            ("https://kelp.example", "kelp.example:8085", true, true),
            ("http://localhost", "127.0.0.1:8084", false, false),
            // The name may have been sent to this address after the page was loaded.
            ("http://evil.example", "evil.example:8084", false, true),
            ("http://evil.example", "localhost:8084", false, false),
            ("null", "localhost:8084", false, false),
            ("http://x@localhost", "localhost", false, false),
        ] {
            assert_eq!(hosts().is_own_site(origin, host, false), own, "{origin} {host}");
            assert_eq!(hosts().is_own_site(origin, host, true), own_if_verified, "{origin} {host}");
        }
    }

    #[test]
    fn a_page_must_come_from_this_node_or_from_a_configured_host() {
        let status = |host, origin| status(&hosts(), "/", &[("host", host), ("origin", origin)]);
        for (host, origin) in [
            ("localhost:8083", "http://localhost:8083"),
            ("127.0.0.1:8083", "http://127.0.0.1:8083"),
            ("[::1]:8083", "http://[::1]:8083"),
            ("kelp-2.sea", "http://kelp-2.sea"),
            ("kelp.example", "https://kelp.example"),
            ("kelp.example:443", "https://kelp.example"),
            // Behind a proxy that names the node by its address.
            ("127.0.0.1:8083", "https://kelp.example"),
            ("127.0.0.1:8083", "https://console.example:8443"),
        ] {
            assert_eq!(status(host, origin), None, "{host} {origin}");
        }
        for (host, origin) in [
            ("localhost:8083", "null"),
            ("localhost:8083", "http://evil.example"),
            ("localhost:8083", "http://evil.example:8083"),
            // Another server of this machine.
            ("localhost:8083", "http://localhost:3000"),
            ("localhost:8083", "http://localhost"),
            ("localhost:8083", "http://127.0.0.1:8083"),
            ("localhost:8083", "http://evil@localhost:8083"),
            ("localhost:8083", "file://localhost:8083"),
            ("localhost:8083", ""),
            ("127.0.0.1:8083", "http://10.0.0.9:8083"),
            ("127.0.0.1:8083", "https://kelp.example:9"),
            ("127.0.0.1:8083", "https://console.example"),
            // The other nodes serve pages of their own.
            ("127.0.0.1:8083", "http://kelp-2.sea"),
        ] {
            assert_eq!(status(host, origin), Some(403), "{host} {origin}");
        }
    }
}
