//! A single etcd member for a cell of [`Hosts`].

use std::time::Duration;

use harness::{Hosts, Process, free_port, until};

/// Starts an etcd member for the cell of `hosts`, and sets up its users as an operator would.
///
/// # Panics
/// If etcd does not start.
pub fn start_etcd(hosts: &Hosts, address: &str) -> Process {
    start_etcd_with(hosts, address, &[])
}

/// The same with more `flags`.
///
/// # Panics
/// If etcd does not start.
pub fn start_etcd_with(hosts: &Hosts, address: &str, flags: &[&str]) -> Process {
    let home = hosts.home("first").display().to_string();
    let dir = hosts.home("etcd").display().to_string();
    let run = |args: &[&str]| match hosts.run_binary(&[args, &["--home", &home]].concat()) {
        (true, _) => Ok(()),
        (false, output) => Err(output),
    };
    run(&["quorum", "member", "--host", "127.0.0.1", "--to", &dir]).expect("a certificate for etcd");
    let peer = format!("http://127.0.0.1:{}", free_port());
    let mut arguments = vec![
        format!("--data-dir={dir}/data"),
        format!("--listen-client-urls=https://{address}"),
        format!("--advertise-client-urls=https://{address}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
        format!("--trusted-ca-file={dir}/authority.crt"),
        format!("--cert-file={dir}/member.crt"),
        format!("--key-file={dir}/member.key"),
        "--client-cert-auth=true".to_owned(),
    ];
    arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
    let etcd = Process::start_other("etcd", &arguments, &hosts.home("etcd.log"));
    until("etcd has its users", Duration::from_secs(60), || run(&["quorum", "users"]));
    etcd
}
