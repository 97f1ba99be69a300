//! Stream of a backup: a line of JSON that names the node, records, and an end mark.
//!
//! | bytes | field |
//! | --- | --- |
//! | 1 | space: 1 entry, 2 meta, 3 state; 0: end of the stream, nothing follows |
//! | 4 | length of the key, little-endian |
//! | 4 | length of the value, little-endian |
//! | | key, value |

use std::io::{self, BufRead, BufReader, Read};

use holdfast_cluster::{FORMAT, Identity};
use holdfast_log::Space;

/// Bytes of a key or a value, at most. An entry is far below it.
const FIELD_BYTES_MAX: u32 = 1 << 30;
/// Bytes of the first line, at most.
const HEADER_BYTES_MAX: u64 = 1024 * 1024;
/// Each space that is copied, with its number.
const SPACES: [(u8, Space); 3] = [(1, Space::Entry), (2, Space::Meta), (3, Space::State)];
const END: u8 = 0;

/// Space, key and value of a record.
pub type Record = (Space, Vec<u8>, Vec<u8>);

/// The first line: the node whose groups are copied.
pub(super) fn encode_header(node: &Identity) -> Vec<u8> {
    let mut line = serde_json::to_vec(node).expect("plain fields");
    line.push(b'\n');
    line
}

/// Adds a record to `out`.
pub(super) fn encode(space: Space, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    let number = SPACES.iter().find(|(_, known)| *known == space).expect("only these are copied").0;
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("a record is small").to_le_bytes();
    out.push(number);
    out.extend(length(key));
    out.extend(length(value));
    out.extend(key);
    out.extend(value);
}

/// Adds the end mark to `out`.
pub(super) fn encode_end(out: &mut Vec<u8>) {
    out.push(END);
}

/// Reads a stream.
pub struct RecordReader<R> {
    /// The node whose groups it has.
    pub header: Identity,
    input: BufReader<R>,
}

impl<R: Read> RecordReader<R> {
    /// Reads the first line.
    ///
    /// # Errors
    /// [`io::Error`] if it is missing, or of another version.
    pub fn open(input: R) -> io::Result<Self> {
        let mut input = BufReader::with_capacity(1 << 18, input);
        Ok(Self { header: read_header(&mut input)?, input })
    }

    /// The next record; `None` after the last one.
    ///
    /// # Errors
    /// [`io::Error`] if the stream ends without its end mark, or is damaged.
    pub fn read(&mut self) -> io::Result<Option<Record>> {
        read_record(&mut self.input)
    }
}

/// Reads the line that names a node.
pub(super) fn read_header(input: &mut impl BufRead) -> io::Result<Identity> {
    let mut line = Vec::new();
    input.take(HEADER_BYTES_MAX).read_until(b'\n', &mut line)?;
    let header: Identity = serde_json::from_slice(&line)?;
    if header.format != FORMAT {
        let text = format!("the node has layout {}, and this binary layout {FORMAT}", header.format);
        return Err(io::Error::other(text));
    }
    Ok(header)
}

/// Reads a record; `None`: the end mark.
pub(super) fn read_record(input: &mut impl Read) -> io::Result<Option<Record>> {
    let [number] = read_array(input)?;
    if number == END {
        return Ok(None);
    }
    let space = SPACES.iter().find(|(known, _)| *known == number);
    let space = space.ok_or_else(|| io::Error::other("a record of an unknown kind"))?.1;
    let key_bytes = u32::from_le_bytes(read_array(input)?);
    let value_bytes = u32::from_le_bytes(read_array(input)?);
    Ok(Some((space, read_field(input, key_bytes)?, read_field(input, value_bytes)?)))
}

fn read_array<const BYTES: usize>(input: &mut impl Read) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_field(input: &mut impl Read, length: u32) -> io::Result<Vec<u8>> {
    if length > FIELD_BYTES_MAX {
        return Err(io::Error::other("a record is too long"));
    }
    let mut bytes = Vec::new();
    input.take(length.into()).read_to_end(&mut bytes)?;
    if bytes.len() == length as usize { Ok(bytes) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_read_back_and_one_that_is_cut_short_is_an_error() {
        let identity = Identity {
            format: FORMAT,
            cluster_id: "reef".to_owned(),
            node_id: 3,
            node_uuid: "kelp".to_owned(),
            partitions: 4,
            session_groups: 2,
            routing_rules: vec!["device/+".to_owned()],
            former_cluster_ids: Vec::new(),
            lost_nodes: Vec::new(),
            sealed: Vec::new(),
        };
        let records =
            [(Space::Meta, &b"a"[..], &b"1"[..]), (Space::Entry, b"b", b""), (Space::State, b"", b"3")];
        let mut bytes = encode_header(&identity);
        records.iter().for_each(|(space, key, value)| encode(*space, key, value, &mut bytes));
        encode_end(&mut bytes);
        let mut reader = RecordReader::open(&*bytes).expect("a header");
        assert_eq!(reader.header, identity);
        for (space, key, value) in records {
            assert_eq!(reader.read().expect("a record"), Some((space, key.to_vec(), value.to_vec())));
        }
        assert_eq!(reader.read().expect("the end"), None);
        for cut in 0..bytes.len() {
            let read = RecordReader::open(&bytes[..cut]).and_then(|mut reader| {
                while reader.read()?.is_some() {}
                Ok(())
            });
            assert!(read.is_err(), "cut at {cut}");
        }
    }
}
