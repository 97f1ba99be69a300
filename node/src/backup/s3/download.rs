//! Reads an object, and continues where a connection has broken.

use std::io::{self, Read};

use rusty_s3::S3Action;
use ureq::BodyReader;

use super::client::{Client, SIGNATURE_TIME};
use super::http::{Failure, successful};
use super::object::Object;

pub(in crate::backup) struct Download {
    client: Client,
    progress: Progress,
}

#[derive(Default)]
struct Progress {
    /// `None`: the next read makes a request.
    body: Option<BodyReader<'static>>,
    offset: u64,
    /// The version that is being read. The next backup may replace the object meanwhile.
    etag: Option<String>,
}

impl Download {
    pub(in crate::backup) fn begin(object: &Object) -> io::Result<Self> {
        if object.is_folder() {
            return Err(io::Error::other("this is a folder; name one archive in it"));
        }
        Ok(Self { client: Client::new(object)?, progress: Progress::default() })
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self { client, progress } = self;
        client.retry(|| {
            let mut body = progress.body.take().map_or_else(|| progress.request(client), Ok)?;
            let count = body
                .read(buffer)
                .map_err(|error| Failure { cause: error.to_string(), is_transient: true })?;
            progress.offset += count as u64;
            progress.body = Some(body);
            Ok(count)
        })
    }
}

impl Progress {
    fn request(&mut self, client: &Client) -> Result<BodyReader<'static>, Failure> {
        let credentials = client.keys.current()?;
        let url = client.bucket.get_object(Some(&credentials), &client.key).sign(SIGNATURE_TIME);
        let mut request = client.agent.get(url.as_str());
        if self.offset > 0 {
            request = request.header("range", format!("bytes={}-", self.offset));
        }
        let response = successful(request.call())?;
        let etag = response.headers().get("etag").and_then(|etag| etag.to_str().ok()).map(str::to_owned);
        if self.offset > 0 && (etag != self.etag || response.status() != 206) {
            return Err(Failure {
                cause: "the object was replaced, or the store cannot continue a download".to_owned(),
                is_transient: false,
            });
        }
        self.etag = etag;
        Ok(response.into_body().into_reader())
    }
}
