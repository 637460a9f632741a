//! The encrypted stream to a server, and a relay that passes only bounded messages to `ldap3`.
//!
//! Its parser buffers a message of any size, and recurses to any depth. A stack overflow would end the process, and the
//! response to StartTLS is not even authenticated. So it reads from a socket pair, and never from the network.

use std::io;
use std::path::Path;

use identity::directory::{LdapSettings, ServerUrl};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::error::ServerError;

/// A group with half a million members fits.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// A search result has five levels.
const DEPTH_MAX: usize = 8;
const BUFFER_BYTES: usize = 64 << 10;
const CA_FILE_BYTES_MAX: u64 = 1 << 20;
const CA_FILES_MAX: usize = 1000;
/// The extended request of RFC 4511, 4.14.1, with the message id 1.
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";
const EXTENDED_RESPONSE: u8 = 0x78;
/// The result code `success`.
const SUCCESS: &[u8] = b"\x0a\x01\x00";
/// The bit of a tag whose element contains elements.
const CONSTRUCTED: u8 = 0x20;
/// A length byte above this counts the bytes of the length.
const LONG_FORM: u8 = 0x80;

pub(super) async fn connect(settings: &LdapSettings, server: &ServerUrl) -> Result<TlsStream<TcpStream>, ServerError> {
    let config = crate::tls::client_config(&collect_authorities(settings)?)?;
    let name = ServerName::try_from(server.host.clone()).map_err(|error| ServerError::Tls(error.to_string()))?;
    let failed = |error: io::Error| ServerError::Connection(error.to_string());
    let mut stream = TcpStream::connect((server.host.as_str(), server.port)).await.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    if server.starts_plain {
        stream.write_all(START_TLS).await.map_err(failed)?;
        // Unbuffered, so that no plain text can pass for a later response.
        let response = read_message(&mut stream).await.map_err(|_| ServerError::StartTls)?;
        let operation = Element::split(&response).and_then(|it| Element::split(Element::split(it.content)?.rest));
        if !operation.is_some_and(|it| it.tag == EXTENDED_RESPONSE && it.content.starts_with(SUCCESS)) {
            return Err(ServerError::StartTls);
        }
    }
    let handshake = Box::pin(TlsConnector::from(config).connect(name, stream));
    handshake.await.map_err(|error| ServerError::Tls(error.to_string()))
}

/// The PEM text of all configured CAs; empty only if none is configured.
fn collect_authorities(settings: &LdapSettings) -> Result<String, ServerError> {
    let mut pem = settings.ca.clone();
    for path in &settings.ca_paths {
        let read = world::blocking::call(|| read_certificates(Path::new(path)));
        pem.push('\n');
        pem += &read.map_err(|error| ServerError::CaFile { path: path.clone(), cause: error.to_string() })?;
    }
    Ok(pem)
}

fn read_certificates(path: &Path) -> io::Result<String> {
    let read = |file: &Path| -> io::Result<Option<String>> {
        let metadata = file.metadata()?;
        // An API request names the path, which may be that of a device or a pipe.
        let is_plausible = metadata.is_file() && (1..=CA_FILE_BYTES_MAX).contains(&metadata.len());
        let text = is_plausible.then(|| config::text_file::read(file)).transpose()?;
        Ok(text.filter(|text| text.contains("-----BEGIN CERTIFICATE-----")))
    };
    let texts: Vec<String> = if path.is_dir() {
        path.read_dir()?.flatten().take(CA_FILES_MAX).filter_map(|file| read(&file.path()).ok()?).collect()
    } else {
        read(path)?.into_iter().collect()
    };
    if texts.is_empty() { Err(io::Error::other("it has no PEM certificate")) } else { Ok(texts.join("\n")) }
}

/// Forwards in both directions, until either side closes or the server sends an unacceptable message.
pub(super) async fn relay(server: TlsStream<TcpStream>, client: UnixStream) {
    let (from_server, mut to_server) = tokio::io::split(server);
    let (mut from_client, to_client) = client.into_split();
    let responses = async {
        let mut from_server = BufReader::with_capacity(BUFFER_BYTES, from_server);
        let mut to_client = BufWriter::with_capacity(BUFFER_BYTES, to_client);
        while let Ok(message) = read_message(&mut from_server).await {
            to_client.write_all(&message).await?;
            if from_server.buffer().is_empty() {
                to_client.flush().await?;
            }
        }
        to_client.flush().await
    };
    let requests = tokio::io::copy(&mut from_client, &mut to_server);
    futures_util::future::select(Box::pin(requests), Box::pin(responses)).await;
}

/// Reads exactly one message, and refuses one that is too large or too deep.
pub async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = vec![0; 2];
    stream.read_exact(&mut message).await?;
    message.resize(2 + usize::from(message[1].saturating_sub(LONG_FORM)), 0);
    stream.read_exact(&mut message[2..]).await?;
    let length = split_length(&message[1..]).map(|(length, _)| length).filter(|length| *length <= MESSAGE_BYTES_MAX);
    let end = message.len() + length.ok_or(io::ErrorKind::InvalidData)?;
    // The buffer grows with the bytes that arrive, and not with the announced length.
    while message.len() < end {
        let start = message.len();
        message.resize(end.min(start + BUFFER_BYTES), 0);
        stream.read_exact(&mut message[start..]).await?;
    }
    if is_shallow(&message, DEPTH_MAX) { Ok(message) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// A BER element, and the bytes after it.
struct Element<'a> {
    tag: u8,
    content: &'a [u8],
    rest: &'a [u8],
}

impl Element<'_> {
    fn split(bytes: &[u8]) -> Option<Element<'_>> {
        let (tag, rest) = bytes.split_first()?;
        let (length, rest) = split_length(rest)?;
        let (content, rest) = rest.split_at_checked(length)?;
        Some(Element { tag: *tag, content, rest })
    }
}

fn split_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (first, rest) = bytes.split_first()?;
    let Some(count) = first.checked_sub(LONG_FORM) else { return Some((usize::from(*first), rest)) };
    let (digits, rest) = rest.split_at_checked(usize::from(count))?;
    let length = digits.iter().try_fold(0_usize, |sum, digit| Some(sum.checked_mul(256)? + usize::from(*digit)))?;
    Some((length, rest))
}

/// Whether `bytes` are complete elements that nest at most `depth` levels.
fn is_shallow(mut bytes: &[u8], depth: usize) -> bool {
    while let Some(element) = Element::split(bytes) {
        if element.tag & CONSTRUCTED != 0 && (depth == 0 || !is_shallow(element.content, depth - 1)) {
            return false;
        }
        bytes = element.rest;
    }
    bytes.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn deep_huge_and_truncated_messages_are_refused() {
        // Active Directory writes every length in four bytes.
        let wrap = |inner: Vec<u8>, _| [&[0x30, 0x84][..], &(inner.len() as u32).to_be_bytes(), &inner].concat();
        let nest = |depth: usize| (0..depth).fold(SUCCESS.to_vec(), wrap);
        for valid in [START_TLS.to_vec(), nest(DEPTH_MAX)] {
            assert_eq!(read_message(&mut [&valid, SUCCESS].concat().as_slice()).await.unwrap(), valid);
            for length in 0..valid.len() {
                assert!(read_message(&mut &valid[..length]).await.is_err());
            }
        }
        for invalid in [nest(DEPTH_MAX + 1), vec![0x30, 0x84, 0x7f, 0, 0, 0], vec![0x30, 2, 4, 9], vec![0xff; 200]] {
            assert_eq!(read_message(&mut invalid.as_slice()).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}
