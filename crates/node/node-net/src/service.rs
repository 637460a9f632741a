//! The node's services for guests: DHCP, router advertisements, DNS and metadata. One thread serves all networks.
//!
//! A socket stays in the namespace where it was opened, so sockets are opened inside each network's namespace
//! ([`Sockets::open`]) and all served here, on this thread's own runtime. Guests are identified by the mark that the
//! bridge rules set on their packets.
//!
//! Limits: each network handles one datagram at a time. Each tap has at most [`CONNECTIONS_PER_TAP`] connections, each
//! with a small buffer and a timeout, so a slow or greedy guest affects only itself.
//!
//! The responses are computed by pure functions in [`crate::dhcp`], [`crate::advert`] and [`crate::metadata`].
#![expect(clippy::disallowed_methods, reason = "this shell talks to real sockets on a runtime of its own thread")]

mod dns;
pub(crate) mod http;
mod sockets;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::Ipv6Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use driver::{GuestId, NetworkId, Watcher};
use parking_lot::RwLock;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;

use crate::advert::{self, Advert, GratuitousArp};
use crate::dhcp::{self, Lease};
use crate::metadata::Tree;
use crate::plan::Index;
use crate::zone::Zones;
use crate::{dhcpv6, rules, sys};

use sockets::SocketsV6;

pub(crate) use sockets::Sockets;

/// Maximum concurrent metadata connections per guest.
const CONNECTIONS_PER_TAP: usize = 8;
/// Minimum interval between advertisement rounds, regardless of solicitations.
const ADVERT_PAUSE: Duration = Duration::from_millis(500);
/// How often a change is repeated, and at which interval.
const ROUNDS: u32 = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(700);

/// The receiver of data that guests post. `None` until one is registered.
pub(crate) type Listener = Arc<RwLock<Option<Arc<dyn Watcher>>>>;

/// The response data for one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PortAnswers {
    pub(crate) guest: GuestId,
    pub(crate) project: String,
    pub(crate) lease: Option<Lease>,
    /// The addresses that DHCPv6 assigns.
    pub(crate) leased: Vec<Ipv6Addr>,
    pub(crate) dhcpv6_options: Vec<driver::Dhcpv6Option>,
    pub(crate) metadata: Tree,
}

/// The response data for a network's services.
#[derive(Clone)]
pub(crate) struct Answers {
    pub(crate) ports: BTreeMap<Index, Arc<PortAnswers>>,
    pub(crate) adverts: Vec<Advert>,
    pub(crate) gateways: Vec<GratuitousArp>,
    pub(crate) settings: Option<dhcpv6::Settings>,
    /// DNS names per project, so that on a shared network a server cannot impersonate another project's.
    pub(crate) zones: Arc<Zones>,
}

/// A network's current response data, replaced while the services run.
pub(crate) struct CurrentAnswers {
    answers: RwLock<Arc<Answers>>,
    changed: Notify,
    listener: Listener,
}

impl CurrentAnswers {
    pub(crate) fn new(answers: Answers, listener: Listener) -> Arc<CurrentAnswers> {
        Arc::new(CurrentAnswers { answers: RwLock::new(Arc::new(answers)), changed: Notify::new(), listener })
    }

    pub(crate) fn set(&self, answers: Answers) {
        let answers = Arc::new(answers);
        let before = std::mem::replace(&mut *self.answers.write(), Arc::clone(&answers));
        if before.adverts != answers.adverts || before.gateways != answers.gateways {
            self.changed.notify_one();
        }
    }

    /// Replaces the data of some ports, in one step.
    pub(crate) fn replace_ports(
        &self,
        removed: impl Iterator<Item = Index>,
        added: impl Iterator<Item = (Index, Arc<PortAnswers>)>,
    ) {
        let mut answers = self.answers.write();
        let ports = &mut Arc::make_mut(&mut *answers).ports;
        for index in removed {
            ports.remove(&index);
        }
        ports.extend(added);
    }

    pub(crate) fn get(&self) -> Arc<Answers> {
        self.answers.read().clone()
    }

    /// The local answer to a DNS query with this mark. `None` if it should be forwarded.
    pub(crate) fn name(&self, mark: u32, question: &[u8]) -> Option<Vec<u8>> {
        let project = &self.port(mark)?.project;
        self.get().zones.answer(project, question)
    }

    /// The port that a packet with this mark came from.
    pub(crate) fn port(&self, mark: u32) -> Option<Arc<PortAnswers>> {
        self.get().ports.get(&rules::index_of(mark)?).cloned()
    }
}

/// A channel of the standard library, since tokio's would panic if the caller blocked on a runtime thread.
type Reply<T> = std::sync::mpsc::Sender<T>;

enum Command {
    Start(NetworkId, Sockets, Arc<CurrentAnswers>, Reply<io::Result<()>>),
    Stop(NetworkId, Reply<()>),
    Announce(File, Vec<Vec<u8>>),
}

/// Handle of the service thread, which exits when this is dropped.
pub(crate) struct Services {
    commands: Option<mpsc::UnboundedSender<Command>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Services {
    /// `resolvers`: the file that lists the upstream DNS servers.
    pub(crate) fn start(resolvers: &Path) -> io::Result<Services> {
        // Bounded by the callers: each waits for its reply before sending again.
        let (commands, inbox) = mpsc::unbounded_channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let resolvers = Arc::from(resolvers);
        let serve = move || runtime.block_on(serve(inbox, resolvers));
        let thread = std::thread::Builder::new().name("node-net".into()).spawn(serve)?;
        Ok(Services { commands: Some(commands), thread: Some(thread) })
    }

    /// Serves `network` on these sockets, replacing its previous services.
    pub(crate) fn serve(&self, network: NetworkId, sockets: Sockets, current: Arc<CurrentAnswers>) -> io::Result<()> {
        self.call(|done| Command::Start(network, sockets, current, done))?
    }

    /// Stops the services of `network`. Their sockets are closed when this returns.
    pub(crate) fn stop(&self, network: NetworkId) -> io::Result<()> {
        self.call(|done| Command::Stop(network, done))
    }

    /// Sends frames on this socket, repeated over a few seconds. Returns immediately.
    pub(crate) fn announce(&self, socket: File, frames: Vec<Vec<u8>>) {
        if let Some(commands) = &self.commands {
            // Without its thread this process is about to exit, and the next one announces again.
            let _ended = commands.send(Command::Announce(socket, frames));
        }
    }

    fn call<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> io::Result<T> {
        let gone = || io::Error::other("the network services thread has exited");
        let (done, reply) = std::sync::mpsc::channel();
        self.commands.as_ref().ok_or_else(gone)?.send(command(done)).map_err(|_| gone())?;
        reply.recv().map_err(|_| gone())
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        drop(self.commands.take());
        if let Some(thread) = self.thread.take() {
            // A panic there has been printed already.
            let _panicked = thread.join();
        }
    }
}

async fn serve(mut inbox: mpsc::UnboundedReceiver<Command>, resolvers: Arc<Path>) {
    let mut running: BTreeMap<NetworkId, Vec<JoinHandle<()>>> = BTreeMap::new();
    while let Some(command) = inbox.recv().await {
        match command {
            Command::Start(network, sockets, current, done) => {
                stop(running.remove(&network)).await;
                // The caller may have given up; the services run regardless.
                let _caller_gone = done.send(start(sockets, current, &resolvers).map(|tasks| {
                    running.insert(network, tasks);
                }));
            }
            Command::Stop(network, done) => {
                stop(running.remove(&network)).await;
                let _caller_gone = done.send(());
            }
            Command::Announce(socket, frames) => drop(tokio::spawn(announce(socket, frames))),
        }
    }
}

async fn stop(tasks: Option<Vec<JoinHandle<()>>>) {
    for task in tasks.into_iter().flatten() {
        task.abort();
        // The error only reports the requested abort.
        let _aborted = task.await;
    }
}

fn start(sockets: Sockets, current: Arc<CurrentAnswers>, resolvers: &Arc<Path>) -> io::Result<Vec<JoinHandle<()>>> {
    let Sockets { dhcp, frames, http, dns_udp, dns_tcp, v6 } = sockets;
    let shared = || Arc::clone(&current);
    let (dhcp, dns_udp) = (sys::watch(dhcp)?, sys::watch(dns_udp)?);
    let http = tokio::net::TcpListener::from_std(http)?;
    let dns_tcp = tokio::net::TcpListener::from_std(dns_tcp)?;
    let (solicitations, of_v6) = match v6 {
        Some(SocketsV6 { solicitations, dhcp, http }) => {
            let (dhcp, http) = (sys::watch(dhcp)?, tokio::net::TcpListener::from_std(http)?);
            (Some(sys::watch(solicitations)?), Some((dhcp, http)))
        }
        None => (None, None),
    };
    let mut tasks = vec![
        tokio::spawn(answer_dhcp(dhcp, shared())),
        tokio::spawn(advertise(solicitations, frames, shared())),
        tokio::spawn(http::listen(http, shared())),
        tokio::spawn(dns::answer(dns_udp, shared(), Arc::clone(resolvers))),
        tokio::spawn(dns::serve_tcp(dns_tcp, shared(), Arc::clone(resolvers))),
    ];
    if let Some((dhcp, http)) = of_v6 {
        tasks.push(tokio::spawn(answer_dhcpv6(dhcp, shared())));
        tasks.push(tokio::spawn(http::listen(http, shared())));
    }
    Ok(tasks)
}

/// Backs off after a socket error, so that a persistent one does not cause a busy loop.
async fn pause_after(what: &str, error: &io::Error) {
    tracing::warn!(%error, "{what} failed");
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// The next DHCP or DHCPv6 message from a port, with that port's mark.
async fn next_request(socket: &AsyncFd<socket2::Socket>, buffer: &mut [u8]) -> (u32, sys::Datagram) {
    loop {
        match socket.async_io(Interest::READABLE, |socket| sys::receive(socket.as_fd(), buffer)).await {
            Ok(received) if let Some(mark) = rules::mark_from_address(received.to) => return (mark, received),
            Ok(_) => {}
            Err(error) => pause_after("receiving a DHCP message", &error).await,
        }
    }
}

async fn answer_dhcp(socket: AsyncFd<socket2::Socket>, current: Arc<CurrentAnswers>) {
    let mut buffer = [0u8; 1500];
    loop {
        let (mark, received) = next_request(&socket, &mut buffer).await;
        let Some(port) = current.port(mark) else { continue };
        let answer = port.lease.as_ref().and_then(|lease| dhcp::answer(lease, &buffer[..received.length]));
        if let Some(answer) = answer
            && let Err(error) = send_dhcp(socket.get_ref(), mark, &answer)
        {
            tracing::debug!(%error, "failed to send a DHCP reply");
        }
    }
}

/// The request's mark confines the reply to the requesting tap.
fn send_dhcp(socket: &socket2::Socket, mark: u32, answer: &dhcp::Response) -> io::Result<()> {
    socket.set_mark(mark)?;
    let to = std::net::SocketAddrV4::new(answer.to.unwrap_or(std::net::Ipv4Addr::BROADCAST), 68);
    socket.send_to(&answer.bytes, &to.into()).map(drop)
}

/// Serves DHCPv6 addresses and options to guests.
async fn answer_dhcpv6(socket: AsyncFd<socket2::Socket>, current: Arc<CurrentAnswers>) {
    let mut buffer = [0u8; 1500];
    loop {
        let (mark, received) = next_request(&socket, &mut buffer).await;
        let (answers, Some(port)) = (current.get(), current.port(mark)) else { continue };
        let settings = answers.settings.as_ref();
        let answer = settings
            .and_then(|settings| settings.answer(&port.leased, &port.dhcpv6_options, &buffer[..received.length]));
        // The request's mark confines the reply to the requesting tap.
        let send = |answer: Vec<u8>| {
            socket.get_ref().set_mark(mark)?;
            socket.get_ref().send_to(&answer, &received.from.into())
        };
        if let Some(Err(error)) = answer.map(send) {
            tracing::debug!(%error, "failed to send a DHCPv6 reply");
        }
    }
}

/// Advertises on change, on solicitation and periodically. After a change everything is repeated, since frames may be
/// lost and some neighbours ignore a second update within one second.
async fn advertise(solicitations: Option<AsyncFd<socket2::Socket>>, frames: File, current: Arc<CurrentAnswers>) {
    let mut rounds = ROUNDS;
    let (mut advertised, mut withdrawn): (Vec<Advert>, Vec<Advert>) = Default::default();
    loop {
        let answers = current.get();
        if advertised != answers.adverts {
            if rounds == 0 {
                withdrawn.clear();
            }
            withdrawn.append(&mut advertised);
            withdrawn = advert::withdrawn(&withdrawn, &answers.adverts);
            advertised.clone_from(&answers.adverts);
            rounds = ROUNDS;
        }
        let withdrawals = withdrawn.iter().filter(|_| rounds > 0).map(Advert::frame);
        let gateways = answers.gateways.iter().filter(|_| rounds > 0).map(GratuitousArp::frame);
        for frame in advertised.iter().map(Advert::frame).chain(withdrawals).chain(gateways) {
            if let Err(error) = io::Write::write_all(&mut &frames, &frame) {
                tracing::debug!(%error, "an advertisement could not be sent");
            }
        }
        tokio::time::sleep(ADVERT_PAUSE).await;
        let idle = if rounds > 0 { ROUND_PAUSE } else { advert::INTERVAL };
        tokio::select! {
            () = current.changed.notified() => rounds = ROUNDS,
            () = solicited(solicitations.as_ref()) => {}
            () = tokio::time::sleep(idle) => rounds = rounds.saturating_sub(1),
        }
    }
}

async fn announce(socket: File, frames: Vec<Vec<u8>>) {
    for _ in 0..ROUNDS {
        for frame in &frames {
            if let Err(error) = io::Write::write_all(&mut &socket, frame) {
                tracing::debug!(%error, "an address could not be announced");
            }
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// Completes when a guest sends a router solicitation.
async fn solicited(socket: Option<&AsyncFd<socket2::Socket>>) {
    let Some(socket) = socket else { return std::future::pending().await };
    let mut buffer = [0u8; 256];
    loop {
        let receive = |socket: &socket2::Socket| io::Read::read(&mut &*socket, &mut buffer);
        match socket.async_io(Interest::READABLE, receive).await {
            Ok(length) if advert::is_solicitation(&buffer[..length]) => return,
            Ok(_) => {}
            Err(error) => pause_after("receiving a solicitation", &error).await,
        }
    }
}
