//! Web download of an image from a local server, which requires the operator's permission.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);
const CONTENT: &str = "what the image holds, and the cell fetches";

/// Serves the image on every connection, and returns the port.
fn serve() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = [0; 4096];
            let _asked_for_the_image = stream.read(&mut head);
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{CONTENT}", CONTENT.len());
            let _may_have_gone = stream.write_all(answer.as_bytes());
        }
    });
    port
}

#[test]
fn web_download_requires_an_allowed_source() {
    let port = serve();
    let cell = Cell::start(1);
    let admin = cell.admin();
    let body = json!({ "name": "fetched", "disk_format": "raw", "container_format": "bare" });
    let id = admin.post("/image/v2/images", &body).is(201).text("/id");
    let path = format!("/image/v2/images/{id}");
    let wanted = json!({ "method": { "name": "web-download", "uri": format!("http://127.0.0.1:{port}/image") } });
    let refused = admin.post(&format!("{path}/import"), &wanted).is(400);
    assert!(refused.body.to_string().contains("image.import_from"), "{}", refused.body);

    cell.operator(&["config", "set", "image.import_from", &format!("127.0.0.1:{port}")]);
    until("the import is accepted", WITHIN, || match admin.post(&format!("{path}/import"), &wanted) {
        answer if answer.status == 202 => Ok(()),
        answer => Err(answer.body.to_string()),
    });
    until("the image is active", WITHIN, || match admin.get(&path).is(200) {
        image if image.body["status"] == "active" => Ok(()),
        image => Err(format!("{} {}", image.body, admin.get(&format!("{path}/tasks")).body)),
    });
    assert_eq!(admin.get(&format!("{path}/file")).is(200).body, json!(CONTENT));
}
