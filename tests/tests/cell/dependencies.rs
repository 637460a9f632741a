//! Servers outside the cell are reached through the site's proxy, and `status` names each one that fails.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(90);
const KINDS: [&str; 4] = ["bucket-failing", "collector-failing", "key-manager-failing", "webhook-failing"];

fn read_head(stream: &mut BufReader<TcpStream>) -> Vec<String> {
    stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect()
}

/// Opens a tunnel, and answers its one request itself.
fn serve(stream: TcpStream, works: &AtomicBool) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let connect = read_head(&mut stream).concat();
    stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    let head = read_head(&mut stream);
    let length = head.iter().filter_map(|line| line.strip_prefix("content-length: ")?.parse::<u64>().ok()).sum();
    io::copy(&mut stream.by_ref().take(length), &mut io::sink())?;
    let status = match works.load(Ordering::Relaxed) {
        true => "200 OK",
        // Unlike a server error, the bucket's client does not retry it.
        false if connect.starts_with("CONNECT bucket.invalid:") => "403 Forbidden",
        false => "500 Internal Server Error",
    };
    let body = "<ListBucketResult></ListBucketResult>";
    write!(stream.get_mut(), "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn await_kinds(cell: &Cell, expected: &[&str]) {
    until(&format!("status reports {expected:?}"), WITHIN, || {
        let status = cell.try_operator(&["status"])?;
        let problems = status["problems"].as_array().into_iter().flatten();
        let kinds = problems.filter_map(|problem| problem["kind"].as_str());
        let kinds: BTreeSet<&str> = kinds.filter(|kind| kind.ends_with("-failing")).collect();
        if kinds.iter().eq(expected) { Ok(()) } else { Err(status["problems"].to_string()) }
    });
}

#[test]
fn failures_behind_a_proxy_are_reported_and_clear() {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let works = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&works);
    std::thread::spawn(move || {
        for stream in proxy.incoming().flatten() {
            let works = Arc::clone(&shared);
            std::thread::spawn(move || serve(stream, &works));
        }
    });
    let mut cell = Cell::of_fakes(1);
    for (name, value) in
        [("http_proxy", url.as_str()), ("no_proxy", ""), ("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key")]
    {
        cell.set_variable(name, value.as_ref());
    }
    // Only the proxy knows these names.
    cell.set_options(&["--otlp-endpoint", "http://traces.invalid"]);
    cell.run();
    let admin = cell.admin();
    let service = json!({ "service": { "type": "key-manager", "name": "barbican" } });
    let service = admin.post("/identity/v3/services", &service).is(201).text("/service/id");
    let endpoint = json!({ "service_id": service, "interface": "public", "url": "http://keys.invalid" });
    admin.post("/identity/v3/endpoints", &json!({ "endpoint": endpoint })).is(201);
    cell.operator(&["config", "set", "image.bucket", "http://bucket.invalid/images"]);
    cell.operator(&["config", "set", "status.webhook", "http://hook.invalid/"]);
    await_kinds(&cell, &KINDS);
    works.store(true, Ordering::Relaxed);
    await_kinds(&cell, &[]);
}
