//! Bounded logs: the output of a guest's serial port and of its QEMU.
//!
//! The newest output is kept in a file and older output in a second one, half a MiB each. The console comes here from QEMU's
//! memory ([`crate::console`]).
//!
//! QEMU's own messages come through a named pipe whose other end QEMU holds open too: while no agent runs, up to 1 MiB waits
//! there, and QEMU drops the rest. A serial port must not be connected to such a pipe: when it is full the port waits, and any
//! program in the guest that writes to it hangs.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use tokio::net::unix::pipe;
use tokio::sync::oneshot;
use world::World;

use crate::files::remove_if_exists;

/// Bytes of one of the two files.
const SEGMENT_BYTES: u64 = 512 << 10;
/// The pipe's capacity in bytes: the kernel's limit for users other than root.
const PIPE_BYTES: usize = 1 << 20;
/// Bytes copied at a time, and the delay after each copy. A serial port writes byte by byte; batching limits this to a
/// hundred copies per second, so a noisy guest costs the node little.
const CHUNK_BYTES: usize = 64 << 10;
const COPY_INTERVAL: Duration = Duration::from_millis(10);

/// The serial output of the process in `dir`.
pub fn console_log(dir: &Path) -> Stream {
    Stream::new(dir, "console")
}

/// QEMU's own output.
pub fn qemu_log(dir: &Path) -> Stream {
    Stream::new(dir, "qemu")
}

/// Creates the pipe of a new process's log, and returns its [ends](Stream::ends).
pub fn log_pipe(dir: &Path) -> std::io::Result<(OwnedFd, OwnedFd)> {
    // Runs that an earlier release started have a pipe for the console too.
    remove_if_exists(&console_log(dir).pipe)?;
    let log = qemu_log(dir);
    // The output stored so far belongs to an earlier process.
    remove_if_exists(&log.log)?;
    remove_if_exists(&older(&log.log))?;
    log.create()?;
    log.ends()
}

/// The pipe and log file of one stream.
#[derive(Clone, Debug)]
pub struct Stream {
    pipe: PathBuf,
    log: PathBuf,
}

impl Stream {
    /// The stream `name` in `dir`.
    pub fn new(dir: &Path, name: &str) -> Stream {
        Stream { pipe: dir.join(format!("{name}.pipe")), log: dir.join(format!("{name}.log")) }
    }

    /// Whether this stream comes through a pipe.
    pub(crate) fn has_pipe(&self) -> bool {
        self.pipe.exists()
    }

    /// Stores output that did not come through the pipe.
    pub fn append(&self, bytes: &[u8]) {
        if let Err(error) = append(&self.log, bytes) {
            tracing::warn!(log = %self.log.display(), %error, "output of a guest is lost");
        }
    }

    /// Creates the pipe if it does not exist.
    pub fn create(&self) -> std::io::Result<()> {
        match rustix::fs::mknodat(rustix::fs::CWD, &self.pipe, rustix::fs::FileType::Fifo, Mode::RUSR | Mode::WUSR, 0) {
            Ok(()) | Err(rustix::io::Errno::EXIST) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// The two descriptors that QEMU inherits: one that only keeps the pipe alive, one to write to.
    pub(crate) fn ends(&self) -> std::io::Result<(OwnedFd, OwnedFd)> {
        let open = |access| rustix::fs::open(&self.pipe, access | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty());
        let hold = open(OFlags::RDWR)?;
        if let Err(error) = rustix::pipe::fcntl_setpipe_size(&hold, PIPE_BYTES) {
            tracing::debug!(%error, "the pipe stays at its default size");
        }
        Ok((hold, open(OFlags::WRONLY)?))
    }

    /// Starts copying from the pipe into the file.
    pub(crate) fn follow(&self, world: &World) -> std::io::Result<Follower> {
        self.create()?;
        // Opened read-write, the pipe never reports EOF: QEMU may open it after we do.
        let receiver = pipe::OpenOptions::new().read_write(true).open_receiver(&self.pipe)?;
        let (finish, finished) = oneshot::channel();
        let (done, drained) = oneshot::channel();
        let copier = Copier { stream: self.clone(), world: world.clone(), receiver };
        world.spawn("tail", async move {
            copier.run(finished).await;
            let _may_have_no_receiver = done.send(());
        });
        Ok(Follower { finish, drained })
    }

    /// The last `bytes` of output.
    pub fn last(&self, bytes: usize) -> std::io::Result<Vec<u8>> {
        let mut out = tail_of(&older(&self.log), bytes)?;
        out.extend(tail_of(&self.log, bytes)?);
        let surplus = out.len().saturating_sub(bytes);
        out.drain(..surplus);
        Ok(out)
    }

    /// The last non-empty line, for a fault message.
    pub(crate) fn last_line(&self) -> Option<String> {
        let text = String::from_utf8_lossy(&self.last(4096).ok()?).into_owned();
        text.lines().rev().map(str::trim).find(|line| !line.is_empty()).map(|line| line.chars().take(400).collect())
    }
}

/// A stream that is being copied. On drop, copying stops and the rest stays in the pipe.
pub(crate) struct Follower {
    finish: oneshot::Sender<()>,
    drained: oneshot::Receiver<()>,
}

impl Follower {
    /// Drains the pipe, whose writer has ended.
    pub(crate) async fn finish(self) {
        let _it_has_ended = self.finish.send(());
        let _it_has_ended = self.drained.await;
    }
}

struct Copier {
    stream: Stream,
    world: World,
    receiver: pipe::Receiver,
}

impl Copier {
    async fn run(self, mut finished: oneshot::Receiver<()>) {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            tokio::select! {
                biased;
                end = &mut finished => {
                    // On `finish` the writer has ended, so drain the pipe. On drop, stop here.
                    if end.is_ok() {
                        self.drain(&mut buffer);
                    }
                    return;
                }
                ready = self.receiver.readable() => {
                    if ready.is_err() {
                        return;
                    }
                }
            }
            if self.copy_chunk(&mut buffer) > 0 {
                self.world.sleep(COPY_INTERVAL).await;
            }
        }
    }

    /// Copies the available output, and returns its length.
    fn copy_chunk(&self, buffer: &mut [u8]) -> usize {
        let Ok(count) = self.receiver.try_read(buffer) else { return 0 };
        self.stream.append(&buffer[..count]);
        count
    }

    /// Copies all available output. Reads from the kernel directly: the runtime may not have seen the readiness event
    /// yet.
    fn drain(&self, buffer: &mut [u8]) {
        while let Ok(count @ 1..) = rustix::io::read(&self.receiver, &mut *buffer) {
            self.stream.append(&buffer[..count]);
        }
    }
}

fn older(log: &Path) -> PathBuf {
    log.with_extension("log.1")
}

fn append(log: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut file = File::options().create(true).append(true).open(log)?;
    if file.metadata()?.len() + bytes.len() as u64 > SEGMENT_BYTES {
        std::fs::rename(log, older(log))?;
        file = File::options().create(true).append(true).open(log)?;
    }
    file.write_all(bytes)
}

fn tail_of(path: &Path, bytes: usize) -> std::io::Result<Vec<u8>> {
    let mut file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(bytes as u64)))?;
    let mut out = Vec::new();
    file.take(bytes as u64).read_to_end(&mut out)?;
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn log_keeps_its_last_lines_and_stays_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let stream = Stream::new(dir.path(), "console");
        stream.create().unwrap();
        let (_hold, write) = stream.ends().unwrap();
        let mut write = File::from(write);

        // The agent is down: the writer gets an error instead of blocking.
        let mut taken = 0;
        while let Ok(count) = write.write(&[b'.'; 4096]) {
            taken += count;
            assert!(taken <= PIPE_BYTES, "the pipe takes more than it may");
        }
        // The agent returns, and finds the output that fit into the pipe.
        let follower = stream.follow(&world).unwrap();
        let mut sent = 0;
        while sent < 3 * SEGMENT_BYTES as usize {
            match write.write(&[b'x'; 4096]) {
                Ok(count) => sent += count,
                Err(_full) => tokio::task::yield_now().await,
            }
        }
        follower.finish().await;
        let follower = stream.follow(&world).unwrap();
        write.write_all(b"\nthe end\n\n").unwrap();
        follower.finish().await;

        let size = |path: &Path| path.metadata().unwrap().len();
        assert!(size(&stream.log) + size(&older(&stream.log)) <= 2 * SEGMENT_BYTES);
        assert_eq!(stream.last(9).unwrap(), b"the end\n\n");
        let stored = stream.last(1 << 20).unwrap().len();
        assert!(stored >= SEGMENT_BYTES as usize - CHUNK_BYTES, "only {stored} bytes are kept");
        assert!(stream.last_line().unwrap().ends_with("the end"));
    }
}
