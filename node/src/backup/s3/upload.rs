//! A multipart upload. The object appears, or replaces an older one, only when the upload is completed.

use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_smithy_xml::decode::{Document, try_data};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};
use rusty_s3::S3Action;
use ureq::SendBody;

use super::client::{Client, SIGNATURE_TIME};
use super::completion::{Completion, MARK_HEADER};
use super::http::{CONNECT_MAX, Failure, TRANSFER_MAX, successful, text_of};
use super::object::Object;
use super::part_size::{PARTS_MAX, PLANNED_PARTS, PartSize};
use crate::backup::interrupt;

/// The slowest link for which a large part gets enough time.
const BYTES_PER_SECOND_MIN: usize = 64 << 10;

/// An upload that is cancelled when it is dropped.
pub(in crate::backup) struct Upload<'a> {
    client: Client,
    /// `None`: it is complete.
    id: Option<String>,
    /// Tells the object of this upload from others of its name.
    mark: String,
    part_size: PartSize,
    etags: Vec<String>,
    part: Vec<u8>,
    /// Counts the bytes while they leave, so that a slow part is not taken for a standstill.
    sent_bytes: &'a AtomicU64,
}

impl<'a> Upload<'a> {
    pub(in crate::backup) fn begin(
        object: &Object,
        part_size: PartSize,
        sent_bytes: &'a AtomicU64,
    ) -> io::Result<Self> {
        let client = Client::new(object)?;
        let random =
            getrandom::u64().map_err(|_| io::Error::other("the system's random number generator failed"))?;
        let mark = format!("{random:016x}");
        let id = client.retry(|| {
            let credentials = client.keys.current()?;
            let mut action = client.bucket.create_multipart_upload(Some(&credentials), &client.key);
            action.headers_mut().insert(MARK_HEADER, mark.as_str());
            let request = client.agent.post(action.sign(SIGNATURE_TIME).as_str()).header(MARK_HEADER, &mark);
            let text = text_of(successful(request.send(""))?)?;
            upload_id(&text).ok_or_else(|| Failure::permanent("its response is not that of S3"))
        })?;
        let (spare_client, upload_id) = (client.clone(), id.clone());
        interrupt::when_abandoned(move || cancel(&spare_client, &upload_id));
        Ok(Self { client, id: Some(id), mark, part_size, etags: Vec::new(), part: Vec::new(), sent_bytes })
    }

    fn part_bytes(&self) -> usize {
        self.part_size.bytes_after(self.etags.len())
    }

    fn send_part(&mut self) -> io::Result<()> {
        let count = self.etags.len() + 1;
        let number = u16::try_from(count).ok().filter(|_| count <= PARTS_MAX).ok_or_else(|| {
            io::Error::other(format!(
                "the archive needs more than {PARTS_MAX} parts; name a larger --part-size"
            ))
        })?;
        // The store checks the part with it, and a bucket with Object Lock demands it.
        let digest = BASE64_STANDARD.encode(Md5::digest(&self.part));
        let etag = self.client.retry(|| {
            self.put_part(number, &digest).map_err(|mut failure| {
                if count == PLANNED_PARTS + 1 && !failure.is_transient {
                    let advice =
                        format!("; if the store takes only {PLANNED_PARTS} parts, name a larger --part-size");
                    failure.cause.push_str(&advice);
                }
                failure
            })
        })?;
        self.etags.push(etag);
        self.part.clear();
        Ok(())
    }

    /// One attempt. Returns the ETag of the part.
    fn put_part(&self, number: u16, digest: &str) -> Result<String, Failure> {
        let Client { agent, bucket, keys, key } = &self.client;
        let credentials = keys.current()?;
        let mut action =
            bucket.upload_part(Some(&credentials), key, number, self.id.as_deref().unwrap_or_default());
        action.headers_mut().insert("content-md5", digest);
        let send_max = TRANSFER_MAX.max(Duration::from_secs((self.part.len() / BYTES_PER_SECOND_MIN) as u64));
        let request = agent
            .put(action.sign(SIGNATURE_TIME).as_str())
            .header("content-md5", digest)
            .header("content-length", self.part.len())
            .config()
            .timeout_send_body(Some(send_max))
            .build();
        let mut body = CountedBody { rest: &self.part, sent_bytes: self.sent_bytes };
        let response = successful(request.send(SendBody::from_reader(&mut body)))?;
        let etag = response.headers().get("etag").and_then(|etag| etag.to_str().ok());
        etag.map(str::to_owned)
            .ok_or_else(|| Failure { cause: "its response has no ETag".to_owned(), is_transient: false })
    }

    pub(in crate::backup) fn complete(mut self) -> io::Result<()> {
        self.send_part()?;
        let upload_id = self.id.as_deref().unwrap_or_default();
        Completion { client: &self.client, upload_id, mark: &self.mark, etags: &self.etags }.run()?;
        self.id = None;
        Ok(())
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full part waits for the next byte, so the last one is never empty.
        if self.part.len() == self.part_bytes() {
            self.send_part()?;
        }
        let part_bytes = self.part_bytes();
        if self.part.capacity() < part_bytes {
            // A vector that grows needs its old and its new buffer at once.
            self.part = Vec::new();
            self.part
                .try_reserve_exact(part_bytes)
                .map_err(|_| io::Error::other("there is no memory for a part; name a smaller --part-size"))?;
        }
        let count = bytes.len().min(part_bytes - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            cancel(&self.client, id);
        }
    }
}

/// The id in the answer that begins an upload. Any namespace or none will do: Backblaze B2 has left it out.
fn upload_id(xml: &str) -> Option<String> {
    let mut document = Document::new(xml);
    let mut result = document.root_element().ok()?;
    while let Some(mut field) = result.next_tag() {
        if field.start_el().local() == "UploadId" {
            return try_data(&mut field).ok().map(String::from).filter(|id| !id.is_empty());
        }
    }
    None
}

fn cancel(Client { agent, bucket, keys, key }: &Client, id: &str) {
    let Ok(credentials) = keys.current() else { return };
    let url = bucket.abort_multipart_upload(Some(&credentials), key, id).sign(SIGNATURE_TIME);
    // A silent store must not delay the report of the failure.
    let request = agent.delete(url.as_str()).config().timeout_global(Some(CONNECT_MAX)).build();
    // If this fails too, the parts stay invisible until a rule of the bucket removes them.
    let _ = request.call();
}

/// The bytes of a part, which are counted as they are read.
struct CountedBody<'a> {
    rest: &'a [u8],
    sent_bytes: &'a AtomicU64,
}

impl Read for CountedBody<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.rest.read(buffer)?;
        self.sent_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_an_upload_is_read_with_and_without_the_namespace() {
        let answer = |attributes: &str, id: &str| {
            let result = "InitiateMultipartUploadResult";
            format!(
                "<?xml version=\"1.0\"?>\n<{result}{attributes}>\n <Key>k</Key>\n <UploadId>{id}</UploadId></{result}>"
            )
        };
        for attributes in ["", " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\""] {
            assert_eq!(upload_id(&answer(attributes, "a&amp;b")).as_deref(), Some("a&b"));
        }
        for foreign in ["", "{}", "<html><p>Welcome</p></html>", &answer("", "")] {
            assert_eq!(upload_id(foreign), None, "{foreign}");
        }
    }
}
