//! A raw client that sends arbitrary bytes over TLS, at any pace.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

/// A slower response counts as a hang.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// A cell's API address and the CA to trust there.
#[derive(Clone)]
pub struct RawEndpoint {
    address: SocketAddr,
    tls: Arc<ClientConfig>,
}

/// One TLS connection.
pub struct RawConnection {
    stream: StreamOwned<ClientConnection, TcpStream>,
    /// Bytes read past the last response.
    rest: Vec<u8>,
}

/// An HTTP response.
pub struct RawResponse {
    /// The HTTP status.
    pub status: u16,
    /// Headers, with names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
}

impl RawEndpoint {
    pub(crate) fn new(address: SocketAddr, authority: &Path) -> RawEndpoint {
        let mut roots = RootCertStore::empty();
        let certificate = CertificateDer::from_pem_file(authority).expect("the cell's authority is a certificate");
        roots.add(certificate).expect("the cell's authority can be trusted");
        let provider = crate::client::provider();
        let tls = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let tls = tls.expect("ring speaks TLS 1.2 and 1.3").with_root_certificates(roots).with_no_client_auth();
        RawEndpoint { address, tls: Arc::new(tls) }
    }

    /// A TCP connection on which nothing has been sent, not even a ClientHello.
    pub fn connect_tcp(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("the cell listens");
        stream.set_read_timeout(Some(ANSWER_WITHIN)).expect("a socket has timeouts");
        stream.set_write_timeout(Some(ANSWER_WITHIN)).expect("a socket has timeouts");
        stream.set_nodelay(true).expect("a socket supports TCP_NODELAY");
        stream
    }

    /// A TLS connection for any protocol.
    pub fn stream(&self) -> StreamOwned<ClientConnection, TcpStream> {
        let name = ServerName::from(self.address.ip());
        let connection = ClientConnection::new(Arc::clone(&self.tls), name).expect("a client's configuration");
        StreamOwned::new(connection, self.connect_tcp())
    }

    /// A connection that speaks HTTP/1.1.
    pub fn connect_http(&self) -> RawConnection {
        RawConnection { stream: self.stream(), rest: Vec::new() }
    }
}

impl RawConnection {
    /// Sends `bytes`, or as many as the server accepts.
    pub fn send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes)?;
        self.stream.flush()
    }

    /// Reads the next response. `bare` is for requests whose responses have no body. `Err` gives the reason if there is
    /// none.
    pub fn answer(&mut self, bare: bool) -> Result<RawResponse, String> {
        let end = loop {
            if let Some(end) = find(&self.rest, b"\r\n\r\n") {
                break end;
            }
            if self.read()? == 0 {
                return Err("the connection was closed without an answer".to_owned());
            }
        };
        let head = String::from_utf8_lossy(&self.rest[..end]).into_owned();
        self.rest.drain(..end + 4);
        let mut lines = head.split("\r\n");
        let status = lines.next().and_then(|line| line.split(' ').nth(1)).and_then(|status| status.parse().ok());
        let status = status.ok_or_else(|| format!("no HTTP: {head}"))?;
        let headers: BTreeMap<String, String> = lines
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();
        let length = headers.get("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        let body = match headers.get("transfer-encoding") {
            _ if bare || status == 204 || status == 304 => Vec::new(),
            Some(_chunked) => self.chunks()?,
            None => self.take(length)?,
        };
        Ok(RawResponse { status, headers, body })
    }

    fn chunks(&mut self) -> Result<Vec<u8>, String> {
        let mut body = Vec::new();
        loop {
            let end = loop {
                if let Some(end) = find(&self.rest, b"\r\n") {
                    break end;
                }
                if self.read()? == 0 {
                    return Err("the body was truncated".to_owned());
                }
            };
            let line = String::from_utf8_lossy(&self.take(end + 2)?).into_owned();
            let length = usize::from_str_radix(line.trim(), 16).map_err(|_| format!("no chunk: {line}"))?;
            body.extend(self.take(length)?);
            self.take(2)?;
            if length == 0 {
                return Ok(body);
            }
        }
    }

    fn take(&mut self, length: usize) -> Result<Vec<u8>, String> {
        while self.rest.len() < length {
            if self.read()? == 0 {
                return Err(format!("the body was truncated after {} of {length} bytes", self.rest.len()));
            }
        }
        Ok(self.rest.drain(..length).collect())
    }

    fn read(&mut self) -> Result<usize, String> {
        let mut buffer = [0; 16 * 1024];
        match self.stream.read(&mut buffer) {
            Ok(length) => {
                self.rest.extend_from_slice(&buffer[..length]);
                Ok(length)
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Err(format!("no data within {ANSWER_WITHIN:?}: a hang"))
            }
            // The server need not send close_notify.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl fmt::Debug for RawResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.300}", self.status, String::from_utf8_lossy(&self.body))
    }
}

impl RawResponse {
    /// The body as JSON; null if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or(Value::Null)
    }

    /// Whether the server closes the connection after this response.
    pub fn closes(&self) -> bool {
        self.headers.get("connection").is_some_and(|value| value == "close")
    }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}
