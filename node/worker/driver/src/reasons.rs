//! Errors of the transport layers in words for operators, with the setting that would change them.

use holdfast_node_access::logins::ProviderReason;
use holdfast_node_access::{RefusalCause, RefusalCode};
use holdfast_node_transport::TransportError;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

const REVOKED: &str = "its certificate is revoked (listener.*.client_crl)";

pub(crate) fn revoked() -> ProviderReason {
    ProviderReason::failure("tls", RefusalCode::Tls, REVOKED)
}

/// `None`: the client has closed the connection.
pub(crate) fn of_transport(error: &TransportError) -> Option<ProviderReason> {
    Some(match error {
        TransportError::Closed => return None,
        TransportError::Proxy(error) => ProviderReason::failure(
            "proxy",
            RefusalCause::setting("listener.*.proxy_from"),
            format!("{error} (listener.*.proxy_from)"),
        ),
        TransportError::Tls(error @ Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            ProviderReason::failure("tls", RefusalCode::WrongListener, of_tls(error))
        }
        TransportError::Tls(error) => ProviderReason::failure("tls", RefusalCode::Tls, of_tls(error)),
        TransportError::TooLong => {
            ProviderReason::failure("tls", RefusalCode::Protocol, format!("{error}; this limit is fixed"))
        }
        TransportError::Refused(error) if error.is_about_origin() => ProviderReason::failure(
            "websocket",
            RefusalCause::setting("listener.*.origins"),
            error.to_string(),
        ),
        TransportError::Refused(error) => {
            ProviderReason::failure("websocket", RefusalCode::WrongListener, error.to_string())
        }
        TransportError::Frame(error) => {
            ProviderReason::failure("websocket", RefusalCode::Protocol, error.to_string())
        }
    })
}

fn of_tls(error: &Error) -> String {
    use AlertDescription as Alert;
    match error {
        Error::InvalidCertificate(error) => of_certificate(error),
        Error::NoCertificatesPresented => {
            "the client has presented no certificate (listener.*.client_certificate)".to_owned()
        }
        Error::InvalidCertRevocationList(error) => {
            format!("the revocation list cannot be used: {error:?} (listener.*.client_crl)")
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the client does not speak TLS, which this port requires (listener.*.kind)".to_owned()
        }
        Error::AlertReceived(
            alert @ (Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::CertificateExpired),
        ) => {
            format!(
                "the client rejects the certificate of this node; check its CA file and the host name: {alert:?}"
            )
        }
        Error::PeerIncompatible(error) => {
            format!(
                "the TLS version or cipher suites of the client are too old, or it cannot use the key type of tls.cert: {error:?}"
            )
        }
        _ => format!("TLS has failed: {error}"),
    }
}

fn of_certificate(error: &CertificateError) -> String {
    use CertificateError as Fault;
    let reason = match error {
        Fault::UnknownIssuer => {
            "no CA in listener.*.client_ca has signed its certificate with SHA-256 or better"
        }
        Fault::Expired | Fault::ExpiredContext { .. } => "its certificate has expired; it needs a new one",
        Fault::NotValidYet | Fault::NotValidYetContext { .. } => {
            "its certificate is not valid yet; check the clocks"
        }
        Fault::Revoked => REVOKED,
        Fault::UnknownRevocationStatus => {
            "listener.*.client_crl has no revocation list signed by the issuer of its certificate"
        }
        Fault::BadSignature => {
            "a signature is wrong: its key does not match its certificate or listener.*.client_ca, or is RSA below 2048 bits"
        }
        Fault::ApplicationVerificationFailure => {
            "its CA in listener.*.client_ca has name constraints, so it needs an X.509 version 3 client certificate"
        }
        Fault::UnsupportedSignatureAlgorithmContext { .. } => {
            "its certificate has a weak or unknown signature, such as SHA-1; it needs a new one"
        }
        Fault::UnhandledCriticalExtension => {
            "its certificate, or that of an intermediate CA, has a critical certificate policy or another critical extension that Holdfast \
            cannot check; issue it again without the flag `critical`, or add that intermediate CA to listener.*.client_ca"
        }
        _ => return format!("its certificate cannot be used: {error} (listener.*.client_ca)"),
    };
    reason.to_owned()
}
