//! Completes a multipart upload, and finds out whether that has happened if the response is lost.
//!
//! A repeated completion may be refused, because the upload no longer exists. An object of that name proves nothing, because it may be
//! last night's. Its ETag cannot be predicted if the store encrypts. So each upload has a random mark in the metadata of its object.

use std::io;
use std::time::Duration;

use rusty_s3::S3Action;

use super::client::{Client, SIGNATURE_TIME};
use super::http::{Failure, error_code, successful, text_of};

/// The header with the mark.
pub(super) const MARK_HEADER: &str = "x-amz-meta-holdfast-upload";
/// Time limit of a request for the mark.
const LOOK_MAX: Duration = Duration::from_secs(30);

/// An upload that has all its parts.
pub(super) struct Completion<'a> {
    pub(super) client: &'a Client,
    pub(super) upload_id: &'a str,
    pub(super) mark: &'a str,
    pub(super) etags: &'a [String],
}

impl Completion<'_> {
    /// Succeeds if the store confirms the completion, or has the object of this upload.
    pub(super) fn run(&self) -> io::Result<()> {
        // Whether the store may have acted on a request, or may still be doing so.
        let mut is_in_doubt = false;
        self.client.retry(|| {
            let Err(Failure { mut cause, is_transient }) = self.request() else { return Ok(()) };
            is_in_doubt |= is_transient;
            match self.has_object() {
                Ok(true) => return Ok(()),
                Err(look) if is_in_doubt => cause.push_str(&format!(
                    "; the backup may be complete, but the object cannot be read ({}), so check it with `holdfast backup verify`",
                    look.cause
                )),
                Ok(false) | Err(_) => {}
            }
            Err(Failure { cause, is_transient: is_in_doubt })
        })
    }

    fn request(&self) -> Result<(), Failure> {
        let Client { agent, bucket, keys, key } = self.client;
        let credentials = keys.current()?;
        let etags = self.etags.iter().map(String::as_str);
        let action = bucket.complete_multipart_upload(Some(&credentials), key, self.upload_id, etags);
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
    }

    /// Whether the object under the key is that of this upload.
    fn has_object(&self) -> Result<bool, Failure> {
        let Client { agent, bucket, keys, key } = self.client;
        let credentials = keys.current()?;
        let url = bucket.head_object(Some(&credentials), key).sign(SIGNATURE_TIME);
        let response = agent.head(url.as_str()).config().timeout_global(Some(LOOK_MAX)).build().call()?;
        if response.status() == 404 {
            return Ok(false);
        }
        Ok(successful(Ok(response))?.headers().get(MARK_HEADER).is_some_and(|mark| mark == self.mark))
    }
}
