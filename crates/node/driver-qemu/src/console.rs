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
use serde_json::json;

use crate::argv::CONSOLE_BYTES;
use crate::console_session::SerialSession;
use crate::monitor::{CommandError, Monitor};
use crate::tail::Stream;

/// Bytes read at a time, well below the limit of a QMP line.
const CHUNK_BYTES: usize = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(3);

/// The console of a running guest.
pub(crate) struct Console {
    stream: Stream,
    /// Concurrent readers would reorder the output.
    read_lock: tokio::sync::Mutex<()>,
    /// The interactive serial session, while a user is connected ([`crate::console_session`]).
    pub(crate) session: tokio::sync::Mutex<Weak<SerialSession>>,
}

impl Console {
    pub(crate) fn new(stream: Stream) -> Console {
        Console { stream, read_lock: tokio::sync::Mutex::default(), session: tokio::sync::Mutex::default() }
    }

    /// The newest stored output.
    pub(crate) fn last(&self, bytes: usize) -> Vec<u8> {
        self.stream.last(bytes).unwrap_or_default()
    }

    /// Stores output that bypassed the ring buffer.
    pub(crate) fn append(&self, bytes: &[u8]) {
        self.stream.append(bytes);
    }

    /// Drains QEMU's ring buffer into the files. Returns whether it had any output.
    pub(crate) async fn pull(&self, monitor: &Monitor) -> Result<bool, CommandError> {
        let _turn = self.read_lock.lock().await;
        match self.drain(monitor).await {
            // An agent killed during a console session leaves the port without a reader.
            Err(CommandError::Refused(_)) if self.session.lock().await.strong_count() == 0 => {
                monitor.execute("chardev-change", to_memory(), TIMEOUT).await?;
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
            let wanted = json!({"device": "console", "size": CHUNK_BYTES, "format": "base64"});
            let answer = monitor.execute("ringbuf-read", wanted, TIMEOUT).await?;
            let bytes = STANDARD.decode(answer.as_str().unwrap_or_default());
            let bytes = bytes.map_err(|error| CommandError::Refused(format!("its console is not base64: {error}")))?;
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

/// The QMP arguments that connect the serial port to the ring buffer, as at startup.
pub(crate) fn to_memory() -> serde_json::Value {
    json!({"id": "console", "backend": {"type": "ringbuf", "data": {"size": CONSOLE_BYTES}}})
}

#[cfg(test)]
mod tests {
    use crate::accel::Accel;
    use crate::{argv, tests_support};

    /// Prints 1.1 MiB as serial drivers do, waiting until the port accepts each byte; then exits.
    const TALKATIVE: [u8; 35] = [
        0x66, 0xb9, 0x00, 0x00, 0x11, 0x00, // mov ecx, 0x110000
        0xba, 0xfd, 0x03, 0xec, // line: mov dx, 0x3fd; wait: in al, dx
        0xa8, 0x20, 0x74, 0xfb, // test al, 0x20; jz wait
        0xba, 0xf8, 0x03, 0xb0, 0x78, 0xee, // mov dx, 0x3f8; mov al, 'x'; out dx, al
        0x66, 0x49, 0x75, 0xee, // dec ecx; jnz line
        0xb0, 0x2a, 0xe6, 0xf4, // mov al, 0x2a; out 0xf4, al
        0xf4, 0xeb, 0xfd, 0x90, 0x90, 0x90, 0x90, // hlt
    ];

    #[tokio::test]
    async fn guest_prints_to_console_without_a_reader() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let guests = tests_support::guests(&world, dir.path());
        let spec = tests_support::spec();
        let line = argv::argv(&tests_support::plan(&spec), &mut tests_support::hardware_record());
        let start = line.iter().position(|word| word.contains("id=console")).unwrap() - 1;
        let port: Vec<&str> = line[start..start + 4].iter().map(String::as_str).collect();
        assert_eq!((port[0], port[2]), ("-chardev", "-serial"));
        let mut sector = [0; 512];
        sector[..TALKATIVE.len()].copy_from_slice(&TALKATIVE);
        sector[510..].copy_from_slice(&[0x55, 0xaa]);
        assert_eq!(guests.boot_sector(&sector, &port, Accel::Tcg, "300").await, Ok((true, String::new())));
    }
}
