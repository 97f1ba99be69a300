//! A backup as one stream. It names no files, so none can leave the directory of a restore.
//!
//! It is one frame of Zstandard with a checksum. The frame has the line [`MAGIC`], the records and the end mark of `stream`, and
//! last the line that names the node. That is written only when the copy is complete.

use std::io::{self, BufRead, BufReader, Read, Write};

use holdfast_cluster::Identity;
use zstd::stream::{Decoder, Encoder};

use super::stream::{Record, encode, encode_end, encode_header, read_header, read_record};

const MAGIC: &[u8; 18] = b"holdfast backup 1\n";
/// The first bytes of Zstandard. RFC 8878, 3.1.1.
const FRAME_MAGIC: [u8; 4] = [0x28, 0xB5, 0x2F, 0xFD];
/// The fastest level, because retention pauses while a backup runs.
const LEVEL: i32 = 1;

pub(super) struct ArchiveWriter<W: Write> {
    output: Encoder<'static, W>,
    buffer: Vec<u8>,
}

impl<W: Write> ArchiveWriter<W> {
    pub(super) fn new(output: W) -> io::Result<Self> {
        let mut output = Encoder::new(output, LEVEL)?;
        output.include_checksum(true)?;
        output.write_all(MAGIC)?;
        Ok(Self { output, buffer: Vec::new() })
    }

    pub(super) fn put(&mut self, (space, key, value): &Record) -> io::Result<()> {
        self.buffer.clear();
        encode(*space, key, value, &mut self.buffer);
        self.output.write_all(&self.buffer)
    }

    /// `node` is the one whose meta group was copied.
    pub(super) fn finish(mut self, node: &Identity) -> io::Result<W> {
        let mut end = Vec::new();
        encode_end(&mut end);
        end.extend(encode_header(node));
        self.output.write_all(&end)?;
        let mut output = self.output.finish()?;
        output.flush()?;
        Ok(output)
    }
}

/// What an archive has next.
pub(super) enum Item {
    Record(Record),
    /// The archive is whole. It names the node whose meta group was copied.
    End(Box<Identity>),
}

pub(super) struct ArchiveReader {
    input: Box<dyn BufRead>,
}

impl ArchiveReader {
    pub(super) fn open(mut input: impl Read + 'static) -> io::Result<Self> {
        let foreign = || {
            io::Error::other(
                "it is no archive of `holdfast backup`; unpack a tar file of a backup directory first",
            )
        };
        let mut start = [0; FRAME_MAGIC.len()];
        input.read_exact(&mut start).map_err(described)?;
        if start != FRAME_MAGIC {
            return Err(foreign());
        }
        let mut input = BufReader::with_capacity(1 << 18, Decoder::new(io::Cursor::new(start).chain(input))?);
        let mut magic = [0; MAGIC.len()];
        input.read_exact(&mut magic).map_err(described)?;
        if magic == *MAGIC { Ok(Self { input: Box::new(input) }) } else { Err(foreign()) }
    }

    /// A record counts only if [`Item::End`] follows, because the checksum comes last.
    pub(super) fn next(&mut self) -> io::Result<Item> {
        if let Some(record) = read_record(&mut self.input).map_err(described)? {
            return Ok(Item::Record(record));
        }
        let node = read_header(&mut self.input).map_err(described)?;
        if !self.input.fill_buf().map_err(described)?.is_empty() {
            return Err(described(io::Error::other("data follows its end")));
        }
        Ok(Item::End(Box::new(node)))
    }
}

/// The decoder reports damage with the kind `Other`. Errors of the source stay as they are.
fn described(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::other("the archive is cut short"),
        io::ErrorKind::Other | io::ErrorKind::InvalidData => {
            io::Error::other(format!("the archive is damaged: {error}"))
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::FORMAT;
    use holdfast_log::Space;

    use super::*;

    fn read(bytes: Vec<u8>) -> io::Result<(Vec<Record>, Identity)> {
        let (mut reader, mut records) = (ArchiveReader::open(io::Cursor::new(bytes))?, Vec::new());
        loop {
            match reader.next()? {
                Item::Record(record) => records.push(record),
                Item::End(node) => return Ok((records, *node)),
            }
        }
    }

    #[test]
    fn no_cut_no_flipped_bit_and_no_tail_changes_what_an_archive_gives() {
        let node = serde_json::json!({ "format": FORMAT, "cluster_id": "reef", "node_id": 3, "node_uuid": "kelp", "partitions": 4, "session_groups": 2 });
        let node: Identity = serde_json::from_value(node).unwrap();
        let records: Vec<Record> =
            (0..40).map(|number| (Space::Entry, vec![number], vec![number; 9])).collect();
        let mut writer = ArchiveWriter::new(Vec::new()).unwrap();
        records.iter().for_each(|record| writer.put(record).unwrap());
        let bytes = writer.finish(&node).unwrap();
        let whole = (records, node);
        assert_eq!(read(bytes.clone()).unwrap(), whole);
        assert!(read([&bytes[..], b"x"].concat()).is_err() && read(bytes.repeat(2)).is_err());
        for at in 0..bytes.len() {
            assert!(read(bytes[..at].to_vec()).is_err(), "cut at {at}");
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << (at % 8);
            // Some bits of a frame carry nothing.
            assert!(read(damaged).ok().is_none_or(|found| found == whole), "flipped in {at}");
        }
    }
}
