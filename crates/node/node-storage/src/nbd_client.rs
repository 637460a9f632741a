//! A blocking NBD client with only the commands that a backup and a restore need. Each connection has one request at a
//! time.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

use parking_lot::Mutex;
use qemu::{Context, Result, failed, refused};
use volume_backup::Disk;

pub(crate) const GREETING: &[u8; 16] = b"NBDMAGICIHAVEOPT";
/// Fixed newstyle negotiation, without padding.
pub(crate) const CLIENT_FLAGS: u32 = 3;
const OPTION_EXPORT_NAME: u32 = 1;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;
const NO_SPACE: u32 = 28;
const LOST: &str = "the connection to qemu-nbd was lost";

#[derive(Clone, Copy)]
enum Command {
    Read = 0,
    Write = 1,
    Disconnect = 2,
    Flush = 3,
}

/// The default export of an NBD server.
pub(crate) struct NbdClient {
    /// The idle connections: at least one for each thread.
    idle: Mutex<Vec<UnixStream>>,
    pub(crate) bytes: u64,
}

impl NbdClient {
    pub(crate) fn negotiate(mut connections: Vec<UnixStream>) -> Result<NbdClient> {
        let mut bytes = 0;
        for connection in &mut connections {
            bytes = negotiate(connection).context(LOST)?;
        }
        Ok(NbdClient { idle: Mutex::new(connections), bytes })
    }

    /// Makes all writes durable. QEMU serves all connections from one cache.
    pub(crate) fn flush(&self) -> Result<()> {
        self.request(Command::Flush, 0, &[], &mut [])
    }

    pub(crate) fn disconnect(&self) {
        for mut connection in std::mem::take(&mut *self.idle.lock()) {
            let _closed_anyway = connection.write_all(&header(Command::Disconnect, 0, 0));
        }
    }

    fn request(&self, command: Command, offset: u64, data: &[u8], into: &mut [u8]) -> Result<()> {
        let mut connection = self.idle.lock().pop().ok_or_else(|| failed!("{LOST}"))?;
        let header = header(command, offset, data.len().max(into.len()) as u32);
        let error = exchange(&mut connection, &header, data, into).context(LOST)?;
        self.idle.lock().push(connection);
        match error {
            0 => Ok(()),
            NO_SPACE => {
                Err(refused!(NoSpace, "cannot write the volume: no space left on the node's disk or in its pool"))
            }
            // A new attachment fences all clients of a volume in a pool. The next one can read again.
            _ => Err(failed!("the volume has an I/O error at offset {offset} (NBD error {error})")),
        }
    }
}

impl Disk for NbdClient {
    fn read(&self, offset: u64, into: &mut [u8]) -> Result<()> {
        self.request(Command::Read, offset, &[], into)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<()> {
        self.request(Command::Write, offset, data, &mut [])
    }
}

fn receive<const N: usize>(connection: &mut UnixStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    connection.read_exact(&mut bytes).map(|()| bytes)
}

/// Returns the size of the export.
fn negotiate(connection: &mut UnixStream) -> io::Result<u64> {
    if receive::<16>(connection)? != *GREETING {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let _server_flags = receive::<2>(connection)?;
    let option = [&CLIENT_FLAGS.to_be_bytes()[..], &GREETING[8..], &OPTION_EXPORT_NAME.to_be_bytes(), &[0; 4]];
    connection.write_all(&option.concat())?;
    let bytes = u64::from_be_bytes(receive(connection)?);
    receive::<2>(connection).map(|_export_flags| bytes)
}

fn header(command: Command, offset: u64, length: u32) -> Vec<u8> {
    let (magic, command, cookie) = (REQUEST_MAGIC.to_be_bytes(), (command as u32).to_be_bytes(), [0; 8]);
    [&magic[..], &command, &cookie, &offset.to_be_bytes(), &length.to_be_bytes()].concat()
}

/// Sends a request, and returns the error number of its reply.
fn exchange(connection: &mut UnixStream, header: &[u8], data: &[u8], into: &mut [u8]) -> io::Result<u32> {
    connection.write_all(header)?;
    connection.write_all(data)?;
    if u32::from_be_bytes(receive(connection)?) != REPLY_MAGIC {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let error = u32::from_be_bytes(receive(connection)?);
    let _cookie = receive::<8>(connection)?;
    if error == 0 {
        connection.read_exact(into)?;
    }
    Ok(error)
}
