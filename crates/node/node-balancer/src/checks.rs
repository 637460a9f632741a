//! The health checks that the agent runs from within a balancer's namespace: PING, and those of UDP pools.
//!
//! While the agent is down, members retain their state.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use node_spec::balancer::{BalancerSpec, MemberId, Monitor, MonitorType, Pool};
use qemu::{Context, Result};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, UdpSocket};
use world::World;

use crate::health::{agent_monitor, check_host, check_target, enabled_members};
use crate::namespace::Namespace;
use crate::socket_limit::SocketLimit;

/// ICMP echo requests. The kernel fills in the identifier and the checksum.
const ECHO_V4: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 1];
const ECHO_V6: [u8; 8] = [128, 0, 0, 0, 0, 0, 0, 1];

/// The longest time for which a check holds its socket, while those of other balancers may be waiting for one.
const TIMEOUT_SECONDS_MAX: u32 = 60;

/// The checks of one pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PoolChecks {
    pub(crate) monitor: Monitor,
    host: Option<String>,
    targets: Vec<(MemberId, SocketAddr)>,
}

impl PoolChecks {
    /// `None` if the agent does not check this pool.
    pub(crate) fn of(spec: &BalancerSpec, pool: &Pool) -> Option<PoolChecks> {
        let monitor = agent_monitor(pool)?.clone();
        let targets = enabled_members(pool).map(|member| (member.id, check_target(member))).collect();
        Some(PoolChecks { host: check_host(&monitor, &spec.vips), monitor, targets })
    }

    pub(crate) fn interval(&self) -> Duration {
        Duration::from_secs(self.monitor.delay_seconds.max(1).into())
    }

    /// Checks all members, and returns whether each has passed. An error is the node's, not a member's.
    pub(crate) async fn run(
        &self,
        world: &World,
        namespace: &Arc<Namespace>,
        limit: &SocketLimit,
    ) -> Result<Vec<(MemberId, bool)>> {
        let mut results = Vec::with_capacity(self.targets.len());
        for batch in self.targets.chunks(limit.batch_max()) {
            let _permits = limit.acquire(batch.len()).await;
            results.extend(self.run_batch(world, namespace, batch).await?);
        }
        Ok(results)
    }

    async fn run_batch(
        &self,
        world: &World,
        namespace: &Arc<Namespace>,
        batch: &[(MemberId, SocketAddr)],
    ) -> Result<Vec<(MemberId, bool)>> {
        let (namespace, targets, kind) = (Arc::clone(namespace), batch.to_vec(), self.monitor.kind);
        let open = move || namespace.enter(|| open_sockets(kind, &targets)).context("cannot open a socket");
        let sockets = qemu::files::off_thread("check members", open).await?;
        let timeout = Duration::from_secs(self.monitor.timeout_seconds.clamp(1, TIMEOUT_SECONDS_MAX).into());
        let checks = batch.iter().copied().zip(sockets).map(|((member, target), socket)| async move {
            let result = world.timeout(timeout, self.check(socket, target)).await;
            // A UDP service need not respond.
            (member, result.map_or(kind == MonitorType::UdpConnect, |passed| passed.unwrap_or(false)))
        });
        let checks: Vec<_> = checks.collect();
        Ok(futures_util::future::join_all(checks).await)
    }

    async fn check(&self, socket: Socket, target: SocketAddr) -> io::Result<bool> {
        match self.monitor.kind {
            MonitorType::Ping => exchange(socket, target, if target.is_ipv4() { &ECHO_V4 } else { &ECHO_V6 }).await,
            MonitorType::UdpConnect => exchange(socket, target, b"X").await,
            MonitorType::Tcp => TcpSocket::from_std_stream(socket.into()).connect(target).await.map(|_| true),
            MonitorType::Http => self.check_http(socket, target).await,
            // `Pool::validate` allows these only where HAProxy runs them.
            MonitorType::Https | MonitorType::TlsHello => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    async fn check_http(&self, socket: Socket, target: SocketAddr) -> io::Result<bool> {
        let http = &self.monitor.http;
        let host = self.host.as_ref().map(|host| format!("Host: {host}\r\n")).unwrap_or_default();
        let minor = u8::from(http.is_http11);
        let request = format!("{} {} HTTP/1.{minor}\r\n{host}Connection: close\r\n\r\n", http.method, http.path);
        let mut stream = TcpSocket::from_std_stream(socket.into()).connect(target).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut start = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut start).await?;
        let start = String::from_utf8_lossy(&start);
        let status = start.strip_prefix("HTTP/1.").and_then(|rest| rest.split_once(' ')?.1.parse::<u16>().ok());
        Ok(status.is_some_and(|status| http.expected_codes.ranges().iter().any(|range| range.contains(&status))))
    }
}

/// Sends a datagram, and waits for a response or an ICMP error.
async fn exchange(socket: Socket, target: SocketAddr, request: &[u8]) -> io::Result<bool> {
    socket.connect(&target.into())?;
    let socket = UdpSocket::from_std(socket.into())?;
    socket.send(request).await?;
    socket.recv(&mut [0; 8]).await.map(|_| true)
}

/// One socket for each target, in this thread's namespace.
fn open_sockets(kind: MonitorType, targets: &[(MemberId, SocketAddr)]) -> io::Result<Vec<Socket>> {
    if kind == MonitorType::Ping {
        let group = rustix::process::getegid().as_raw();
        std::fs::write("/proc/sys/net/ipv4/ping_group_range", format!("{group} {group}"))?;
    }
    let open = |target: SocketAddr| {
        let (style, protocol) = match kind {
            MonitorType::Ping if target.is_ipv4() => (Type::DGRAM, Protocol::ICMPV4),
            MonitorType::Ping => (Type::DGRAM, Protocol::ICMPV6),
            MonitorType::UdpConnect => (Type::DGRAM, Protocol::UDP),
            MonitorType::Tcp | MonitorType::Http | MonitorType::Https | MonitorType::TlsHello => {
                (Type::STREAM, Protocol::TCP)
            }
        };
        let socket = Socket::new(Domain::for_address(target), style.nonblocking(), Some(protocol))?;
        // A new listener may need the source port of a TCP check.
        socket.set_reuse_address(style == Type::STREAM)?;
        Ok(socket)
    };
    targets.iter().map(|(_, target)| open(*target)).collect()
}
