//! A multipart upload. The object appears, or replaces an older one, only when the upload is completed.

use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};
use rusty_s3::S3Action;
use rusty_s3::actions::CreateMultipartUpload;

use super::client::{Client, Failure, SIGNATURE_TIME, error_code, successful, text_of};
use super::object::Object;

/// S3 takes 10,000 parts of at least 5 MiB. They double after so many, so that an archive of unknown size may have 1.5 TiB.
const PARTS_MAX: usize = 10_000;
const FIRST_PART_BYTES: usize = 5 << 20;
const PARTS_OF_ONE_SIZE: usize = 1_250;

/// An upload that is cancelled when it is dropped.
pub(in crate::backup) struct Upload {
    client: Client,
    /// `None`: it is complete.
    id: Option<String>,
    etags: Vec<String>,
    part: Vec<u8>,
}

impl Upload {
    pub(in crate::backup) fn begin(object: &Object) -> io::Result<Self> {
        let client = Client::new(object)?;
        let id = client.retry(|| {
            let url = client
                .bucket
                .create_multipart_upload(Some(&client.credentials), &client.key)
                .sign(SIGNATURE_TIME);
            let text = text_of(successful(client.agent.post(url.as_str()).send(""))?)?;
            let foreign =
                |_| Failure { cause: "its response is not that of S3".to_owned(), is_transient: false };
            Ok(CreateMultipartUpload::parse_response(&text).map_err(foreign)?.upload_id().to_owned())
        })?;
        Ok(Self { client, id: Some(id), etags: Vec::new(), part: Vec::new() })
    }

    fn part_bytes(&self) -> usize {
        FIRST_PART_BYTES << (self.etags.len() / PARTS_OF_ONE_SIZE)
    }

    fn send_part(&mut self) -> io::Result<()> {
        let Client { agent, bucket, credentials, key } = &self.client;
        let number =
            u16::try_from(self.etags.len() + 1).ok().filter(|number| usize::from(*number) <= PARTS_MAX);
        let number = number.ok_or_else(|| {
            io::Error::other("the archive is larger than 1.5 TiB; write it to standard output")
        })?;
        // The store checks the part with it, and a bucket with Object Lock demands it.
        let digest = BASE64_STANDARD.encode(Md5::digest(&self.part));
        let etag = self.client.retry(|| {
            let mut action =
                bucket.upload_part(Some(credentials), key, number, self.id.as_deref().unwrap_or_default());
            action.headers_mut().insert("content-md5", digest.as_str());
            let request = agent.put(action.sign(SIGNATURE_TIME).as_str()).header("content-md5", &digest);
            let response = successful(request.send(&self.part[..]))?;
            let etag = response.headers().get("etag").and_then(|etag| etag.to_str().ok());
            etag.map(str::to_owned)
                .ok_or_else(|| Failure { cause: "its response has no ETag".to_owned(), is_transient: false })
        })?;
        self.etags.push(etag);
        self.part.clear();
        Ok(())
    }

    pub(in crate::backup) fn complete(mut self) -> io::Result<()> {
        self.send_part()?;
        let Client { agent, bucket, credentials, key } = &self.client;
        self.client.retry(|| {
            let etags = self.etags.iter().map(String::as_str);
            let action = bucket.complete_multipart_upload(
                Some(credentials),
                key,
                self.id.as_deref().unwrap_or_default(),
                etags,
            );
            let url = action.sign(SIGNATURE_TIME);
            let body =
                action.body().map_err(|error| Failure { cause: error.to_string(), is_transient: false })?;
            let text =
                text_of(successful(agent.post(url.as_str()).content_type("application/xml").send(&body))?)?;
            // S3 sends the status 200 before it knows the result.
            if text.contains("<CompleteMultipartUploadResult") {
                return Ok(());
            }
            Err(Failure {
                cause: error_code(&text).unwrap_or_else(|| "it has not confirmed the upload".to_owned()),
                is_transient: true,
            })
        })?;
        self.id = None;
        Ok(())
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full part waits for the next byte, so the last one is never empty.
        if self.part.len() == self.part_bytes() {
            self.send_part()?;
        }
        let count = bytes.len().min(self.part_bytes() - self.part.len());
        self.part.extend(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Client { agent, bucket, credentials, key } = &self.client;
        if let Some(id) = &self.id {
            let url = bucket.abort_multipart_upload(Some(credentials), key, id).sign(SIGNATURE_TIME);
            // If this fails too, the parts stay invisible until a rule of the bucket removes them.
            let _ = agent.delete(url.as_str()).call();
        }
    }
}
