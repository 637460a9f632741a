//! A confined `qemu-nbd` that serves one disk to this process, and dies with it.
//!
//! It inherits its listening socket, whose name is removed before it starts, so no other process can connect. Its sandbox
//! has only the files of the disk, which also separates it from the other processes of its user.

use std::fs::{File, Permissions};
use std::io::{Read, Seek};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use driver::DriverError;
use qemu::accel::Accel;
use qemu::{Context, Launch, Process, Result, Ruleset, Sandbox, failed, refused};
use volume_backup::Workers;
use world::World;

use crate::capture::{FIRST_TOOL_FD, ToolDisk};
use crate::nbd_client::NbdClient;
use crate::storage::NodeStorage;

/// The uid of all these processes; no guest and no conversion of an image uses it.
const USER: u32 = 1_999_999_998;
/// The threads of a backup or a restore, each with a connection.
pub(crate) const THREADS: usize = 4;
/// Socket activation: the listening socket is descriptor 3, and the environment names the process.
const LISTEN_FD: i32 = 3;
const ACTIVATE: &str = r#"LISTEN_FDS=1 LISTEN_PID=$$ exec "$@""#;
/// By default, glibc returns the buffer of each request to the kernel. The page faults triple the CPU time of `qemu-nbd`.
const RETAIN_BUFFERS: &str = "MALLOC_MMAP_THRESHOLD_=8388608 MALLOC_TRIM_THRESHOLD_=33554432";
/// How long a request may take. A flush writes all of the page cache that the restore has filled.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(900);
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);
const KILL_DELAY: Duration = Duration::from_secs(5);
const OUTPUT_BYTES_MAX: u64 = 4096;
const CANNOT: &str = "cannot start qemu-nbd";

/// The access of the process to its disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// A disk that is open through `qemu-nbd`.
pub(crate) struct NbdDisk {
    pub(crate) client: Arc<NbdClient>,
    pub(crate) workers: Workers,
    server: Server,
}

/// The process. It exits when its connections are closed; after a drop it is killed if it does not.
struct Server {
    world: World,
    process: Process,
}

impl Drop for Server {
    fn drop(&mut self) {
        let (world, process) = (self.world.clone(), self.process.clone());
        self.world.spawn("reap qemu-nbd", async move {
            let _killed_otherwise = world.timeout(KILL_DELAY, process.ended()).await;
            let _may_have_exited = process.kill();
            let _reaped_anyway = process.ended().await;
            process.reap();
        });
    }
}

impl NbdDisk {
    pub(crate) async fn open(storage: &NodeStorage, disk: &ToolDisk, access: Access) -> Result<NbdDisk> {
        let workers = Workers::threads(THREADS)?;
        let (listener, connections) = connect(storage).context(CANNOT)?;
        let log = rustix::fs::memfd_create("qemu-nbd", rustix::fs::MemfdFlags::CLOEXEC);
        let mut log = File::from(log.map_err(std::io::Error::from).context(CANNOT)?);
        let user = (rustix::process::geteuid().is_root() && !disk.needs_credentials).then_some(USER);
        let files = disk.files.iter().filter(|_| user.is_some()).map(File::try_clone);
        let files = files.collect::<std::io::Result<Vec<_>>>().context(CANNOT)?;
        // A file on NFS may block.
        let widened = workers.run(move || permit(files, access).context(CANNOT)).await?;
        let program = storage.img.qemu_img.with_file_name("qemu-nbd");
        let (sandbox, tool) = (sandbox_of(disk, access), program.clone());
        let ruleset = workers.run(move || sandbox.map(|it| it.prepare(&tool)).transpose().context(CANNOT)).await?;
        let process = spawn(&program, (disk, access), (user, ruleset), listener, &log).context(CANNOT)?;
        let server = Server { world: storage.world.clone(), process };
        let negotiate = move || {
            let client = NbdClient::negotiate(connections);
            widened.into_iter().try_for_each(|(file, mode)| file.set_permissions(mode)).context(CANNOT).and(client)
        };
        match workers.run(negotiate).await {
            Ok(client) => Ok(NbdDisk { client: Arc::new(client), workers, server }),
            Err(error) => Err(start_error(&mut log, &program, &error)),
        }
    }

    /// Lets the process close the disk. A killed one would leave its registration in a pool.
    pub(crate) async fn close(self) -> Result<()> {
        self.client.disconnect();
        let ended = self.server.world.timeout(EXIT_TIMEOUT, self.server.process.ended()).await;
        ended.map_err(|_| failed!("qemu-nbd does not exit"))?.context("cannot wait for qemu-nbd")
    }
}

/// `None` for a raw disk in a pool: it has no header that could name a file.
fn sandbox_of(disk: &ToolDisk, access: Access) -> Option<Sandbox> {
    let files = disk.files.iter().map(|file| PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))).collect();
    let sandbox = match access {
        Access::Read => Sandbox { read: files, ..Sandbox::default() },
        Access::Write => Sandbox { write: files, ..Sandbox::default() },
    };
    (!disk.needs_credentials).then_some(sandbox)
}

/// Lets the process open the files that it inherits. Other users cannot reach them: their directory is closed. Returns the
/// files that were made writable, with the permissions to restore once they are open.
fn permit(files: Vec<File>, access: Access) -> std::io::Result<Vec<(File, Permissions)>> {
    let (needed, mut widened) = (if access == Access::Write { 0o006 } else { 0o004 }, Vec::new());
    for file in files {
        let before = file.metadata()?.permissions();
        if before.mode() & needed != needed {
            file.set_permissions(Permissions::from_mode(before.mode() | needed))?;
            widened.extend((access == Access::Write).then_some((file, before)));
        }
    }
    Ok(widened)
}

/// A listening socket without a name, and the connections that wait for it.
fn connect(storage: &NodeStorage) -> std::io::Result<(UnixListener, Vec<UnixStream>)> {
    // The path of a socket is limited to about 100 bytes.
    let (dir, name) = (File::open(storage.layout.root())?, u64::from_le_bytes(storage.world.random()));
    let path = format!("/proc/self/fd/{}/nbd-{name:016x}", dir.as_raw_fd());
    let listener = UnixListener::bind(&path)?;
    let connections: std::io::Result<Vec<_>> = (0..THREADS).map(|_| UnixStream::connect(&path)).collect();
    std::fs::remove_file(&path)?;
    let connections = connections?;
    for connection in &connections {
        connection.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        connection.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    }
    Ok((listener, connections))
}

fn spawn(
    program: &Path,
    (disk, access): (&ToolDisk, Access),
    (user, ruleset): (Option<u32>, Option<Ruleset>),
    listener: UnixListener,
    log: &File,
) -> std::io::Result<Process> {
    let (program, shared) = (program.to_string_lossy(), format!("--shared={THREADS}"));
    let script = format!("{RETAIN_BUFFERS} {ACTIVATE}");
    let mut argv =
        vec!["--pdeathsig", "KILL", "/bin/sh", "-c", script.as_str(), "qemu-nbd", &*program, shared.as_str()];
    argv.push(if access == Access::Write { "--cache=writeback" } else { "--read-only" });
    argv.extend(["--image-opts", disk.options.as_str()]);
    let mut descriptors = vec![(OwnedFd::from(listener), LISTEN_FD)];
    for (file, number) in disk.files.iter().zip(FIRST_TOOL_FD..) {
        descriptors.push((file.try_clone()?.into(), number));
    }
    let launch = Launch {
        program: Path::new("setpriv"),
        argv: argv.into_iter().map(str::to_owned).collect(),
        descriptors,
        log: log.try_clone()?.into(),
        groups: Vec::new(),
        user,
        accel: Accel::Tcg,
        background: false,
    };
    match ruleset {
        Some(ruleset) => launch.spawn_sandboxed(ruleset),
        None => launch.spawn(),
    }
}

fn start_error(log: &mut File, program: &Path, error: &DriverError) -> DriverError {
    let mut output = Vec::new();
    let _may_be_empty = log.rewind().and_then(|()| log.take(OUTPUT_BYTES_MAX).read_to_end(&mut output));
    match String::from_utf8_lossy(&output).trim() {
        "" => failed!("{CANNOT}: {error}"),
        output if output.ends_with(": not found") => {
            refused!(HypervisorStartFailed, "{} is not installed on this node", program.display())
        }
        output => driver::DriverError::Failed(qemu::tool_failure("cannot open the volume", output)),
    }
}
