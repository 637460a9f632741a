//! Clients that try to hold the server's connections, memory or threads.

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use http::StatusCode;
use throttle::Report;
use world::permits::Permits;

use super::*;
use crate::serve::UNSENT_BYTES_MAX;

pub(super) fn routes(routes: Routes<()>) -> Routes<()> {
    let endless = async |_: Caller| Body::from_stream(futures_util::stream::pending::<Result<Bytes, std::io::Error>>());
    let upload = async |body: Body| to_bytes(body, usize::MAX).await.map_err(|_| StatusCode::BAD_REQUEST);
    let heavy = async |_: Caller| {
        let world = world();
        let end = world.now() + Duration::from_millis(20);
        while world.now() < end {}
        format!("<{:?}>", std::thread::current().id())
    };
    routes
        .get("/endless", endless)
        .get("/huge", async |_: Caller| vec![0_u8; UNSENT_BYTES_MAX])
        .get("/heavy", heavy)
        .put("/upload", upload)
        .put("/document", async |_: Caller, Json(_): Json<Value>| "stored")
}

fn get(path: &str, project: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: x\r\nx-auth-token: {project}\r\nconnection: close\r\n\r\n")
}

fn limits(connections: usize) -> (Limits, Report) {
    let limits = Limits { connections: Permits::new(connections), ..Limits::default() };
    let report = limits.report.clone();
    (limits, report)
}

fn refusals(report: &Report) -> Vec<(&'static str, u64)> {
    report.totals().iter().map(|total| (total.limit, total.refused)).collect()
}

impl Server {
    async fn begin(&self, request: &str) -> TlsStream<TcpStream> {
        let mut stream = self.connect(b"http/1.1").await;
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        stream
    }

    /// Sends a request, and reads only the first byte of its response.
    async fn leave_unread(&self, request: &str) -> TlsStream<TcpStream> {
        let mut stream = self.begin(request).await;
        stream.read_u8().await.unwrap();
        stream
    }
}

#[tokio::test]
async fn busy_project_cannot_hold_every_connection() {
    let (limits, report) = limits(4);
    let (server, mut held) = (server(limits).await, Vec::new());
    for _ in 0..4 {
        held.push(server.leave_unread(&get("/endless", "busy")).await);
    }
    assert!(server.send(get("/closed", "quiet").as_bytes()).await.starts_with("HTTP/1.1 200 "));
    assert_eq!(refusals(&report), [("connections", 1)]);
}

#[tokio::test]
async fn unfinished_bodies_cannot_hold_every_connection() {
    let (limits, report) = limits(4);
    let (server, mut held) = (server(limits).await, Vec::new());
    for _ in 0..4 {
        held.push(server.begin("PUT /upload HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\n1").await);
    }
    assert!(server.send(get("/closed", "quiet").as_bytes()).await.starts_with("HTTP/1.1 200 "));
    assert_eq!(refusals(&report), [("connections", 1)]);
}

#[tokio::test]
async fn slow_upload_and_slow_http2_reader_are_ended() {
    let ((hurry, hurried), (limits, report)) = (FastClock::new(world()), limits(8));
    let server = server_in(hurried, limits).await;
    let mut upload = server.begin("PUT /upload HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\n1").await;
    let answer = hurry.while_waiting(read(&mut upload)).await;
    assert!(answer.starts_with("HTTP/1.1 408 ") && answer.contains("4096 bytes per second"), "{answer}");

    let mut reader = server.connect(b"h2").await;
    // The preface, settings with a flow control window of zero, and `GET /fine`.
    let frames: [&[u8]; 3] = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\0\0\x06\x04\0\0\0\0\0\0\x04\0\0\0\0",
        b"\0\0\x0c\x01\x05\0\0\0\x01\x82\x87\x04\x05/fine\x01\x01x",
    ];
    reader.write_all(&frames.concat()).await.unwrap();
    assert!(!hurry.while_waiting(read(&mut reader)).await.contains("fine"));
    assert_eq!(refusals(&report), [("transfer-rate", 2)]);
}

#[tokio::test]
async fn streams_with_unfinished_bodies_are_bounded() {
    let (limits, report) = limits(2);
    let server = server(limits).await;
    let mut client = server.connect(b"h2").await;
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    for stream in [1, 3, 5, 7, 9] {
        // The head of `POST /echo`, whose body never follows.
        let head: [&[u8]; 3] = [b"\0\0\x0c\x01\x04\0\0\0", &[stream], b"\x83\x87\x04\x05/echo\x01\x01x"];
        client.write_all(&head.concat()).await.unwrap();
    }
    client.flush().await.unwrap();
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains("at most 4 at once") {
        assert_ne!(client.read_buf(&mut received).await.unwrap(), 0);
    }
    assert_eq!(refusals(&report)[0].0, "streams");
}

#[tokio::test]
async fn large_bodies_of_others_do_not_delay_a_tenant() {
    let (limits, report) = limits(128);
    let (server, mut held) = (server(limits).await, Vec::new());
    let padding = " ".repeat(132 << 10);
    let request = |line: &str, token: &str, length: usize| {
        format!("{line} HTTP/1.1\r\nhost: x\r\n{token}connection: close\r\ncontent-length: {length}\r\n\r\n{padding}1")
    };
    for _ in 0..32 {
        held.push(server.begin(&request("POST /echo", "", 1 << 20)).await);
        held.push(server.begin(&request("PUT /document", "x-auth-token: busy\r\n", 1 << 20)).await);
    }
    let complete = request("PUT /document", "x-auth-token: quiet\r\n", padding.len() + 1);
    assert!(server.send(complete.as_bytes()).await.starts_with("HTTP/1.1 200 "));
    assert!(refusals(&report).is_empty(), "no other body had to time out first");
}

#[tokio::test]
async fn unread_responses_refuse_only_their_project() {
    let server = server(Limits::default()).await;
    let _unread = server.leave_unread(&get("/huge", "busy")).await;
    let refused = server.send(get("/closed", "busy").as_bytes()).await;
    assert!(refused.starts_with("HTTP/1.1 429 ") && refused.contains("retry-after: 5"), "{refused}");
    assert!(server.send(get("/closed", "quiet").as_bytes()).await.starts_with("HTTP/1.1 200 "));
}

#[tokio::test]
async fn heavy_reads_leave_the_async_workers() {
    let server = server(Limits::default()).await;
    let worker = format!("<{:?}>", std::thread::current().id());
    for (project, is_inline) in [("busy", true), ("busy", false), ("quiet", true)] {
        let answer = server.send(get("/heavy", project).as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        assert_eq!(answer.contains(&worker), is_inline, "{project}: {answer}");
    }
}
