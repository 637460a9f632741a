//! The requests of S3 Object Lock and versioning, which the S3 library lacks. It still signs them.
//!
//! Amazon refuses a locked upload and a change of a retention without a checksum, where test servers accept them. Every request with
//! a body therefore has `Content-MD5`, which all services know.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat};
use config::Bucket;
use http::{HeaderValue, Method, StatusCode};
use md5::Digest;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{ClientOptions, HttpClient, HttpConnector, HttpRequest, HttpRequestBody};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::Url;
use world::World;

use super::{Connector, Credentials, RETRIES_MAX};

/// Not even the account's root user can lift it. Any user with one more permission can lift `GOVERNANCE`.
const MODE: &str = "COMPLIANCE";
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A request has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The service has responded with an error.
    #[error("{code} ({message})")]
    Refused {
        /// S3's error code.
        code: String,
        /// Its explanation.
        message: String,
    },
    /// No valid response has arrived.
    #[error("{0}")]
    Failed(String),
}

impl RequestError {
    fn failed(error: impl std::fmt::Display) -> RequestError {
        RequestError::Failed(error.to_string())
    }
}

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectVersion {
    /// Its path below the address.
    pub path: String,
    /// Its version id.
    pub version: String,
    /// Its size.
    pub size_bytes: u64,
    /// The time of its upload by the service's clock, in seconds since 1970.
    pub modified: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ErrorDocument {
    code: String,
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct LockConfiguration {
    object_lock_enabled: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VersionPage {
    is_truncated: bool,
    next_key_marker: String,
    next_version_id_marker: String,
    version: Vec<ListedVersion>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedVersion {
    key: String,
    version_id: String,
    size: u64,
    last_modified: String,
}

/// A bucket, or a folder in one.
pub struct VersionedBucket {
    world: World,
    client: HttpClient,
    credential: AwsCredential,
    region: String,
    /// The bucket, addressed by path.
    url: Url,
    /// The folder with its final slash, or nothing.
    prefix: String,
}

fn format_time(seconds: i64) -> String {
    DateTime::from_timestamp(seconds, 0).unwrap_or_default().to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn parse<T: DeserializeOwned>(document: &[u8]) -> Result<T, RequestError> {
    quick_xml::de::from_reader(document)
        .map_err(|error| RequestError::Failed(format!("the response is invalid: {error}")))
}

impl VersionedBucket {
    /// Makes no network calls.
    pub fn open(world: &World, bucket: &Bucket, credentials: &Credentials) -> Result<VersionedBucket, RequestError> {
        let Credentials { key, secret, session_token, region } = credentials.clone();
        let endpoint = bucket.endpoint.clone().unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        Ok(VersionedBucket {
            world: world.clone(),
            client: Connector(world.clone()).connect(&ClientOptions::default()).map_err(RequestError::failed)?,
            credential: AwsCredential { key_id: key, secret_key: secret, token: session_token },
            region,
            url: format!("{}/{}", endpoint.trim_end_matches('/'), bucket.name).parse().map_err(RequestError::failed)?,
            prefix: bucket.folders.iter().map(|folder| format!("{folder}/")).collect(),
        })
    }

    fn describe(
        &self,
        method: Method,
        path: Option<&str>,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<HttpRequest, RequestError> {
        let mut url = self.url.clone();
        if let (Some(path), Ok(mut segments)) = (path, url.path_segments_mut()) {
            segments.extend(format!("{}{path}", self.prefix).split('/'));
        }
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let mut request = http::Request::builder().method(&method).uri(url.as_str());
        if method == Method::PUT {
            request = request
                .header("content-md5", STANDARD.encode(md5::Md5::digest(&body)))
                .header("content-length", body.len());
        }
        request.body(HttpRequestBody::from(body)).map_err(RequestError::failed)
    }

    fn describe_upload(
        &self,
        path: &str,
        content: Bytes,
        locked_until: Option<i64>,
    ) -> Result<HttpRequest, RequestError> {
        let mut request = self.describe(Method::PUT, Some(path), &[], content)?;
        if let Some(until) = locked_until {
            let date = HeaderValue::try_from(format_time(until)).map_err(RequestError::failed)?;
            request.headers_mut().insert("x-amz-object-lock-mode", HeaderValue::from_static(MODE));
            request.headers_mut().insert("x-amz-object-lock-retain-until-date", date);
        }
        Ok(request)
    }

    fn describe_extension(&self, path: &str, until: i64) -> Result<HttpRequest, RequestError> {
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{MODE}</Mode><RetainUntilDate>{}</RetainUntilDate></Retention>",
            format_time(until)
        );
        self.describe(Method::PUT, Some(path), &[("retention", "")], body.into())
    }

    /// Sends a request that is safe to repeat, and repeats it after a transient failure.
    async fn send(&self, request: HttpRequest) -> Result<Bytes, RequestError> {
        let mut retries = 0;
        loop {
            let error = match self.send_once(request.clone()).await {
                Ok((status, body)) if status.is_success() => return Ok(body),
                Ok((status, body)) => {
                    let fallback = || ErrorDocument { code: status.as_str().to_owned(), message: status.to_string() };
                    let document =
                        parse::<ErrorDocument>(&body).ok().filter(|it| !it.code.is_empty()).unwrap_or_else(fallback);
                    let message = document.message.replace(char::is_control, " ");
                    let refused = RequestError::Refused { code: document.code.replace(char::is_control, " "), message };
                    if !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS {
                        return Err(refused);
                    }
                    refused
                }
                Err(error) => error,
            };
            retries += 1;
            if retries > RETRIES_MAX {
                return Err(error);
            }
            self.world.sleep(RETRY_PAUSE).await;
        }
    }

    async fn send_once(&self, mut request: HttpRequest) -> Result<(StatusCode, Bytes), RequestError> {
        let authorizer = AwsAuthorizer::new(&self.credential, "s3", &self.region);
        authorizer.try_authorize(&mut request, None).map_err(RequestError::failed)?;
        let response = self.client.execute(request).await.map_err(RequestError::failed)?;
        let status = response.status();
        Ok((status, response.into_body().bytes().await.map_err(RequestError::failed)?))
    }

    /// Whether the bucket has Object Lock.
    pub async fn has_object_lock(&self) -> Result<bool, RequestError> {
        match self.send(self.describe(Method::GET, None, &[("object-lock", "")], Bytes::new())?).await {
            Ok(document) => Ok(parse::<LockConfiguration>(&document)?.object_lock_enabled == "Enabled"),
            Err(RequestError::Refused { code, .. })
                if ["ObjectLockConfigurationNotFoundError", "NotImplemented"].contains(&&*code) =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Uploads an object, whose version cannot be deleted before `locked_until`, in seconds since 1970.
    pub async fn put(&self, path: &str, content: Bytes, locked_until: Option<i64>) -> Result<(), RequestError> {
        self.send(self.describe_upload(path, content, locked_until)?).await.map(drop)
    }

    /// Extends the lock of an object's current version.
    pub async fn extend_lock(&self, path: &str, until: i64) -> Result<(), RequestError> {
        self.send(self.describe_extension(path, until)?).await.map(drop)
    }

    /// All versions with data. Those of one object are in the order from the newest to the oldest.
    pub async fn list_versions(&self) -> Result<Vec<ObjectVersion>, RequestError> {
        let mut all = Vec::new();
        let mut page = VersionPage::default();
        loop {
            let mut query = vec![("versions", ""), ("prefix", self.prefix.as_str())];
            if page.is_truncated {
                query.extend([
                    ("key-marker", &*page.next_key_marker),
                    ("version-id-marker", &*page.next_version_id_marker),
                ]);
            }
            page = parse(&self.send(self.describe(Method::GET, None, &query, Bytes::new())?).await?)?;
            for listed in page.version.drain(..) {
                let Some(path) = listed.key.strip_prefix(&self.prefix) else { continue };
                let modified =
                    DateTime::parse_from_rfc3339(&listed.last_modified).map_err(RequestError::failed)?.timestamp();
                all.push(ObjectVersion {
                    path: path.to_owned(),
                    version: listed.version_id,
                    size_bytes: listed.size,
                    modified,
                });
            }
            if !page.is_truncated {
                return Ok(all);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in Amazon's references for `PutObject` and `PutObjectRetention`.
    #[tokio::test]
    async fn locking_requests_have_what_amazon_requires() {
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let credentials =
            Credentials { key: "k".into(), secret: "s".into(), session_token: None, region: "eu-west-1".into() };
        let bucket = VersionedBucket::open(&world, &Bucket::parse("s3://backups/one").unwrap(), &credentials).unwrap();

        let upload = bucket.describe_upload("data/ab", Bytes::from("abc"), Some(1_800_000_000)).unwrap();
        assert_eq!(upload.uri(), "https://s3.eu-west-1.amazonaws.com/backups/one/data/ab");
        assert_eq!(upload.headers()["content-md5"], "kAFQmDzST7DWlj99KOF/cg==");
        assert_eq!(upload.headers()["x-amz-object-lock-mode"], "COMPLIANCE");
        assert_eq!(upload.headers()["x-amz-object-lock-retain-until-date"], "2027-01-15T08:00:00Z");

        let extension = bucket.describe_extension("data/ab", 1_800_000_000).unwrap();
        assert_eq!(extension.uri().query(), Some("retention="));
        let body = extension.body().as_bytes().unwrap();
        assert_eq!(extension.headers()["content-md5"], STANDARD.encode(md5::Md5::digest(body)));
    }

    #[test]
    fn listing_skips_delete_markers_between_versions() {
        let version =
            "<Version><Key>a</Key><VersionId>1</VersionId><Size>3</Size><LastModified>x</LastModified></Version>";
        let document = format!(
            "<ListVersionsResult>{version}<DeleteMarker><Key>a</Key></DeleteMarker>{version}</ListVersionsResult>"
        );
        assert_eq!(parse::<VersionPage>(document.as_bytes()).unwrap().version.len(), 2);
    }
}
