//! Checks that the NBD exports of other nodes answer.
//!
//! QEMU waits for a day without any event, and connects again only at a guest's next request. So its connections prove nothing.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use driver::VolumeId;
use qemu::files::off_thread;

use crate::exports::EXPORT_PORTS;
use crate::layout::Layout;
use crate::nbd_client::{CLIENT_FLAGS, GREETING};
use crate::remote_volume::RemoteLocation;

const TIMEOUT: Duration = Duration::from_secs(4);
const OPTION_ABORT: u32 = 2;

/// A volume whose export does not answer this node. It displays as the problem for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableExport {
    /// The volume.
    pub volume: VolumeId,
    node: String,
    port: u16,
    error: String,
}

impl fmt::Display for UnreachableExport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnreachableExport { volume, node, port, error } = self;
        write!(
            formatter,
            "volume {volume} on {node} does not answer at TCP port {port}: {error}. If {node} runs, open its ports {} to {} for \
             this host",
            EXPORT_PORTS.start,
            EXPORT_PORTS.end - 1
        )
    }
}

/// Probes those of `volumes` that other nodes export, and returns the first that fails.
pub async fn find_unreachable_export(layout: &Layout, volumes: &[VolumeId]) -> Option<UnreachableExport> {
    for &volume in volumes {
        let location = layout.remote_volume(volume).ok().flatten().map(|remote| remote.location);
        let Some(RemoteLocation::Export { node, host, port, .. }) = location else { continue };
        if let Ok(Err(error)) = off_thread("probe an export", move || Ok(greet(&host, port))).await {
            return Some(UnreachableExport { volume, node, port, error: error.to_string() });
        }
    }
    None
}

/// The kernel accepts a connection also for a frozen process, so the greeting is awaited.
fn greet(host: &str, port: u16) -> io::Result<()> {
    let address = (host, port).to_socket_addrs()?.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut connection = TcpStream::connect_timeout(&address, TIMEOUT)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    let mut greeting = [0; GREETING.len() + 2];
    connection.read_exact(&mut greeting)?;
    if !greeting.starts_with(GREETING) {
        return Err(io::Error::other("another program has the port"));
    }
    // Without this, the server logs an error.
    let abort = [&CLIENT_FLAGS.to_be_bytes()[..], &GREETING[8..], &OPTION_ABORT.to_be_bytes(), &[0; 4]].concat();
    let _has_answered = connection.write_all(&abort).and_then(|()| connection.read(&mut [0; 256]));
    Ok(())
}
