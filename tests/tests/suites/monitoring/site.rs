//! A cell on loopback: three members of etcd, two control hosts and three fake nodes, each with fixed addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use cell_tests::{Hosts, Process, free_port, until};

/// The cell's name.
pub(crate) const CELL: &str = "one.cloud.example";

/// The running cell.
pub(crate) struct Site {
    /// The members `m0` to `m2`.
    pub(crate) etcd: Vec<Process>,
    pub(crate) hosts: Hosts,
    /// The RPC and metrics addresses of each host.
    addresses: BTreeMap<&'static str, [String; 2]>,
}

fn address() -> String {
    format!("127.0.0.1:{}", free_port())
}

impl Site {
    pub(crate) fn start() -> Site {
        let clients = [(); 3].map(|()| format!("https://{}", address()));
        let hosts = Hosts::create(&["--store", &format!("etcd:{}", clients.join(","))]);
        let mut site = Site { etcd: Vec::new(), hosts, addresses: BTreeMap::new() };
        site.start_etcd(&clients);
        site.run("first");
        for (host, role) in [("c2", "control"), ("n1", "agent"), ("n2", "agent"), ("n3", "agent")] {
            site.hosts.join(host, &site.hosts.token("first", role), host);
            site.run(host);
        }
        site
    }

    fn start_etcd(&mut self, clients: &[String]) {
        let dir = self.hosts.home("etcd").display().to_string();
        self.command(&["quorum", "member", "--host", "127.0.0.1", "--to", &dir]).expect("a certificate for etcd");
        let peers: Vec<String> = clients.iter().map(|_| format!("http://{}", address())).collect();
        let cluster: Vec<String> = peers.iter().enumerate().map(|(index, peer)| format!("m{index}={peer}")).collect();
        for (index, (client, peer)) in clients.iter().zip(&peers).enumerate() {
            let mut arguments = harness::etcd::unit_flags();
            arguments.extend([
                format!("--name=m{index}"),
                format!("--data-dir={dir}/m{index}"),
                format!("--listen-client-urls={client}"),
                format!("--advertise-client-urls={client}"),
                format!("--listen-peer-urls={peer}"),
                format!("--initial-advertise-peer-urls={peer}"),
                format!("--initial-cluster={}", cluster.join(",")),
                format!("--trusted-ca-file={dir}/authority.crt"),
                format!("--cert-file={dir}/member.crt"),
                format!("--key-file={dir}/member.key"),
                "--client-cert-auth=true".to_owned(),
            ]);
            self.etcd.push(Process::start_other("etcd", &arguments, &self.hosts.home(&format!("m{index}.log"))));
        }
        until("etcd has its users", Duration::from_secs(60), || self.command(&["quorum", "users"]));
    }

    /// Runs a command on the first control host, and returns its output.
    pub(crate) fn command(&self, args: &[&str]) -> Result<String, String> {
        let home = self.hosts.home("first").display().to_string();
        let (succeeded, output) = self.hosts.run_binary(&[args, &["--home", &home]].concat());
        if succeeded { Ok(output) } else { Err(output) }
    }

    /// Starts the process of `host`.
    pub(crate) fn run(&mut self, host: &'static str) {
        let [rpc, metrics] = self.addresses.entry(host).or_insert_with(|| [address(), address()]).clone();
        let listen = ["--metrics-tls-listen", &metrics, "--rpc-listen", &rpc];
        match host {
            "first" => self.hosts.first_with(&listen[..2]),
            "c2" => {
                // On one machine the first host does not record the others, so they must find it after a restart.
                let first = self.hosts.rpc_address().to_owned();
                self.hosts.serve(host, &[listen.as_slice(), &["--bootstrap", &first]].concat());
            }
            node => {
                self.hosts.start(node, &[["agent", "--driver", "fake", "--node", node].as_slice(), &listen].concat())
            }
        }
    }
}
