//! S3 buckets, over our own HTTP client: it trusts the system's CAs, as all image downloads do, and contacts only the
//! operator's address.

pub mod versions;

use std::collections::BTreeMap;
use std::env;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use config::Bucket;
use http_body_util::BodyExt;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    ClientOptions, HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};
use parking_lot::Mutex;
use rpc::{authorities, web};
use world::World;

/// The standard S3 environment variables.
const KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
const REGION: &str = "AWS_REGION";
/// Services other than Amazon's accept this region by default.
const DEFAULT_REGION: &str = "us-east-1";
/// The timeout for the start of a response from a server that is not silent. The request's size adds to it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// How long a request with a transient failure is retried. Below [`rpc::outgoing::SILENCE_MAX`], so that silence is reported at once.
const RETRY_SPAN: Duration = Duration::from_secs(20);
const RETRIES_MAX: usize = 4;

/// Opens buckets.
pub trait Buckets: Send + Sync {
    /// The bucket at an address, or why it cannot be used. Makes no network calls.
    fn open(&self, address: &str) -> Result<Arc<dyn ObjectStore>, String>;
}

/// Buckets accessed with the credentials in this process's environment.
pub struct S3 {
    world: World,
    open: Mutex<BTreeMap<String, Arc<dyn ObjectStore>>>,
}

impl S3 {
    /// None is open yet.
    pub fn new(world: &World) -> S3 {
        S3 { world: world.clone(), open: Mutex::default() }
    }

    /// Why the bucket at `address` cannot be listed, if so.
    pub async fn find_fault(&self, address: &str) -> Option<String> {
        let files = match self.open(address) {
            Ok(files) => files,
            Err(fault) => return Some(fault),
        };
        // No object has this prefix, so the response is small.
        let listed = files.list_with_delimiter(Some(&Path::from("status-probe"))).await;
        listed.err().map(|error| web::find_cause(&error).to_string())
    }
}

impl Buckets for S3 {
    fn open(&self, address: &str) -> Result<Arc<dyn ObjectStore>, String> {
        let mut open = self.open.lock();
        if let Some(files) = open.get(address) {
            return Ok(Arc::clone(files));
        }
        let files = connect(&self.world, address, &Credentials::from_environment()?)?;
        open.insert(address.to_owned(), Arc::clone(&files));
        Ok(files)
    }
}

/// The access to a bucket.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Credentials {
    key: String,
    secret: String,
    session_token: Option<String>,
    region: String,
}

impl Credentials {
    /// Those in the standard variables. Without any, the library would query cloud metadata addresses for them.
    pub fn from_environment() -> Result<Credentials, String> {
        let variable = |name: &str| {
            let value = env::var(name).ok().filter(|value| !value.is_empty());
            value.ok_or_else(|| format!("{name} is not in the environment of this process"))
        };
        Ok(Credentials {
            key: variable(KEY)?,
            secret: variable(SECRET)?,
            session_token: variable(SESSION_TOKEN).ok(),
            region: variable(REGION).unwrap_or_else(|_| DEFAULT_REGION.to_owned()),
        })
    }
}

/// The bucket at an address, or why it cannot be used. Makes no network calls.
pub fn connect(world: &World, address: &str, credentials: &Credentials) -> Result<Arc<dyn ObjectStore>, String> {
    let Bucket { endpoint, name, folders } = Bucket::parse(address).ok_or("it is not a valid bucket address")?;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(name)
        .with_access_key_id(&credentials.key)
        .with_secret_access_key(&credentials.secret)
        .with_region(&credentials.region)
        .with_retry(RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_SPAN, ..RetryConfig::default() })
        // Not all services support bulk deletes, and we never need them.
        .with_disable_bulk_delete(true)
        .with_http_connector(Connector(world.clone()));
    if let Some(token) = &credentials.session_token {
        builder = builder.with_token(token);
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_allow_http(endpoint.starts_with("http://")).with_endpoint(endpoint);
    }
    let files = builder.build().map_err(|error| error.to_string())?;
    match folders.is_empty() {
        true => Ok(Arc::new(files)),
        false => Ok(Arc::new(PrefixStore::new(files, Path::from_iter(folders)))),
    }
}

/// Connects with hyper, using the same TLS setup as the rest of the process.
struct Connector(World);

struct Connections {
    world: World,
    client: web::Client<HttpRequestBody>,
}

impl object_store::client::HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let failed =
            |source: Box<dyn std::error::Error + Send + Sync>| object_store::Error::Generic { store: "S3", source };
        let roots = authorities::system_roots().map_err(|error| failed(error.into()))?;
        let client = web::create_client(&self.0, web::trust(roots), web::Reuse::Connections);
        Ok(HttpClient::new(Connections { world: self.0.clone(), client }))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connections")
    }
}

#[async_trait]
impl HttpService for Connections {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let upload_seconds = request.body().content_length() as u64 / UPLOAD_BYTES_PER_SECOND_MIN;
        let timeout = RESPONSE_TIMEOUT + Duration::from_secs(upload_seconds);
        let response = self.world.timeout(timeout, self.client.request(request)).await;
        let response = response.map_err(|error| HttpError::new(HttpErrorKind::Timeout, error))?;
        let response = response.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
            http_error(kind, &error)
        })?;
        let (head, body) = response.into_parts();
        let body = body.map_err(|error| http_error(HttpErrorKind::Interrupted, &error));
        Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)))
    }
}

fn http_error(kind: HttpErrorKind, error: &(dyn std::error::Error + 'static)) -> HttpError {
    HttpError::new(kind, std::io::Error::other(web::find_cause(error).to_string()))
}

#[cfg(test)]
mod tests {
    use object_store::client::HttpConnector;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use world::os::OsHost;
    use world_sim::hurry::FastClock;

    use super::*;

    #[tokio::test]
    async fn silence_fails_the_handshake_the_head_and_the_body() {
        let real = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let (clock, world) = FastClock::new(real);
        let client = Connector(world.clone()).connect(&ClientOptions::default()).unwrap();
        for (scheme, sent) in
            [("https", ""), ("http", ""), ("http", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\npart")]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut request = HttpRequest::new(HttpRequestBody::empty());
            *request.uri_mut() = format!("{scheme}://{}/object", listener.local_addr().unwrap()).parse().unwrap();
            world.spawn("stopping server", async move {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_u8().await.unwrap();
                stream.write_all(sent.as_bytes()).await.unwrap();
                std::future::pending::<()>().await;
            });
            let download = async { client.execute(request).await?.into_body().bytes().await };
            let error = clock.while_waiting(download).await.unwrap_err().to_string();
            assert!(error.contains("silent for 25 s"), "{scheme} {sent:?}: {error}");
        }
    }
}
