//! Consoles: a single-use URL for one server.

use std::io::ErrorKind;

use cell_tests::Cell;
use serde_json::{Value, json};
use tungstenite::Message;
use tungstenite::client::IntoClientRequest;
use tungstenite::error::Error;

type Socket = tungstenite::WebSocket<rustls::StreamOwned<rustls::ClientConnection, std::net::TcpStream>>;

/// Connects to a console URL. `Err` is the HTTP status of the rejection.
fn connect(cell: &Cell, address: &str) -> Result<Socket, u16> {
    let mut request = address.into_client_request().expect("an address");
    request.headers_mut().insert("sec-websocket-protocol", "binary".parse().expect("a word"));
    match tungstenite::client(request, cell.raw_endpoint().stream()) {
        Ok((socket, _)) => Ok(socket),
        Err(tungstenite::HandshakeError::Failure(Error::Http(answer))) => Err(answer.status().as_u16()),
        Err(other) => panic!("{other}"),
    }
}

fn read_until(socket: &mut Socket, text: &str) {
    let mut received = String::new();
    while !received.contains(text) {
        match socket.read().expect("the connection stays open") {
            Message::Binary(chunk) => received += &String::from_utf8_lossy(&chunk),
            Message::Close(why) => panic!("closed after {received:?}: {why:?}"),
            Message::Text(_) | Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => {}
        }
    }
}

#[test]
fn console_access_ends_with_its_users_rights() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let id = admin.create("talks");
    admin.reaches(&id, "ACTIVE");
    let first = |list: &str, name: &str| {
        admin.get(&format!("/identity/v3/{list}?name={name}")).is(200).text(&format!("/{list}/0/id"))
    };
    let user = json!({ "user": { "name": "anna", "password": "Secret-1" } });
    let user = admin.post("/identity/v3/users", &user).is(201).text("/user/id");
    let grant = |method: &str, role: &str| {
        let (project, role) = (first("projects", "admin"), first("roles", role));
        let path = format!("/identity/v3/projects/{project}/users/{user}/roles/{role}");
        admin.ask(method, &path, None).expect("an answer").is(204);
    };
    grant("PUT", "reader");
    grant("PUT", "member");
    let anna = cell.anonymous().login("anna", "Secret-1", "admin");
    let action = json!({ "os-getSerialConsole": { "type": "serial" } });
    let address = || anna.post(&format!("/compute/v2.1/servers/{id}/action"), &action).is(200).text("/console/url");
    let [open, demoted, deleted] = [address(), address(), address()];
    let mut socket = connect(&cell, &open).expect("the URL is valid");
    read_until(&mut socket, "fake login: ");

    grant("DELETE", "member");
    assert_eq!(connect(&cell, &demoted).err(), Some(403));
    let ended = socket.read();
    let is_timeout = |error: &std::io::Error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
    assert!(ended.is_err() && !matches!(&ended, Err(Error::Io(error)) if is_timeout(error)), "{ended:?}");

    grant("PUT", "member");
    admin.delete(&format!("/identity/v3/users/{user}")).is(204);
    assert_eq!(connect(&cell, &deleted).err(), Some(403));
}

#[test]
fn console_url_reaches_server_and_is_single_use() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let id = admin.create("talks");
    admin.reaches(&id, "ACTIVE");
    let request_console = |protocol: &str, kind: &str| -> Value {
        let body = json!({ "remote_console": { "protocol": protocol, "type": kind } });
        let path = format!("/compute/v2.1/servers/{id}/remote-consoles");
        let version = [("OpenStack-API-Version", "compute 2.96")];
        let answer = admin.send("POST", &path, &version, Some(body.to_string().as_bytes())).expect("an answer");
        json!([answer.status, answer.body.pointer("/remote_console/url")])
    };
    let address = |protocol: &str, kind: &str| {
        let answer = request_console(protocol, kind);
        assert_eq!(answer[0], 200, "{answer}");
        answer[1].as_str().expect("an address").to_owned()
    };
    assert_eq!(request_console("vnc", "serial")[0], 400);
    assert_eq!(request_console("spice", "spice-html5")[0], 400);

    let serial = address("serial", "serial");
    assert!(serial.starts_with("wss://"), "{serial}");
    let page = serial.replacen(&cell.url().replacen("http", "ws", 1), "", 1);
    for _ in 0..2 {
        let shown = admin.ask("GET", &page, None).expect("a page").is(200).body;
        assert!(
            shown.as_str().is_some_and(|page| page.contains("serial.js")),
            "loading the page does not consume the URL: {shown}"
        );
    }
    let mut socket = connect(&cell, &serial).expect("the URL is valid");
    read_until(&mut socket, "fake login: ");
    socket.send(Message::binary("somebody\n".as_bytes().to_vec())).expect("it listens");
    read_until(&mut socket, "somebody\n");
    assert_eq!(connect(&cell, &serial).err(), Some(403), "it was used");
    admin.ask("GET", &page, None).expect("an answer").is(403);

    // Fake guests have no display, and the client gets that as the close reason.
    let page = address("vnc", "novnc");
    let (_, path) = page.split_once("&path=").expect("the URL names its WebSocket, as noVNC's do");
    let screen = format!("{}/{}", cell.url().replacen("http", "ws", 1), path.replace("%3F", "?").replace("%3D", "="));
    let mut screen = connect(&cell, &screen).expect("the URL is valid");
    let Ok(Message::Close(Some(why))) = screen.read() else { panic!("no reason") };
    assert!(why.reason.contains("have no screen"), "{why}");

    // Stopping the server ends the console session.
    admin.server_action(&id, &json!({ "os-stop": null }));
    admin.reaches(&id, "SHUTOFF");
    let stopped = address("serial", "serial");
    let mut stopped = connect(&cell, &stopped).expect("the URL is valid");
    assert!(matches!(stopped.read(), Ok(Message::Close(Some(_)))), "the console of a stopped server is closed");
}
