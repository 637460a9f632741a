//! etcd, one member or several.
//!
//! Members are identified by index: 0, 1, 2. They sync to disk as in production; a test that is slow because of that is
//! slow in production.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use harness::etcd::unit_flags;
use harness::{Process, free_port_on, until};
use pki::{Authority, Identity, IssuedCertificate, PkiError, Role};
use tempfile::TempDir;
use world::World;

/// An election can be slow on a busy machine's disk.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);
/// If another process takes a port meanwhile, the start is retried with other ports.
const STARTS_MAX: usize = 5;
/// The timeout for reading a member's metrics.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Defragmenting a member takes a moment.
const ADMINISTERED_WITHIN: Duration = Duration::from_secs(20);

/// How etcd is started.
#[derive(Clone, Debug)]
pub struct Options {
    /// The listen address of each member, one per member.
    pub hosts: Vec<IpAddr>,
    /// Whether to use mutual TLS.
    pub tls: bool,
    /// etcd's space quota; `None`: that of the product's unit.
    pub quota_bytes: Option<u64>,
    /// Extra arguments for every member.
    pub more: Vec<String>,
}

impl Options {
    /// `count` members on loopback, with mutual TLS.
    pub fn members(count: usize) -> Options {
        let hosts = vec![IpAddr::V4(Ipv4Addr::LOCALHOST); count];
        Options { hosts, tls: true, quota_bytes: None, more: Vec::new() }
    }

    /// The same in plain text.
    #[must_use]
    pub fn plain(self) -> Options {
        Options { tls: false, ..self }
    }

    /// Sets the space quota.
    #[must_use]
    pub fn quota_bytes(self, bytes: u64) -> Options {
        Options { quota_bytes: Some(bytes), ..self }
    }
}

/// A running etcd. It ends when this is dropped.
pub struct Etcd {
    members: Vec<Member>,
    authority: Authority,
    tls: bool,
    // Dropped last: the members write into it.
    dir: TempDir,
}

struct Member {
    process: Process,
    client: SocketAddr,
    metrics: SocketAddr,
}

struct MemberAddresses {
    client: SocketAddr,
    peer: SocketAddr,
    metrics: SocketAddr,
}

impl Etcd {
    /// Starts it with a fresh directory, and waits until it accepts writes.
    ///
    /// # Panics
    /// If it does not start, or does not get healthy.
    pub fn start(world: &World, options: &Options) -> Etcd {
        for _ in 0..STARTS_MAX {
            let mut etcd = Etcd::start_once(world, options);
            if etcd.find_leader() {
                return etcd;
            }
        }
        panic!("etcd exits as soon as it is started; its log is above");
    }

    fn start_once(world: &World, options: &Options) -> Etcd {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("no directory for etcd: {error}"));
        let authority = expect_issued(Authority::create(world, "servers.test"));
        if options.tls {
            let hosts: Vec<String> = options.hosts.iter().map(IpAddr::to_string).collect();
            let certificate = expect_issued(authority.issue_public(world, &hosts));
            let files = [
                ("ca", &authority.certificate_pem),
                ("own", &certificate.certificate_pem),
                ("key", &certificate.key_pem),
            ];
            for (name, text) in files {
                let written = std::fs::write(dir.path().join(name), text);
                written.unwrap_or_else(|error| panic!("{name} cannot be written: {error}"));
            }
        }
        let addresses = |host: &IpAddr| {
            let free = || SocketAddr::new(*host, free_port_on(*host));
            MemberAddresses { client: free(), peer: free(), metrics: free() }
        };
        let members_addresses: Vec<MemberAddresses> = options.hosts.iter().map(addresses).collect();
        let start = |index: usize| {
            let arguments = arguments(options, dir.path(), &members_addresses, index);
            let process = Process::start_other("etcd", &arguments, &dir.path().join(format!("{index}.log")));
            Member { process, client: members_addresses[index].client, metrics: members_addresses[index].metrics }
        };
        let members = (0..members_addresses.len()).map(start).collect();
        Etcd { members, authority, tls: options.tls, dir }
    }

    /// Where the members keep their files.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The processes of the members that run.
    pub fn pids(&self) -> Vec<u32> {
        self.members.iter().filter(|member| !member.process.was_killed()).map(|member| member.process.id()).collect()
    }

    /// The client URL of each member.
    pub fn endpoints(&self) -> Vec<String> {
        let scheme = if self.tls { "https" } else { "http" };
        self.members.iter().map(|member| format!("{scheme}://{}", member.client)).collect()
    }

    /// The certificate of the CA for members and clients.
    pub fn authority_pem(&self) -> &str {
        &self.authority.certificate_pem
    }

    /// A client certificate that etcd accepts.
    ///
    /// # Panics
    /// If it cannot be issued.
    pub fn client_certificate(&self, world: &World) -> IssuedCertificate {
        let client = Identity { cell: "servers.test".into(), role: Role::Store, name: "client".into() };
        expect_issued(self.authority.issue(world, &client))
    }

    /// The same for the etcd user `name`.
    ///
    /// # Panics
    /// If it cannot be issued.
    pub fn certificate_named(&self, world: &World, name: &str) -> IssuedCertificate {
        expect_issued(self.authority.issue_named(world, name, &[]))
    }

    /// The process of a member: to kill, pause or restart it.
    pub fn member(&mut self, index: usize) -> &mut Process {
        &mut self.members[index].process
    }

    /// The member that reports itself as the leader.
    pub fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| has_metric(member.metrics, "etcd_server_is_leader 1"))
    }

    /// Calls a method of etcd's JSON gateway, such as `/v3/auth/enable`, on a plain-text member, and returns the
    /// response. For administrative actions that the product does not perform.
    ///
    /// # Panics
    /// If the call does not succeed.
    pub fn administer(&self, path: &str, json: &str) -> String {
        let address = self.members[0].client;
        let length = json.len();
        let head = format!("POST {path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n{json}");
        let answer = http_request(address, &head, ADMINISTERED_WITHIN).unwrap_or_default();
        assert!(answer.starts_with("HTTP/1.0 200") || answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
        answer
    }

    /// Waits until a member is the leader, and returns it.
    ///
    /// # Panics
    /// If none becomes the leader.
    pub fn await_leader(&self) -> usize {
        until("a leader", HEALTHY_WITHIN, || self.leader().ok_or_else(|| "no member leads".to_owned()))
    }

    /// Waits until every member that was not killed has a leader.
    ///
    /// # Panics
    /// If one has ended, or does not find a leader.
    pub fn healthy(&mut self) {
        assert!(self.find_leader(), "a member has exited; its log is above");
    }

    /// The same; false if a member has ended.
    fn find_leader(&mut self) -> bool {
        self.members.iter_mut().filter(|member| !member.process.was_killed()).all(|member| {
            until("a member with a leader", HEALTHY_WITHIN, || {
                if let Some(status) = member.process.status() {
                    eprintln!("--- etcd has ended with {status}:\n{}", member.process.log_end());
                    return Ok(false);
                }
                let has_leader = has_metric(member.metrics, "etcd_server_has_leader 1");
                let is_healthy = has_leader && get(member.metrics, "/health").contains("\"true\"");
                if is_healthy { Ok(true) } else { Err(member.process.log_end()) }
            })
        })
    }
}

fn expect_issued<T>(result: Result<T, PkiError>) -> T {
    result.unwrap_or_else(|error| panic!("no certificate for etcd: {error}"))
}

fn arguments(options: &Options, dir: &Path, members_addresses: &[MemberAddresses], index: usize) -> Vec<String> {
    let scheme = if options.tls { "https" } else { "http" };
    let addresses = &members_addresses[index];
    let cluster: Vec<String> = members_addresses
        .iter()
        .enumerate()
        .map(|(other, addresses)| format!("m{other}=http://{}", addresses.peer))
        .collect();
    let mut pairs = vec![
        ("name", format!("m{index}")),
        ("data-dir", dir.join(format!("m{index}")).display().to_string()),
        ("listen-client-urls", format!("{scheme}://{}", addresses.client)),
        ("advertise-client-urls", format!("{scheme}://{}", addresses.client)),
        ("listen-peer-urls", format!("http://{}", addresses.peer)),
        ("initial-advertise-peer-urls", format!("http://{}", addresses.peer)),
        ("listen-metrics-urls", format!("http://{}", addresses.metrics)),
        ("initial-cluster", cluster.join(",")),
        ("initial-cluster-state", "new".to_owned()),
        ("logger", "zap".to_owned()),
        ("log-level", "warn".to_owned()),
    ];
    if options.tls {
        for (name, file) in [("trusted-ca-file", "ca"), ("cert-file", "own"), ("key-file", "key")] {
            pairs.push((name, dir.join(file).display().to_string()));
        }
        pairs.push(("client-cert-auth", "true".to_owned()));
    }
    if let Some(bytes) = options.quota_bytes {
        pairs.push(("quota-backend-bytes", bytes.to_string()));
    }
    let mut tuning = unit_flags();
    // The Raft log is truncated by entry count, and a cell's entries are large: at the default of 100,000 it grows
    // to gigabytes.
    tuning.push("--snapshot-count=5000".to_owned());
    let own = pairs.into_iter().map(|(name, value)| format!("--{name}={value}"));
    // The last occurrence of a flag wins.
    tuning.into_iter().chain(own).chain(options.more.iter().cloned()).collect()
}

/// The Prometheus metrics of the member that serves them at `address`.
///
/// # Errors
/// If it does not answer.
pub fn read_metrics(address: SocketAddr) -> std::io::Result<String> {
    http_request(address, "GET /metrics HTTP/1.0\r\n\r\n", ADMINISTERED_WITHIN)
}

fn has_metric(metrics: SocketAddr, line: &str) -> bool {
    get(metrics, "/metrics").lines().any(|there| there == line)
}

/// A member's response to a plain HTTP GET; empty if it does not answer.
fn get(address: SocketAddr, path: &str) -> String {
    http_request(address, &format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n"), POLL_TIMEOUT).unwrap_or_default()
}

fn http_request(address: SocketAddr, request: &str, within: Duration) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, POLL_TIMEOUT)?;
    stream.set_read_timeout(Some(within))?;
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
