//! A balancer's namespace, linked to a second one with its clients and members.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use node_spec::balancer::{
    BalancerId, BalancerSpec, HttpCheck, Listener, ListenerId, ListenerProtocol, ListenerStats, Member, MemberId,
    Monitor, MonitorType, Pool, PoolId, PoolProtocol,
};
use qemu::{Cgroups, Result};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use socket2::{Domain, Socket, Type};
use world::World;

use crate::namespace::Namespace;
use crate::{Balancers, Config};

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a test waits for a response that must not arrive.
pub(super) const SILENCE: Duration = Duration::from_millis(200);
pub(super) const VIP: &str = "10.0.0.1";
pub(super) const VIP6: &str = "fd00::1";
/// The addresses of clients and members.
pub(super) const PEERS: [&str; 4] = ["10.0.0.10", "10.0.0.11", "10.0.0.12", "10.0.0.13"];
pub(super) const PEER6: &str = "fd00::10";

pub(super) fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

pub(super) fn monitor(kind: MonitorType) -> Monitor {
    let http = HttpCheck::default();
    Monitor { kind, delay_seconds: 1, timeout_seconds: 20, max_retries: 1, max_retries_down: 1, http }
}

pub(super) fn run_ip(commands: &str) -> io::Result<()> {
    let mut child = Command::new("/bin/ip").args(["-batch", "-"]).stdin(Stdio::piped()).spawn()?;
    child.stdin.take().unwrap().write_all(commands.as_bytes())?;
    assert!(child.wait()?.success(), "{commands}");
    Ok(())
}

pub(super) struct Lab {
    pub(super) world: World,
    pub(super) id: BalancerId,
    pub(super) balancers: Balancers,
    pub(super) config: Config,
    /// The balancer's namespace, which has no name.
    own: File,
    pub(super) peers: Namespace,
    runtime: tokio::runtime::Runtime,
    _dir: tempfile::TempDir,
}

impl Lab {
    pub(super) fn new() -> Lab {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(runtime.handle().clone(), dir.path());
        let id = BalancerId::random(&world);
        let [a, b] = ["a", "b"].map(|side| format!("lb-test-{side}-{id}"));
        run_ip(&format!("netns add {a}\nnetns add {b}\nlink add eth0 netns {a} type veth peer name eth0 netns {b}\n"))
            .unwrap();
        let own = File::open(format!("/run/netns/{a}")).unwrap();
        let peers = Namespace::open(&PathBuf::from(format!("/run/netns/{b}"))).unwrap();
        run_ip(&format!("netns delete {a}\nnetns delete {b}\n")).unwrap();
        let mut config = Config::new(dir.path().join("balancers"), Cgroups::detect(None));
        if let Some(program) = std::env::var_os("MAINSTAY_HAPROXY") {
            config.haproxy = program.into();
        }
        let balancers = Balancers::new(&world, config.clone());
        let lab = Lab { world, id, balancers, config, own, peers, runtime, _dir: dir };
        let setup = |v4: &[&str], v6: &str| {
            let v4: Vec<String> = v4.iter().map(|address| format!("address add {address}/24 dev eth0\n")).collect();
            format!("{}address add {v6}/64 dev eth0 nodad\nlink set lo up\nlink set eth0 up\n", v4.concat())
        };
        let (inside, outside) = (setup(&[VIP], VIP6), setup(&PEERS, PEER6));
        Namespace::open(&lab.namespace()).unwrap().enter(|| run_ip(&inside)).unwrap();
        lab.change_peers(&outside);
        lab
    }

    pub(super) fn namespace(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.own.as_raw_fd()).into()
    }

    /// Runs `ip` commands in the namespace of clients and members.
    pub(super) fn change_peers(&self, commands: &str) {
        self.peers.enter(|| run_ip(commands)).unwrap();
    }

    /// Replaces the agent's part, as its restart does.
    pub(super) fn restart(&mut self) {
        self.balancers = Balancers::new(&self.world, self.config.clone());
    }

    pub(super) fn pool(&self, protocol: PoolProtocol, members: &[&Server]) -> Pool {
        Pool::new(PoolId::random(&self.world), protocol, members.iter().map(|it| it.member.clone()).collect())
    }

    pub(super) fn listener(&self, protocol: ListenerProtocol, port: u16, pool: &Pool) -> Listener {
        Listener::new(ListenerId::random(&self.world), protocol, port, Some(pool.id))
    }

    /// A spec with one listener on port 80.
    pub(super) fn spec(&self, protocol: ListenerProtocol, pool: Pool) -> BalancerSpec {
        let listeners = vec![self.listener(protocol, 80, &pool)];
        BalancerSpec { id: self.id, vips: vec![ip(VIP), ip(VIP6)], listeners, pools: vec![pool] }
    }

    pub(super) fn try_ensure(&self, spec: &BalancerSpec) -> Result<()> {
        self.runtime.block_on(self.balancers.ensure(spec, &self.namespace()))
    }

    pub(super) fn ensure(&self, spec: &BalancerSpec) {
        self.try_ensure(spec).unwrap();
    }

    pub(super) fn remove(&self) -> Result<()> {
        self.runtime.block_on(self.balancers.remove(self.id))
    }

    pub(super) fn stats(&self) -> ListenerStats {
        self.runtime.block_on(self.balancers.stats(self.id)).unwrap().total()
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.config.cgroups.processes(crate::config::cgroup(self.id)).unwrap()
    }

    pub(super) fn await_that(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let deadline = self.world.now() + TIMEOUT;
        while !condition() {
            assert!(self.world.now() < deadline, "timed out waiting until {what}");
            self.runtime.block_on(async { self.world.sleep(Duration::from_millis(20)).await });
        }
    }

    pub(super) fn await_failed(&self, members: &[MemberId]) {
        let expected = members.iter().copied().collect::<std::collections::BTreeSet<_>>();
        let is_reported = || self.balancers.health(self.id).unwrap().failed_members == expected;
        self.await_that(&format!("the failed members are {members:?}"), is_reported);
    }

    /// A member that serves HTTP and UDP on this port, and responds with the port's number.
    pub(super) fn server(&self, address: &str, port: u16) -> Server {
        let at = SocketAddr::new(ip(address), port);
        let (tcp, udp) = self.peers.enter(|| Ok((TcpListener::bind(at)?, UdpSocket::bind(at)?))).unwrap();
        let status = Arc::new(AtomicU16::new(200));
        let shared = Arc::clone(&status);
        std::thread::spawn(move || {
            for stream in tcp.incoming().flatten() {
                let status = Arc::clone(&shared);
                std::thread::spawn(move || serve_http(&stream, port, &status));
            }
        });
        std::thread::spawn(move || {
            while let Ok((_, client)) = udp.recv_from(&mut [0; 64]) {
                let _may_be_unreachable = udp.send_to(format!("{port} {}", client.ip()).as_bytes(), client);
            }
        });
        Server { member: Member::new(MemberId::random(&self.world), at.ip(), port), status }
    }

    /// A member that serves HTTPS to clients that name `example.com`.
    pub(super) fn tls_server(&self, address: &str, port: u16) -> Server {
        let certified = rcgen::generate_simple_self_signed(vec!["example.com".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
        #[expect(deprecated, reason = "ring has no post-quantum key exchange (docs/internals/trust.md)")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let tls = tls.with_no_client_auth().with_single_cert(vec![certified.cert.der().clone()], key.into()).unwrap();
        let (tls, at) = (Arc::new(tls), SocketAddr::new(ip(address), port));
        let (tcp, status) = (self.peers.enter(|| TcpListener::bind(at)).unwrap(), Arc::new(AtomicU16::new(200)));
        let shared = Arc::clone(&status);
        std::thread::spawn(move || {
            for stream in tcp.incoming().flatten() {
                let mut stream = StreamOwned::new(ServerConnection::new(Arc::clone(&tls)).unwrap(), stream);
                if read_head(&mut BufReader::new(&mut stream)).is_ok()
                    && stream.conn.server_name() == Some("example.com")
                {
                    let head = format!("HTTP/1.1 {} OK\r\ncontent-length: 0\r\n\r\n", shared.load(Ordering::SeqCst));
                    let _client_has_gone = stream.write_all(head.as_bytes());
                }
            }
        });
        Server { member: Member::new(MemberId::random(&self.world), at.ip(), port), status }
    }

    pub(super) fn socket(&self, source: &str, style: Type) -> Socket {
        let source = SocketAddr::new(ip(source), 0);
        let socket = self.peers.enter(|| Socket::new(Domain::for_address(source), style, None)).unwrap();
        socket.bind(&source.into()).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    }

    pub(super) fn try_connect(&self, source: &str, port: u16, timeout: Duration) -> io::Result<Client> {
        let socket = self.socket(source, Type::STREAM);
        socket.connect_timeout(&vip_for(source, port).into(), timeout)?;
        Ok(Client(BufReader::new(socket.into())))
    }

    pub(super) fn connect(&self, source: &str, port: u16) -> Client {
        self.try_connect(source, port, TIMEOUT).unwrap()
    }

    /// A request to port 80 on a new connection. Each of `headers` ends with CRLF.
    pub(super) fn get(&self, path: &str, headers: &str) -> Response {
        self.connect(PEERS[0], 80).get(path, headers).unwrap()
    }

    /// The members that answer this many new connections, sorted.
    pub(super) fn members(&self, connections: usize) -> Vec<u16> {
        let mut members: Vec<u16> = (0..connections).map(|_| self.get("/", "").member()).collect();
        members.sort_unstable();
        members
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let removed = self.remove();
        assert!(removed.is_ok() || std::thread::panicking(), "{removed:?}");
    }
}

pub(super) fn vip_for(source: &str, port: u16) -> SocketAddr {
    SocketAddr::new(ip(if ip(source).is_ipv4() { VIP } else { VIP6 }), port)
}

pub(super) struct Server {
    pub(super) member: Member,
    status: Arc<AtomicU16>,
}

impl Server {
    /// Sets the status for paths that start with `/health`.
    pub(super) fn set_health(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }
}

/// The lines up to an empty one.
pub(super) fn read_head(reader: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// Responds to each request with its head. A request's `x-set` header becomes a cookie.
fn serve_http(mut stream: &TcpStream, port: u16, health: &AtomicU16) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head = read_head(&mut reader)?;
        let status = if head.contains(" /health") { health.load(Ordering::SeqCst) } else { 200 };
        let cookie = head.lines().find_map(|line| line.strip_prefix("x-set: "));
        let cookie = cookie.map(|cookie| format!("set-cookie: {cookie}\r\n")).unwrap_or_default();
        let headers = format!("x-member: {port}\r\n{cookie}content-length: {}\r\n", head.len());
        stream.write_all(format!("HTTP/1.1 {status} OK\r\n{headers}\r\n{head}").as_bytes())?;
    }
}

pub(super) struct Client(BufReader<TcpStream>);

impl Client {
    pub(super) fn get(&mut self, path: &str, headers: &str) -> io::Result<Response> {
        self.0.get_mut().write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n").as_bytes())?;
        let mut response = Response { head: read_head(&mut self.0)?, body: String::new() };
        let length = response.header("content-length").map_or(0, |length| length.parse::<u64>().unwrap());
        self.0.by_ref().take(length).read_to_string(&mut response.body)?;
        Ok(response)
    }
}

#[derive(Debug)]
pub(super) struct Response {
    head: String,
    /// From a member: the request as it has arrived.
    pub(super) body: String,
}

impl Response {
    pub(super) fn status(&self) -> u16 {
        self.head[9..12].parse().unwrap()
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(super) fn member(&self) -> u16 {
        self.header("x-member").unwrap_or_else(|| panic!("{self:?}")).parse().unwrap()
    }
}
