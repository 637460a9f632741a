//! A small OpenStack on a loopback port, with injectable faults. It behaves as Ussuri behind a misconfigured proxy.
//!
//! It stores documents and applies requests to them at once. Out of scope: validation, and Ceph.

mod api;
pub(crate) mod exports;
pub(crate) mod sample;

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tempfile::TempDir;
use url::Url;

pub(crate) use self::api::{PASSWORD, State};
use crate::source::{Access, Source, SourceOptions};

/// A request that the mock has received.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) url: Url,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Value,
}

impl Request {
    /// Whether `METHOD PATH?QUERY BODY` contains each word of `pattern`.
    pub(crate) fn matches(&self, pattern: &str) -> bool {
        let text = format!("{} {} {}", self.method, &self.url[url::Position::BeforePath..], self.body);
        pattern.split_whitespace().all(|word| text.contains(word))
    }

    fn read(stream: &TcpStream) -> Option<Request> {
        let mut reader = BufReader::new(stream);
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let mut words = head.first()?.split(' ');
        let method = words.next()?.to_owned();
        let url = Url::parse(&format!("http://mock.invalid{}", words.next()?)).ok()?;
        let fields = head.iter().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> = fields.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?];
        reader.read_exact(&mut body).ok()?;
        Some(Request { method, url, headers, body: serde_json::from_slice(&body).unwrap_or_default() })
    }
}

#[derive(Clone)]
pub(crate) struct Response {
    status: u16,
    headers: String,
    body: String,
}

impl Response {
    pub(crate) fn new(status: u16, body: impl ToString) -> Response {
        Response { status, headers: String::new(), body: body.to_string() }
    }

    pub(crate) fn header(mut self, name: &str, value: &str) -> Response {
        self.headers += &format!("{name}: {value}\r\n");
        self
    }

    fn encode(&self) -> Vec<u8> {
        let Response { status, headers, body } = self;
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n{body}", body.len())
            .into()
    }
}

#[derive(Clone)]
pub(crate) enum Fault {
    /// The request is not executed, and gets this response.
    Respond(Response),
    /// It is not executed, and the connection stays silent until the client closes it.
    Hang,
    /// It is executed, and the end of the response is lost.
    Cut,
    /// It is executed, and the response is an error.
    FailAfterwards,
    /// It is executed after this change.
    Change(fn(&mut State)),
}

/// The server, which ends when it is dropped.
pub(crate) struct MockSource {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    directory: TempDir,
}

impl MockSource {
    /// Starts a cloud with the resources of [`sample`].
    pub(crate) fn start() -> MockSource {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(State::new(format!("http://{address}"))));
        sample::populate(&mut state.lock());
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok).take_while(|_| !shared.lock().is_stopped) {
                let state = Arc::clone(&shared);
                std::thread::spawn(move || serve(stream, &state));
            }
        });
        MockSource { address, state, directory: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Writes a `clouds.yaml` for the administrator. `overrides` are further members, in which `ORIGIN` is the mock's.
    pub(crate) fn configure(&self, access: Access, overrides: &str) -> SourceOptions {
        let usual = format!("auth_url: 'ORIGIN/identity', username: admin, password: {PASSWORD}, project_name: admin");
        for (name, members) in [("clouds.yaml", usual.as_str()), ("secure.yaml", overrides)] {
            let text =
                format!("clouds:\n  old: {{{members}}}\n").replace("ORIGIN", &format!("http://{}", self.address));
            std::fs::write(self.directory.path().join(name), text).unwrap();
        }
        SourceOptions {
            cloud: Some("old".to_owned()),
            file: Some(self.directory.path().join("clouds.yaml")),
            region: None,
            access,
        }
    }

    pub(crate) fn open(&self, access: Access) -> Source {
        Source::open(&self.configure(access, "")).unwrap()
    }
}

impl Drop for MockSource {
    fn drop(&mut self) {
        self.state().is_stopped = true;
        // A connection wakes the listener.
        drop(TcpStream::connect(self.address));
    }
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let Some(request) = Request::read(&stream) else { return Ok(()) };
    let fault = state.lock().receive(&request);
    let execute = || state.lock().execute(&request).encode();
    match fault {
        None => stream.write_all(&execute()),
        Some(Fault::Respond(response)) => stream.write_all(&response.encode()),
        Some(Fault::Hang) => io::copy(&mut stream, &mut io::sink()).map(drop),
        Some(Fault::Cut) => {
            let bytes = execute();
            stream.write_all(&bytes[..bytes.len() - 3])
        }
        Some(Fault::FailAfterwards) => {
            execute();
            stream.write_all(&Response::new(500, "").encode())
        }
        Some(Fault::Change(change)) => {
            change(&mut state.lock());
            stream.write_all(&execute())
        }
    }
}
