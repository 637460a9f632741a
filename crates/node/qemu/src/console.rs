//! A guest's serial console: copied from QEMU's memory into bounded files.
//!
//! QEMU keeps the newest serial output in a ring buffer and never waits for a reader. The agent reads it when the
//! console is requested, when the guest ends, and periodically in between. After a restart, the agent still finds the
//! newest output. If the agent is killed between reading and writing, one block of output is lost, and QEMU keeps the
//! rest.

use std::sync::Weak;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tokio::sync::{broadcast, mpsc};

use crate::commands::{ChardevBackend, ChardevChange, RingbufRead};
use crate::monitor::{CommandError, Monitor};
use crate::tail::Stream;

/// Bytes of the newest console output that QEMU buffers while the agent is down. A power of two.
pub const CONSOLE_BYTES: u32 = 512 << 10;
/// Bytes read at a time, well below the limit of a QMP line.
const CHUNK_BYTES: usize = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(3);

/// A guest's serial port while users are connected.
pub struct SerialSession {
    /// The users' input.
    pub input: mpsc::Sender<Bytes>,
    /// Closed when the guest has ended.
    pub output: broadcast::WeakSender<Bytes>,
}

/// The console of a running guest.
pub struct Console {
    stream: Stream,
    /// Concurrent readers would reorder the output.
    read_lock: tokio::sync::Mutex<()>,
    /// The interactive serial session, while a user is connected .
    pub session: tokio::sync::Mutex<Weak<SerialSession>>,
}

impl Console {
    pub(crate) fn new(stream: Stream) -> Console {
        Console { stream, read_lock: tokio::sync::Mutex::default(), session: tokio::sync::Mutex::default() }
    }

    /// The newest stored output.
    pub fn last(&self, bytes: usize) -> Vec<u8> {
        self.stream.last(bytes).unwrap_or_default()
    }

    /// Stores output that bypassed the ring buffer.
    pub fn append(&self, bytes: &[u8]) {
        self.stream.append(bytes);
    }

    /// Drains QEMU's ring buffer into the files. Returns whether it had any output.
    pub async fn pull(&self, monitor: &Monitor) -> Result<bool, CommandError> {
        let _lock = self.read_lock.lock().await;
        match self.drain(monitor).await {
            // An agent killed during a console session leaves the port without a reader.
            Err(CommandError::Refused(_)) if self.session.lock().await.strong_count() == 0 => {
                monitor.execute(to_memory(), TIMEOUT).await?;
                Ok(false)
            }
            // During a session, output is stored as it arrives.
            Err(CommandError::Refused(_)) => Ok(false),
            done => done,
        }
    }

    async fn drain(&self, monitor: &Monitor) -> Result<bool, CommandError> {
        // Guests of an earlier release write to a pipe, which is read continuously.
        if self.stream.has_pipe() {
            return Ok(false);
        }
        let mut any = false;
        loop {
            let wanted = RingbufRead { device: "console", size: CHUNK_BYTES, format: "base64" };
            let bytes = STANDARD.decode(monitor.execute(wanted, TIMEOUT).await?);
            let bytes =
                bytes.map_err(|error| CommandError::Refused(format!("its console is not base64: {error}").into()))?;
            if !bytes.is_empty() {
                self.stream.append(&bytes);
                any = true;
            }
            if bytes.len() < CHUNK_BYTES {
                return Ok(any);
            }
        }
    }
}

/// The command that connects the serial port to the ring buffer, as at startup.
pub fn to_memory() -> ChardevChange<'static> {
    ChardevChange { id: "console", backend: ChardevBackend::Ringbuf { size: CONSOLE_BYTES } }
}
