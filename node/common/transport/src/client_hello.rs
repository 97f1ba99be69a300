//! The record size that a ClientHello asks for. rustls ignores both extensions, and does not show them.

use std::task::Poll;

const HANDSHAKE: u8 = 22;
/// RFC 6066, section 4.
const MAX_FRAGMENT_LENGTH: [u8; 2] = [0, 1];
/// RFC 8449, section 4.
const RECORD_SIZE_LIMIT: [u8; 2] = [0, 28];

/// The largest record that the client accepts, in bytes. `None`: any, or the bytes are no ClientHello, which rustls then says.
pub(super) fn record_bytes_max(mut received: &[u8]) -> Poll<Option<usize>> {
    let mut message = Vec::new();
    while received.first().is_none_or(|kind| *kind == HANDSHAKE) {
        let Some(fragment) = take_vector(&mut received, 3, 2) else { return Poll::Pending };
        message.extend_from_slice(fragment);
        if let Some(hello) = take_vector(&mut &message[..], 1, 3) {
            return Poll::Ready(smallest_limit(hello));
        }
    }
    Poll::Ready(None)
}

/// RFC 8446, 4.1.2.
fn smallest_limit(mut hello: &[u8]) -> Option<usize> {
    let _session_id = take_vector(&mut hello, 2 + 32, 1)?;
    let _cipher_suites = take_vector(&mut hello, 0, 2)?;
    let _compression_methods = take_vector(&mut hello, 0, 1)?;
    let mut rest = take_vector(&mut hello, 0, 2)?;
    let extensions = std::iter::from_fn(|| Some((*rest.first_chunk()?, take_vector(&mut rest, 2, 2)?)));
    let limits = extensions.filter_map(|extension| match extension {
        (MAX_FRAGMENT_LENGTH, &[code @ 1..=4]) => Some(256 << code),
        (RECORD_SIZE_LIMIT, &[high, low]) => Some(u16::from_be_bytes([high, low]).into()),
        _ => None,
    });
    limits.filter(|bytes| (64..16_384).contains(bytes)).min()
}

/// Takes `skipped` bytes, a length of `length_bytes`, and then that many bytes, which it returns.
fn take_vector<'a>(bytes: &mut &'a [u8], skipped: usize, length_bytes: usize) -> Option<&'a [u8]> {
    let length = &bytes.split_off(..skipped + length_bytes)?[skipped..];
    bytes.split_off(..length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(extensions: &[u8], fragment_bytes: usize) -> Vec<u8> {
        let hello = [&[3; 34][..], &[0, 0, 2, 0x13, 1, 1, 0, 0, extensions.len() as u8], extensions].concat();
        let message = [&[1, 0, 0, hello.len() as u8][..], &hello].concat();
        message
            .chunks(fragment_bytes)
            .flat_map(|part| [&[22, 3, 1, 0, part.len() as u8], part].concat())
            .collect()
    }

    #[test]
    fn the_smaller_limit_counts_in_whatever_pieces_the_hello_comes() {
        let both = [0, 1, 0, 1, 2, 0, 28, 0, 2, 2, 88];
        for (extensions, limit) in [
            (&both[..5], Some(1_024)),
            (&both, Some(600)),
            (&[0, 28, 0, 2, 64, 1], None),
            (&[0, 1, 0, 1, 99], None),
        ] {
            for bytes in [records(extensions, 3), records(extensions, 200)] {
                assert!((0..bytes.len()).all(|end| record_bytes_max(&bytes[..end]).is_pending()));
                assert_eq!(record_bytes_max(&bytes), Poll::Ready(limit));
            }
        }
        assert_eq!(record_bytes_max(&[0x10]), Poll::Ready(None));
    }
}
