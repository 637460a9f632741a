//! The audit log as an operator uses it: queries, exports and verification.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(60);

/// Serves connections on loopback one at a time, until the receiver of the texts is dropped.
fn mock(serve: fn(TcpStream) -> std::io::Result<String>) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (address, (sender, texts)) = (listener.local_addr().expect("an address").to_string(), mpsc::channel());
    std::thread::spawn(move || listener.incoming().flatten().flat_map(serve).try_for_each(|text| sender.send(text)));
    (address, texts)
}

/// Answers one request with success, and returns it.
fn s3(mut stream: TcpStream) -> std::io::Result<String> {
    let (mut reader, mut request) = (BufReader::new(stream.try_clone()?), String::new());
    while reader.read_line(&mut request)? > "\r\n".len() {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut request)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\netag: \"1\"\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?;
    Ok(request)
}

/// The first text that mentions `needle`.
fn received(texts: &mpsc::Receiver<String>, needle: &str) -> String {
    std::iter::from_fn(|| texts.recv_timeout(WITHIN).ok()).find(|text| text.contains(needle)).expect("an export")
}

fn entries(cell: &Cell, filters: &[&str]) -> Vec<Value> {
    let (ok, text) = cell.operator_text(&[&["audit", "log", "--json"], filters].concat());
    assert!(ok, "{text}");
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

#[test]
fn deletion_is_found_exported_and_protected() {
    let mut cell = Cell::of_fakes(1);
    cell.set_variable("AWS_ACCESS_KEY_ID", "key".as_ref());
    cell.set_variable("AWS_SECRET_ACCESS_KEY", "secret".as_ref());
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    let server = admin.create("payroll");
    admin.reaches(&server, "ACTIVE");
    let request = admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204).request_id;
    admin.vanishes(&server);

    let filters = ["--resource", "PAYROLL", "--user", "admin", "--project", "admin", "--since", "yesterday"];
    let (_, table) = cell.operator_text(&[&["audit", "log"], &filters[..]].concat());
    let row = table.lines().find(|line| line.contains("DELETE")).unwrap_or_else(|| panic!("{table}"));
    assert!(["admin", "127.0.0.1", &server].iter().all(|text| row.contains(text)), "{table}");
    assert_eq!(entries(&cell, &["--resource", &server, "--until", "2 days ago"]).len(), 0);
    let (ok, text) = cell.operator_text(&["audit", "log", "--since", "25.12."]);
    assert!(!ok && text.contains("--since") && text.contains("is not a time"), "{text}");

    let sequence = until("the deletion is in a segment", WITHIN, || {
        let found = entries(&cell, &["--resource", &server, "--limit", "0"]);
        let deletion = found.iter().find(|entry| entry["request_id"] == request.as_str());
        deletion.and_then(|entry| entry["sequence"].as_u64()).ok_or_else(|| format!("{found:?}"))
    });
    let ((bucket, uploads), (syslog, batches)) = (mock(s3), mock(std::io::read_to_string));
    cell.operator(&["config", "set", "audit.bucket", &format!("http://{bucket}/audit/cell")]);
    cell.operator(&["config", "set", "audit.syslog", &format!("tcp://{syslog}")]);
    let upload = received(&uploads, &request);
    assert!(
        upload.starts_with("PUT /audit/cell/") && upload.contains(&format!("\"sequence\":{sequence},")),
        "{upload}"
    );
    assert!(received(&batches, &request).contains(" <110>1 "));
    assert_eq!(cell.operator(&["audit", "log", "verify"])["intact"], true);

    // A change of the same length, in place: the process may be appending.
    let files = std::fs::read_dir(cell.home().join("audit")).unwrap().map(|file| file.unwrap().path());
    let position = |path| {
        let content = std::fs::read(&path).ok()?;
        Some((path, content.windows(request.len()).position(|bytes| bytes == request.as_bytes())?))
    };
    let (path, offset) = files.filter_map(position).next().expect("a segment with the entry");
    let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"REQ", offset as u64).unwrap();
    let (ok, text) = cell.operator_text(&["audit", "log", "verify"]);
    assert!(!ok && text.contains(&format!("entry {sequence} was edited")), "{text}");
    assert!(cell.operator(&["status"])["troubles"].to_string().contains("failed verification"));
}
