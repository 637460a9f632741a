//! Rotates the cell's CA and etcd's CA while tenants work.
//!
//! The rig has no service manager, so this module answers the request files in its place, as the package's path units do.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{Daemon, Host, READY_WITHIN, Rig, command_lines};
use crate::workload::{Retry, Tenant, Workload};
use crate::{Client, Signal, binary, until};

/// Allows for three restarts of etcd on a busy machine.
const ROTATES_WITHIN: Duration = Duration::from_secs(300);

/// Rotates both CAs, each from another host, with a `kill -9` of the first command.
///
/// # Panics
/// If a request fails, a member restarts more than once, or etcd accepts its old CA afterwards.
pub fn rotate_both(rig: &mut Rig) {
    let control = rig.control();
    let (first, last) = (&control[0], &control[control.len() - 1]);
    let clients: Vec<Client> = control.iter().map(|host| rig.admin(host)).collect();
    let old_etcd = rig.host_dir(first).join("old-quorum");
    std::fs::create_dir(&old_etcd).expect("a directory");
    for file in ["member.crt", "member.key"] {
        std::fs::copy(rig.host_dir(first).join("quorum").join(file), old_etcd.join(file)).expect("a member's file");
    }
    assert!(control.iter().all(|host| etcd_accepts(rig, host, &old_etcd)));
    let before = ["authority.crt", "quorum.crt"].map(|file| pki_file(rig, first, file));

    let load = Workload::new(Retry::Unavailable);
    let restarted = std::thread::scope(|scope| {
        let _stop = load.finish_on_drop();
        for seed in 0..3 {
            let load = &load;
            let tenant = Tenant::steady(&clients);
            scope.spawn(move || tenant.run(load, seed));
        }
        // It is killed when the last host issues with the new CA, and resumed there.
        let is_issuing = |rig: &Rig| !pki_file(rig, last, "authority.crt").starts_with(&before[0]);
        rotate(rig, first, "ca", is_issuing);
        rotate(rig, last, "ca", |_| false);
        rotate(rig, last, "etcd-ca", |_| false)
    });
    let tally = load.tally();
    println!("both CAs were rotated: {tally}");
    assert!(tally.violations.is_empty() && tally.accepted("create") > 0, "{tally:?}");
    assert_eq!((tally.refused, tally.interrupted, tally.unavailable), (0, 0, 0), "{tally:?}");

    assert_eq!(restarted.len(), control.len(), "{restarted:?}");
    for (file, old) in ["authority.crt", "quorum.crt"].into_iter().zip(before) {
        let new = pki_file(rig, first, file);
        assert!(!new.contains(&old) && control.iter().all(|host| pki_file(rig, host, file) == new), "{file}");
    }
    for host in &control {
        assert!(etcd_accepts(rig, host, &rig.host_dir(host).join("quorum")), "{}", host.name());
        assert!(!etcd_accepts(rig, host, &old_etcd), "{}", host.name());
    }
    rig.all_nodes_up(first);
}

fn pki_file(rig: &Rig, host: &Host, file: &str) -> String {
    std::fs::read_to_string(rig.home(host).join("pki").join(file)).expect("a file of the home")
}

/// Runs the command until it succeeds, or until `is_killed`. Returns the hosts whose etcd member was restarted.
fn rotate(rig: &mut Rig, host: &Host, ca: &str, is_killed: impl Fn(&Rig) -> bool) -> Vec<String> {
    let enter = rig.enter(host);
    let mut command = Command::new(&enter[0]);
    command.args(&enter[1..]).arg(binary::path()).args(["keys", "rotate", ca, "--home"]).arg(rig.home(host));
    let mut command = command.stdin(Stdio::null()).spawn().expect("the binary exists");
    let mut restarted = Vec::new();
    until("the rotation ends", ROTATES_WITHIN, || {
        let ended = command.try_wait().expect("the command can be waited for");
        restarted.extend(answer_requests(rig));
        if let Some(status) = ended {
            assert!(status.success(), "keys rotate {ca}: {status}");
            return Ok(());
        }
        is_killed(rig).then_some(()).ok_or_else(|| "it still runs".to_owned())
    });
    let _ended_already = command.kill();
    command.wait().expect("the command can be waited for");
    restarted
}

/// Answers the request files of all control hosts. Returns the hosts whose etcd member was restarted.
fn answer_requests(rig: &mut Rig) -> Vec<String> {
    let mut restarted = Vec::new();
    for host in rig.control() {
        let take = |name: &str| std::fs::remove_file(rig.home(&host).join(format!("run/{name}.request"))).is_ok();
        let (nats, certificate, restart) = (take("nats-certificate"), take("etcd-certificate"), take("etcd-restart"));
        if nats {
            rig.must(&host, &command_lines::bus_server(rig, &host));
            rig.signal(&host, Daemon::Nats, Signal::HUP);
        }
        if certificate || restart {
            rig.must(&host, &command_lines::quorum_member(rig, &host));
        }
        if restart {
            rig.signal(&host, Daemon::Etcd, Signal::TERM);
            until("etcd stops", READY_WITHIN, || match rig.runs(&host, Daemon::Etcd) {
                true => Err("it still runs".to_owned()),
                false => Ok(()),
            });
            rig.start(&host, Daemon::Etcd);
            restarted.push(host.name());
        }
    }
    restarted
}

/// Whether the member on `host` accepts the certificate in `dir`.
fn etcd_accepts(rig: &Rig, host: &Host, dir: &Path) -> bool {
    let mut etcdctl = Command::new("etcdctl");
    etcdctl.env("ETCDCTL_API", "3").args(["--command-timeout", "3s", "--endpoints", &rig.etcd_url(host)]);
    etcdctl.arg("--cacert").arg(rig.host_dir(host).join("quorum/authority.crt"));
    etcdctl.arg("--cert").arg(dir.join("member.crt")).arg("--key").arg(dir.join("member.key"));
    etcdctl.args(["endpoint", "status"]).output().expect("etcdctl is installed").status.success()
}
