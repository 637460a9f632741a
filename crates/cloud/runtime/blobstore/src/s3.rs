//! S3 buckets, over our own HTTP client: it trusts the system's CAs, as all image downloads do, and contacts only the
//! operator's address.

use std::collections::BTreeMap;
use std::env;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use config::Bucket;
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    ClientOptions, HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};
use parking_lot::Mutex;
use rustls::ClientConfig;
use world::World;

use crate::authorities;

/// The standard S3 environment variables.
const KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
const REGION: &str = "AWS_REGION";
/// Services other than Amazon's accept this region by default.
const DEFAULT_REGION: &str = "us-east-1";
/// The timeout for the start of a response. Each MiB of the request adds a second.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a request with a transient failure is retried.
const RETRY_SPAN: Duration = Duration::from_secs(30);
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
}

impl Buckets for S3 {
    fn open(&self, address: &str) -> Result<Arc<dyn ObjectStore>, String> {
        let mut open = self.open.lock();
        if let Some(files) = open.get(address) {
            return Ok(Arc::clone(files));
        }
        let files = connect(&self.world, address)?;
        open.insert(address.to_owned(), Arc::clone(&files));
        Ok(files)
    }
}

fn connect(world: &World, address: &str) -> Result<Arc<dyn ObjectStore>, String> {
    let Bucket { endpoint, name, folders } = Bucket::parse(address).ok_or("it is not a valid bucket address")?;
    // Without credentials, the library would query cloud metadata addresses for them.
    let variable = |name: &str| {
        let value = env::var(name).ok().filter(|value| !value.is_empty());
        value.ok_or_else(|| format!("{name} is not in the environment of this process"))
    };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(name)
        .with_access_key_id(variable(KEY)?)
        .with_secret_access_key(variable(SECRET)?)
        .with_region(variable(REGION).unwrap_or_else(|_| DEFAULT_REGION.to_owned()))
        .with_retry(RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_SPAN, ..RetryConfig::default() })
        // Not all services support bulk deletes, and we never need them.
        .with_disable_bulk_delete(true)
        .with_http_connector(Connector(world.clone()));
    if let Ok(token) = variable(SESSION_TOKEN) {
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
    client: Client<HttpsConnector<HttpConnector>, HttpRequestBody>,
}

impl object_store::client::HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let failed =
            |source: Box<dyn std::error::Error + Send + Sync>| object_store::Error::Generic { store: "S3", source };
        let roots = authorities::system_roots().map_err(|error| failed(error.into()))?;
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| failed(error.into()))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http().enable_http1().build();
        let client = Client::builder(TokioExecutor::new()).build(connector);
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
        let timeout = RESPONSE_TIMEOUT + Duration::from_secs(request.body().content_length() as u64 >> 20);
        let response = self.world.timeout(timeout, self.client.request(request)).await;
        let response = response.map_err(|error| HttpError::new(HttpErrorKind::Timeout, error))?;
        let response = response.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
            HttpError::new(kind, error)
        })?;
        let (head, body) = response.into_parts();
        let body = body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error));
        Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)))
    }
}
