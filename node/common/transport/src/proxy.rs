//! PROXY protocol, versions 1 and 2: a load balancer sends the address of the client before the client's own bytes.

use std::borrow::Cow;
use std::net::SocketAddr;

use holdfast_node_access::ClientCertificate;
use holdfast_node_base::characters::has_disallowed;
use ppp::{v1, v2};

/// Longest header that is read, in bytes. Additional fields of version 2 count.
pub(super) const HEADER_BYTES_MAX: usize = 1_024;
/// Longest header of version 1, in bytes, with its line end.
const V1_BYTES_MAX: usize = 107;
const V1_START: &[u8] = b"PROXY ";
/// Bytes of a header of version 2 before its addresses.
const V2_FIXED: usize = 16;
/// Version 2 with the command LOCAL: a health check of the load balancer.
const V2_LOCAL: u8 = 0x20;
/// `PP2_CLIENT_SSL`: the client uses TLS.
const CLIENT_SSL: u8 = 0b001;
/// `PP2_CLIENT_CERT_CONN` and `PP2_CLIENT_CERT_SESS`: it has shown a certificate, on this connection or in a resumed session.
const CLIENT_CERTIFICATE: u8 = 0b110;
/// The end of the year 9999 in ms since 1970, which stands for an unknown expiry. RFC 5280, 4.1.2.5.
const NO_EXPIRY: u64 = 253_402_300_799_000;

/// A whole header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// Length in bytes. The client's own bytes follow.
    pub(super) len: usize,
    /// Address of the client. `None`: the load balancer speaks for itself (`LOCAL`, `UNKNOWN`), so the address of the
    /// socket holds.
    pub(super) client: Option<SocketAddr>,
}

/// The bytes are no PROXY header, or one that is too long or of an unknown kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no valid PROXY header")]
pub struct InvalidHeader;

/// Reads the header at the start of `bytes`. `None`: it is not complete yet.
///
/// # Errors
/// [`InvalidHeader`] as soon as `bytes` cannot become a header. The caller must close the connection.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<Header>, InvalidHeader> {
    if bytes.starts_with(V1_START) {
        parse_v1(bytes)
    } else if V1_START.starts_with(bytes) {
        Ok(None)
    } else {
        parse_v2(bytes)
    }
}

fn parse_v1(bytes: &[u8]) -> Result<Option<Header>, InvalidHeader> {
    // `ppp` gets only whole lines, because it takes one that is cut inside an address for invalid.
    let line = &bytes[..bytes.len().min(V1_BYTES_MAX)];
    let Some(end) = line.windows(2).position(|pair| pair == b"\r\n") else {
        return if line.len() < V1_BYTES_MAX { Ok(None) } else { Err(InvalidHeader) };
    };
    let len = end + 2;
    // The rest of such a line has no meaning. `ppp` refuses it if it has the addresses that the specification shows there.
    if line.starts_with(b"PROXY UNKNOWN ") {
        return Ok(Some(Header { len, client: None }));
    }
    let client = match v1::Header::try_from(&line[..len]).map_err(|_| InvalidHeader)?.addresses {
        v1::Addresses::Unknown => None,
        v1::Addresses::Tcp4(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Tcp6(ends) => Some((ends.source_address.to_canonical(), ends.source_port).into()),
    };
    Ok(Some(Header { len, client }))
}

fn parse_v2(bytes: &[u8]) -> Result<Option<Header>, InvalidHeader> {
    // The family of such a header is ignored (section 2.2). `ppp` refuses it without the addresses of that family.
    if let Some(&[V2_LOCAL, _, high, low, ..]) = bytes.strip_prefix(v2::PROTOCOL_PREFIX) {
        let len = V2_FIXED + usize::from(u16::from_be_bytes([high, low]));
        if len > HEADER_BYTES_MAX {
            return Err(InvalidHeader);
        }
        return Ok((bytes.len() >= len).then_some(Header { len, client: None }));
    }
    let header = match v2::Header::try_from(bytes) {
        Ok(header) if header.len() <= HEADER_BYTES_MAX => header,
        Err(v2::ParseError::Incomplete(_)) => return Ok(None),
        Err(v2::ParseError::Partial(_, length)) if V2_FIXED + length <= HEADER_BYTES_MAX => return Ok(None),
        _ => return Err(InvalidHeader),
    };
    let client = match (header.protocol, header.addresses) {
        (v2::Protocol::Unspecified, v2::Addresses::Unspecified) => None,
        (v2::Protocol::Stream, v2::Addresses::Unix(_)) => None,
        (v2::Protocol::Stream, v2::Addresses::IPv4(ends)) => {
            Some((ends.source_address, ends.source_port).into())
        }
        (v2::Protocol::Stream, v2::Addresses::IPv6(ends)) => {
            Some((ends.source_address.to_canonical(), ends.source_port).into())
        }
        _ => return Err(InvalidHeader),
    };
    Ok(Some(Header { len: header.len(), client }))
}

/// The client certificate that a whole header vouches for. `None` in any doubt, so that the client has no identity.
pub(super) fn verified_certificate(header: &[u8]) -> Option<ClientCertificate> {
    // Only a header that names a client can vouch for one.
    parse_v2(header).ok()??.client?;
    let header = v2::Header::try_from(header).ok()?;
    let ssl = only_field(header.tlv_bytes(), v2::Type::SSL)?;
    let (flags, rest) = ssl.split_first()?;
    let (verify_error, fields) = rest.split_first_chunk::<4>()?;
    // The error alone proves nothing: there is none for a client without a certificate.
    let has_certificate = flags & CLIENT_SSL != 0 && flags & CLIENT_CERTIFICATE != 0;
    if !has_certificate || *verify_error != [0; 4] {
        return None;
    }
    let name = only_field(fields, v2::Type::SSLCommonName)?;
    let name = str::from_utf8(&name).ok()?;
    let is_usable = !name.is_empty() && !has_disallowed(name);
    is_usable.then(|| ClientCertificate {
        names: vec![Some(name.into())],
        serial: Box::default(),
        expires_at: NO_EXPIRY,
    })
}

/// The value of one type in a list of type-length-value fields. `None`: it is missing or repeated, or the list is cut short.
fn only_field(fields: &[u8], wanted: v2::Type) -> Option<Cow<'_, [u8]>> {
    let mut found = None;
    for field in v2::TypeLengthValues::from(fields) {
        let field = field.ok()?;
        if field.kind == u8::from(wanted) && found.replace(field.value).is_some() {
            return None;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v2(command: u8, family: u8, addresses: &[u8]) -> Vec<u8> {
        let len = u16::try_from(addresses.len()).expect("short").to_be_bytes();
        [v2::PROTOCOL_PREFIX, &[command, family], &len, addresses].concat()
    }

    fn client(bytes: &[u8]) -> Result<Option<String>, InvalidHeader> {
        let header = parse(bytes)?.expect("it is whole");
        assert_eq!(header.len, bytes.len());
        Ok(header.client.map(|client| client.to_string()))
    }

    #[test]
    fn both_versions_name_the_client() {
        let v4 =
            [&[203, 0, 113, 7, 10, 0, 0, 1][..], &56_324_u16.to_be_bytes(), &443_u16.to_be_bytes()].concat();
        let v6 =
            [&[0x20, 1, 0xd, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9][..], &[0; 16], &[0, 7, 1, 0]].concat();
        for (bytes, expected) in [
            (b"PROXY TCP4 203.0.113.7 10.0.0.1 56324 443\r\n".to_vec(), Some("203.0.113.7:56324")),
            (b"PROXY TCP6 2001:db8::9 ::1 7 443\r\n".to_vec(), Some("[2001:db8::9]:7")),
            (b"PROXY TCP6 ::ffff:203.0.113.7 ::1 7 443\r\n".to_vec(), Some("203.0.113.7:7")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN anything at all\r\n".to_vec(), None),
            (b"PROXY UNKNOWN ffff::1 ffff::2 65535 65535\r\n".to_vec(), None),
            (v2(0x21, 0x11, &v4), Some("203.0.113.7:56324")),
            (v2(0x21, 0x21, &v6), Some("[2001:db8::9]:7")),
            // Additional fields are skipped.
            (v2(0x21, 0x11, &[&v4[..], &[4, 0, 1, 0]].concat()), Some("203.0.113.7:56324")),
            (v2(0x20, 0x00, b""), None),
            (v2(0x20, 0x11, &v4), None),
            (v2(0x20, 0x11, b""), None),
            (v2(0x20, 0xff, b""), None),
            (v2(0x21, 0x00, b""), None),
        ] {
            assert_eq!(client(&bytes), Ok(expected.map(str::to_owned)), "{}", bytes.escape_ascii());
            for cut in 0..bytes.len() {
                assert_eq!(parse(&bytes[..cut]), Ok(None), "{cut} of {}", bytes.escape_ascii());
            }
            let followed = [&bytes[..], b"\x10\x0c\0\x04MQTT"].concat();
            assert_eq!(parse(&followed).map(|header| header.map(|header| header.len)), Ok(Some(bytes.len())));
        }
    }

    #[test]
    fn other_bytes_are_refused_as_soon_as_they_differ() {
        let long = [&b"PROXY TCP4 "[..], &[b'1'; 200]].concat();
        for bytes in [
            &b"\x10\x0c\0\x04MQTT"[..],
            b"PROXZ",
            b"\r\n\r\n\0\r\nQUIT\r",
            b"PROXY TCP4 203.0.113.7 10.0.0.1 56324\r\n",
            b"PROXY TCP4 203.0.113.7 10.0.0.1 70000 443\r\n",
            b"PROXY TCP4 2001:db8::9 ::1 7 443\r\n",
            b"PROXY TCP4  203.0.113.7 10.0.0.1 1 2\r\n",
            b"PROXY UDP4 203.0.113.7 10.0.0.1 1 2\r\n",
            &long,
            &v2(0x31, 0x11, &[0; 12]),
            &v2(0x22, 0x11, &[0; 12]),
            &v2(0x20, 0x00, &[0; HEADER_BYTES_MAX]),
            &v2(0x21, 0x12, &[0; 12]),
            &v2(0x21, 0x11, &[0; 11]),
            &v2(0x21, 0x21, &[0; 35]),
            &v2(0x21, 0x11, &[0; HEADER_BYTES_MAX]),
            &v2(0x21, 0x11, &[0; HEADER_BYTES_MAX])[..V2_FIXED],
            b"PROXY TCP4 203.0.113.7 10.0.0.1 1 2 \n\r\n",
        ] {
            assert_eq!(parse(bytes), Err(InvalidHeader), "{}", bytes.escape_ascii());
        }
    }
}
