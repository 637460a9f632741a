//! Exports traces to a collector: OTLP over HTTP/1.1, with or without TLS.
//!
//! One connection per batch: in normal operation there is at most one batch a second. Batching, and the handling of
//! undelivered spans, are in [`telemetry::export`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use http::{StatusCode, Uri};
use parking_lot::Mutex;
use rpc::Health;
use telemetry::export::{Collector, Outbox, Refusal};
use telemetry::metrics::Metrics;
use telemetry::problems::ProblemKind;
use world::{BoxFuture, World};

use super::RELEASE;
use super::http_post::HttpEndpoint;
use super::options::TelemetryOptions;

/// A batch that is not accepted within this time is retried later.
const SEND_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a graceful shutdown waits for the last spans to be exported.
pub const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);

/// Starts exporting to the configured collector, if any.
pub fn start(
    world: &World,
    metrics: &Metrics,
    health: &Health,
    options: &TelemetryOptions,
) -> anyhow::Result<Option<Outbox>> {
    let Some(endpoint) = options.otlp_endpoint.as_deref().filter(|endpoint| !endpoint.is_empty()) else {
        return Ok(None);
    };
    let collector = HttpCollector::new(world, endpoint, options.otlp_ca.as_deref())
        .with_context(|| format!("cannot send traces to {endpoint:?} (--otlp-endpoint)"))?;
    let failure = Arc::clone(&collector.failure);
    health.add_problem_source(ProblemKind::CollectorFailing, move || Vec::from_iter(failure.lock().clone()));
    Ok(Some(Outbox::start(world, metrics, RELEASE, Arc::new(collector))))
}

struct HttpCollector {
    world: World,
    endpoint: HttpEndpoint,
    /// The problem, if the last batch was not accepted.
    failure: Arc<Mutex<Option<String>>>,
}

impl HttpCollector {
    fn new(world: &World, url: &str, ca: Option<&Path>) -> anyhow::Result<HttpCollector> {
        let uri: Uri = url.parse().context("it is not a URL")?;
        let mut endpoint = HttpEndpoint::new(world, &uri, 4318, || {
            let file = ca.context("specify the CA that verifies its certificate: --otlp-ca FILE")?;
            config::text_file::read(file).with_context(|| format!("cannot read {}", file.display()))
        })?;
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback());
        if uri.scheme_str() == Some("http") && !is_local {
            tracing::warn!(
                endpoint = endpoint.address,
                "spans leave this machine unencrypted; use https:// to protect them"
            );
        }
        endpoint.path = format!("{}/v1/traces", uri.path().trim_end_matches('/'));
        Ok(HttpCollector { world: world.clone(), endpoint, failure: Arc::default() })
    }

    async fn post(&self, batch: Vec<u8>) -> Result<(), Refusal> {
        let answer = self.world.timeout(SEND_WAIT_MAX, self.endpoint.post("application/x-protobuf", batch)).await;
        let silent = |_| Refusal::Later(format!("{} does not answer", self.endpoint.address));
        let head = answer.map_err(silent)?.map_err(|error| Refusal::Later(format!("{error:#}")))?;
        let status = head.status;
        let pause = head
            .headers
            .get(http::header::RETRY_AFTER)
            .and_then(|value| value.to_str().ok()?.parse().ok())
            .map(Duration::from_secs);
        match status {
            status if status.is_success() => Ok(()),
            // The statuses that OTLP defines as retryable.
            StatusCode::TOO_MANY_REQUESTS
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT => {
                let reason = format!("{} answers {status}", self.endpoint.address);
                Err(match pause {
                    Some(pause) => Refusal::After(reason, pause),
                    None => Refusal::Later(reason),
                })
            }
            status => Err(Refusal::Never(format!(
                "{}{} answers {status}: is it a collector that takes OTLP over HTTP (mostly on port 4318)?",
                self.endpoint.address, self.endpoint.path
            ))),
        }
    }
}

impl Collector for HttpCollector {
    fn send(&self, batch: Vec<u8>) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let result = self.post(batch).await;
            // A collector that asks for a pause works.
            let refusal = result.as_ref().err().filter(|refusal| !matches!(refusal, Refusal::After(..)));
            *self.failure.lock() = refusal
                .map(|refusal| format!("cannot export traces: {refusal}. Check the collector, or --otlp-endpoint"));
            result
        })
    }
}

#[cfg(test)]
mod tests {
    use telemetry::{Cx, Ring};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use world::os::OsHost;

    use super::*;

    /// Accepts one request, responds, and returns the request's head and body.
    async fn serve_one(listener: &TcpListener, answer: &str) -> (String, Vec<u8>) {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut bytes = Vec::new();
        loop {
            let mut chunk = [0; 4096];
            let length = socket.read(&mut chunk).await.unwrap();
            bytes.extend_from_slice(&chunk[..length]);
            let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else { continue };
            let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            let body = &bytes[end + 4..];
            if body.len() == length.parse::<usize>().unwrap() {
                let text = format!("HTTP/1.1 {answer}\r\ncontent-length: 0\r\n\r\n");
                socket.write_all(text.as_bytes()).await.unwrap();
                return (head, body.to_vec());
            }
        }
    }

    fn options(endpoint: String, otlp_ca: Option<std::path::PathBuf>) -> TelemetryOptions {
        let metrics_listen = ([127, 0, 0, 1], 0).into();
        TelemetryOptions { metrics_listen, metrics_tls_listen: None, otlp_endpoint: Some(endpoint), otlp_ca }
    }

    #[tokio::test]
    async fn export_retries_until_the_collector_accepts() {
        let world = OsHost::world(tokio::runtime::Handle::current(), Path::new("/nonexistent"));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let metrics = Metrics::default();
        let health = Health::new(&world, RELEASE, Vec::new());
        let outbox =
            start(&world, &metrics, &health, &options(format!("http://{address}/base/"), None)).unwrap().unwrap();
        let ring = Ring::new(&world, "api/one");
        ring.export(outbox.clone());
        let cx = Cx::root(&ring, Some("req-7".into()), world.now() + Duration::from_secs(5)).within(&"work-9");
        drop(cx.span("POST /servers"));
        let flushed = outbox.flush(Duration::from_secs(60));
        let taken = async {
            let _refused = serve_one(&listener, "503 Service Unavailable").await;
            let started = world.now();
            let _busy = serve_one(&listener, "429 Too Many Requests\r\nretry-after: 1").await;
            let taken = serve_one(&listener, "200 OK").await;
            assert!(world.now().since(started) >= Duration::from_secs(1), "Retry-After is honoured");
            taken
        };
        let ((), (head, body)) = tokio::join!(flushed, taken);
        assert!(head.starts_with("POST /base/v1/traces HTTP/1.1\r\n"), "{head}");
        assert!(head.contains("content-type: application/x-protobuf"), "{head}");
        let contains = |text: &[u8]| body.windows(text.len()).any(|window| window == text);
        for text in ["service.name", "api", "req-7", "work-9", "POST /servers"] {
            assert!(contains(text.as_bytes()), "{text}");
        }
        assert!(contains(&cx.trace().0.to_be_bytes()), "the trace's id");
        assert!(metrics.render().contains("mainstay_otlp_spans_total{outcome=\"sent\"} 1\n"), "{}", metrics.render());
    }

    #[tokio::test]
    async fn invalid_endpoint_is_rejected_at_startup() {
        let world = OsHost::world(tokio::runtime::Handle::current(), Path::new("/nonexistent"));
        let health = Health::new(&world, RELEASE, Vec::new());
        let try_it = |endpoint: &str| start(&world, &Metrics::default(), &health, &options(endpoint.to_owned(), None));
        for (endpoint, why) in [("collector:4318", "http"), ("https://c:4318", "--otlp-ca"), ("grpc://c", "http://")] {
            let error = format!("{:#}", try_it(endpoint).map(drop).unwrap_err());
            assert!(error.contains(why), "{endpoint}: {error}");
        }
        assert!(try_it("").unwrap().is_none(), "an empty environment variable disables the export");
    }
}
