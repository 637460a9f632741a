//! Starts one confined HAProxy.
//!
//! The process has its own user, cgroups and Landlock sandbox, and can open no file but the system's programs. The agent
//! passes its configuration, its TLS files, its admin socket and its listening sockets as descriptors.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::Arc;

use node_spec::balancer::BalancerId;
use qemu::accel::Accel;
use qemu::{Context, Launch, Limits, Process, Result, Sandbox, failed, files, refused};
use rustix::fs::{FileType, MemfdFlags, Mode, OFlags};
use socket2::{Domain, Socket, Type};

use super::acl::REGEX_SCRIPT;
use super::cli::Cli;
use super::plan::{ADMIN_FD, CONFIG_FD, FIRST_LISTENER_FD, Part, Plan, STATE_FD};
use super::tls::TlsInput;
use crate::config::{Config, cgroup};
use crate::namespace::Namespace;

/// The limits of all processes of a balancer together. A busy connection has two buffers of 16 KiB, and two sockets.
const MEMORY_MIB: u64 = 1024;
const THREADS: u64 = 64;
/// The further memory for each side with TLS. OpenSSL has about 50 KiB for a busy connection.
const TLS_MEMORY_MIB: u64 = 1024;
const BACKLOG: i32 = 4096;
const OUTPUT: &str = "haproxy.pipe";
/// The capacity of a pipe.
const OUTPUT_BYTES_MAX: u64 = 1 << 16;

/// The outcome of a start.
pub(super) enum StartOutcome {
    Serving(Process, Cli),
    /// HAProxy has rejected this part, and has ended.
    Invalid(Part),
}

pub(super) struct Launcher {
    pub(super) config: Arc<Config>,
    pub(super) id: BalancerId,
    pub(super) namespace: Arc<Namespace>,
    pub(super) dir: PathBuf,
    /// The processes' output. They hold both ends without blocking, so an absent agent only loses lines.
    output: File,
}

impl Launcher {
    pub(super) fn new(config: Arc<Config>, id: BalancerId, namespace: Arc<Namespace>) -> Result<Launcher> {
        let dir = config.dir_of(id);
        let path = dir.join(OUTPUT);
        let created = rustix::fs::mknodat(rustix::fs::CWD, &path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0);
        let output = match created {
            Ok(()) | Err(rustix::io::Errno::EXIST) => {
                rustix::fs::open(&path, OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())
            }
            Err(error) => Err(error),
        };
        let output = output.map_err(io::Error::from).context("cannot open the pipe of HAProxy's output")?.into();
        Ok(Launcher { config, id, namespace, dir, output })
    }

    pub(super) fn output_path(&self) -> PathBuf {
        self.dir.join(OUTPUT)
    }

    /// Empties the pipe. HAProxy writes a line when a server fails or recovers.
    pub(super) fn take_output(&self) -> String {
        let mut bytes = Vec::new();
        let _would_block = (&self.output).take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Calls `action` with a path of an admin socket that is short enough for a socket address.
    fn at_admin_socket<T>(&self, admin: u8, action: impl FnOnce(PathBuf) -> io::Result<T>) -> io::Result<T> {
        let dir = File::open(&self.dir)?;
        action(format!("/proc/self/fd/{}/admin{admin}.sock", dir.as_raw_fd()).into())
    }

    pub(super) fn connect(&self, admin: u8) -> io::Result<Cli> {
        Cli::new(self.at_admin_socket(admin, UnixStream::connect)?)
    }

    /// Starts a process and waits until it serves. `previous` is the serving process, with its number of sockets.
    pub(super) fn start(
        &self,
        plan: &Plan,
        server_states: &str,
        admin: u8,
        previous: Option<(&Process, usize)>,
    ) -> Result<StartOutcome> {
        self.config.probe()?;
        let inputs = self.prepare_inputs(plan, server_states)?;
        let limits = Limits::of_program(MEMORY_MIB + TLS_MEMORY_MIB * u64::from(plan.tls_sides), THREADS);
        let groups = self.config.cgroups.ensure(cgroup(self.id), limits).context("cannot create HAProxy's cgroups")?;
        let inherited = previous.map(|(process, sockets)| self.listening_sockets(process, sockets)).unwrap_or_default();
        self.take_output();
        let spawned = self.namespace.enter(|| self.spawn(plan, inputs, admin, inherited, groups));
        let (process, stream) = spawned.context("cannot start HAProxy")?;
        match Cli::new(stream) {
            Ok(cli) => {
                let _only_for_operators = std::fs::write(self.dir.join("haproxy.cfg"), &plan.text);
                Ok(StartOutcome::Serving(process, cli))
            }
            Err(error) => {
                super::kill(&process)?;
                find_invalid_part(plan, process.id(), &self.take_output(), &error).map(StartOutcome::Invalid)
            }
        }
    }

    /// The files that a process reads at its start, each with the number of its descriptor.
    fn prepare_inputs(&self, plan: &Plan, server_states: &str) -> Result<Vec<(OwnedFd, i32)>> {
        let create = |text: &str| memory_file(text).context("cannot create an input of HAProxy");
        let mut inputs = vec![(create(&plan.text)?, CONFIG_FD), (create(server_states)?, STATE_FD)];
        if let Some(number) = plan.script_fd {
            inputs.push((create(REGEX_SCRIPT)?, number));
        }
        for (number, input) in &plan.tls_inputs.by_fd {
            let file = match input {
                TlsInput::Certificate(file) | TlsInput::Fixed(file) => {
                    create(&self.config.tls_files.read(self.id, *file)?)?
                }
                TlsInput::CertificateList(paths) => create(paths)?,
            };
            inputs.push((file, *number));
        }
        Ok(inputs)
    }

    fn spawn(
        &self,
        plan: &Plan,
        mut descriptors: Vec<(OwnedFd, i32)>,
        admin: u8,
        mut inherited: BTreeMap<SocketAddr, Socket>,
        groups: Vec<PathBuf>,
    ) -> io::Result<(Process, UnixStream)> {
        let (admin_socket, stream) = self.at_admin_socket(admin, |path| {
            files::remove_if_exists(&path)?;
            Ok((UnixListener::bind(&path)?, UnixStream::connect(&path)?))
        })?;
        descriptors.push((admin_socket.into(), ADMIN_FD));
        for (address, number) in plan.sockets.iter().zip(FIRST_LISTENER_FD..) {
            let socket = inherited.remove(address).map_or_else(|| listen(*address), Ok)?;
            descriptors.push((socket.into(), number));
        }
        let program = self.config.haproxy.as_path();
        let sandbox = Sandbox { read: Vec::new(), write: groups.clone(), network: true }.prepare(program)?;
        let launch = Launch {
            program,
            argv: vec!["-db".into(), "-f".into(), format!("/proc/self/fd/{CONFIG_FD}")],
            descriptors,
            log: self.output.try_clone()?.into(),
            groups,
            user: Some(self.namespace.user()),
            accel: Accel::Tcg,
            background: false,
        };
        Ok((launch.spawn_sandboxed(sandbox)?, stream))
    }

    /// Copies of a process's listening sockets. Without a copy, a second socket takes over the port, and only the
    /// connections in the first one's backlog are lost.
    fn listening_sockets(&self, process: &Process, count: usize) -> BTreeMap<SocketAddr, Socket> {
        let mut sockets = BTreeMap::new();
        for number in (FIRST_LISTENER_FD..).take(count) {
            match process.duplicate(number) {
                Ok(copy) => {
                    let socket = copy.map(Socket::from).filter(|socket| socket.is_listener().unwrap_or(false));
                    sockets.extend(socket.and_then(|socket| Some((socket.local_addr().ok()?.as_socket()?, socket))));
                }
                Err(error) => tracing::warn!(balancer = %self.id, %error, "cannot copy a listening socket of HAProxy"),
            }
        }
        sockets
    }
}

/// A listening socket. The namespace need not have the address yet.
fn listen(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    if address.is_ipv4() {
        socket.set_freebind_v4(true)?;
    } else {
        socket.set_freebind_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

fn memory_file(text: &str) -> io::Result<OwnedFd> {
    let mut file = File::from(rustix::fs::memfd_create("haproxy", MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    Ok(file.into())
}

/// The part that caused a failed start, or else its error. An alert about a rule quotes its value, which must not reach
/// the logs.
fn find_invalid_part(plan: &Plan, pid: u32, output: &str, error: &io::Error) -> Result<Part> {
    // Older processes write to the same pipe.
    let own = format!("({pid})");
    let mut alerts = output.lines().filter(|line| line.starts_with("[ALERT]") && line.contains(&own));
    let marker = format!("/fd/{CONFIG_FD}:");
    // The first alert about a CA or a CRL lacks the line number.
    let Some(alert) = alerts.clone().find(|line| line.contains(&marker)).or_else(|| alerts.next()) else {
        let last = output.lines().next_back().map_or_else(|| error.to_string(), ToString::to_string);
        return Err(failed!("HAProxy has not started: {last}"));
    };
    let alert = alert.split_once(" : ").map_or(alert, |(_, text)| text);
    let location = alert.split_once(&marker).and_then(|(_, rest)| rest.split_once(']'));
    let line = location.and_then(|(line, _)| line.parse::<usize>().ok());
    match line.map(|line| plan.part_lines.get(&line)) {
        Some(Some(part)) => Ok(*part),
        Some(None) => Err(refused!("HAProxy has rejected the load balancer's configuration: {alert}")),
        None => Err(failed!("HAProxy has not started: {alert}")),
    }
}
