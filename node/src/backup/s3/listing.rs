//! Lists the objects in a folder of a bucket, page by page.

use std::io;

use aws_smithy_xml::decode::{Document, ScopedDecoder, try_data};
use holdfast_node_base::clock::parse_rfc_3339;
use rusty_s3::S3Action;

use super::client::{Client, SIGNATURE_TIME};
use super::http::{Failure, successful, text_of};
use super::object::Object;

/// Objects of a page, at most. With the longest keys, a page still fits the size limit of a response.
const PAGE_OBJECTS_MAX: usize = 500;

/// An object of a folder.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::backup) struct ListedObject {
    pub(in crate::backup) key: String,
    pub(in crate::backup) bytes: u64,
    /// Time of the upload, in ms since 1970.
    pub(in crate::backup) modified: u64,
}

struct Page {
    objects: Vec<ListedObject>,
    /// `None`: this page is the last.
    next_token: Option<String>,
}

/// The objects in `folder`, without those of its subfolders. Its key need not end with `/`.
pub(in crate::backup) fn list(folder: &Object) -> io::Result<Vec<ListedObject>> {
    let client = Client::new(folder)?;
    let prefix = if folder.is_folder() { folder.key.clone() } else { format!("{}/", folder.key) };
    let mut objects = Vec::new();
    let mut token = None;
    loop {
        let page = client.retry(|| request_page(&client, &prefix, token.as_deref()))?;
        // The web pages of stores create a folder as an empty object of its name.
        objects.extend(page.objects.into_iter().filter(|object| !object.key.ends_with('/')));
        if page.next_token.is_none() {
            return Ok(objects);
        }
        if page.next_token == token {
            return Err(io::Error::other("the store repeats a page of the list"));
        }
        token = page.next_token;
    }
}

fn request_page(client: &Client, prefix: &str, token: Option<&str>) -> Result<Page, Failure> {
    let credentials = client.keys.current()?;
    let mut action = client.bucket.list_objects_v2(Some(&credentials));
    // Stores disagree on how they encode a key as a URL, and agree on XML.
    action.query_mut().remove("encoding-type");
    action.with_prefix(prefix);
    action.with_delimiter("/");
    action.with_max_keys(PAGE_OBJECTS_MAX);
    if let Some(token) = token {
        action.with_continuation_token(token);
    }
    let text = text_of(successful(client.agent.get(action.sign(SIGNATURE_TIME).as_str()).call())?)?;
    parse_page(&text).ok_or_else(|| Failure::permanent("its response is no list of S3"))
}

/// Any namespace or none will do, as in the response that begins an upload.
fn parse_page(xml: &str) -> Option<Page> {
    let mut document = Document::new(xml);
    let mut result = document.root_element().ok()?;
    if !result.start_el().matches("ListBucketResult") {
        return None;
    }
    let mut objects = Vec::new();
    let mut is_truncated = false;
    let mut token = String::new();
    while let Some(mut field) = result.next_tag() {
        match field.start_el().local() {
            "Contents" => objects.push(parse_object(&mut field)?),
            "IsTruncated" => is_truncated = try_data(&mut field).ok()? == "true",
            "NextContinuationToken" => token = try_data(&mut field).ok()?.into_owned(),
            _ => {}
        }
    }
    // Such a list would lack its end, which has the newest backups.
    if is_truncated && token.is_empty() {
        return None;
    }
    Some(Page { objects, next_token: is_truncated.then_some(token) })
}

fn parse_object(contents: &mut ScopedDecoder<'_, '_>) -> Option<ListedObject> {
    let mut key = None;
    let mut bytes = None;
    let mut modified = None;
    while let Some(mut field) = contents.next_tag() {
        match field.start_el().local() {
            "Key" => key = Some(try_data(&mut field).ok()?.into_owned()),
            "Size" => bytes = try_data(&mut field).ok()?.parse().ok(),
            "LastModified" => modified = parse_rfc_3339(&try_data(&mut field).ok()?),
            _ => {}
        }
    }
    Some(ListedObject { key: key?, bytes: bytes?, modified: modified? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENTS: &str = "<Contents><Key>a&amp;b</Key><Owner><ID>1</ID></Owner><Size>7</Size>\
        <LastModified>1970-01-01T00:00:02.000Z</LastModified></Contents>";

    fn response(fields: &str) -> String {
        format!("<?xml version=\"1.0\"?>\n<ListBucketResult>{fields}</ListBucketResult>")
    }

    #[test]
    fn a_page_has_its_objects_and_a_token_only_if_it_is_truncated() {
        for (is_truncated, expected) in [(true, Some("next")), (false, None)] {
            let token = "<NextContinuationToken>next</NextContinuationToken>";
            let fields = format!("<IsTruncated>{is_truncated}</IsTruncated>{CONTENTS}{token}");
            let page = parse_page(&response(&fields)).unwrap();
            assert_eq!(page.objects, [ListedObject { key: "a&b".to_owned(), bytes: 7, modified: 2_000 }]);
            assert_eq!(page.next_token.as_deref(), expected);
        }
    }

    #[test]
    fn a_foreign_or_incomplete_response_is_not_taken_for_an_empty_folder() {
        let without_token = response("<IsTruncated>true</IsTruncated>");
        let without_size = response("<Contents><Key>a</Key></Contents>");
        for text in ["", "{}", "<html><p>Welcome</p></html>", &without_token, &without_size] {
            assert!(parse_page(text).is_none(), "{text}");
        }
    }
}
