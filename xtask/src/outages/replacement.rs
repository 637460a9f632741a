//! The permanent loss of the host that has created the cell: it is fenced, removed, and replaced as the manual says.

use std::fs;

use anyhow::ensure;
use harness::rig::manual::Page;
use harness::{poll, until};
use serde_json::json;

use super::cluster::{Cluster, HOSTS};
use super::observer::log;
use super::status::{Cause, Status};
use super::workload::{SETTLES_WITHIN, Workload, post_when_ready};

const LOST: &str = HOSTS[0];
/// The operator works on this host.
const SURVIVOR: &str = HOSTS[1];
const FENCE_LOG: &str = "/var/lib/mainstay/fence.log";

/// Destroys the disks of the servers on that host, so no outage can follow.
pub(super) fn replace_first_host(cluster: &mut Cluster, workload: &Workload) -> anyhow::Result<()> {
    let admin = cluster.site.log_in_as_admin(SURVIVOR, cluster.dir.path());
    let server = &workload.local.server;
    lose_host_after_its_agent(cluster)?;
    log("  it is fenced, although its agent died first");

    cluster.site.host(SURVIVOR).must(&format!("mainstay node remove {LOST} --role agent --force"));
    admin.reaches(&server.id, "ERROR");
    await_cause(cluster, &Cause::Problem { kind: "server-lost", subject: server.id.clone(), text: "rebuild" })?;
    join_successor(cluster)?;
    log("  its server is ERROR, and its successor has joined");

    let path = format!("/compute/v2.1/servers/{}", server.id);
    let image = admin.show(&server.id).text("/server/image/id");
    post_when_ready(&admin, &format!("{path}/action"), &json!({ "rebuild": { "imageRef": image } }));
    admin.reaches(&server.id, "ACTIVE");
    let name = until("the rebuilt server answers", SETTLES_WITHIN, || workload.login.run(&server.floating, "hostname"));
    ensure!(name == workload.local.name, "the server {name} has the address of the rebuilt one");
    log("  a rebuild has repaired the server");

    // The audit reports the lost volumes until they are deleted.
    admin.delete(&format!("/compute/v2.1/servers/{}", workload.remote.server.id)).is(204);
    for guest in [&workload.local, &workload.remote] {
        poll("a lost volume is deleted", SETTLES_WITHIN, || {
            let answer = admin.delete(&format!("/volume/v3/volumes/{}", guest.volume));
            if answer.status == 404 { Ok(()) } else { Err(answer.body.to_string()) }
        })?;
    }
    for command in ["audit log verify", "audit --verify-data", "keys rotate ca", "status --check"] {
        poll(command, SETTLES_WITHIN, || cluster.site.host(SURVIVOR).run(&format!("mainstay {command}")))?;
        log(&format!("  `mainstay {command}` passes"));
    }
    Ok(())
}

fn lose_host_after_its_agent(cluster: &mut Cluster) -> anyhow::Result<()> {
    for name in HOSTS {
        let host = cluster.site.host(name);
        host.write(&format!("#!/bin/sh\ncat >> {FENCE_LOG}\n"), "/usr/sbin/fence_log");
        host.must("chmod 755 /usr/sbin/fence_log");
    }
    // On the one host that cannot use it.
    cluster.site.host(LOST).must(&format!(
        "cd /var/lib/mainstay; umask 077; mkdir -p fence; echo agent=/usr/sbin/fence_log > fence/{LOST}; chown -R mainstay: fence"
    ));
    for name in HOSTS {
        poll("the fence file spreads", SETTLES_WITHIN, || {
            cluster.site.host(name).run(&format!("cat /var/lib/mainstay/fence/{LOST}"))
        })?;
    }
    cluster.site.host(SURVIVOR).must("mainstay config set node.fence_seconds 20");
    cluster
        .site
        .host(LOST)
        .must("systemctl kill --kill-whom=main --signal=KILL mainstay-agent; systemctl stop mainstay-agent");
    await_cause(cluster, &Cause::Problem { kind: "node-down", subject: format!("agent/{LOST}"), text: LOST })?;
    cluster.cut_power(&[LOST]);
    let search = |name| cluster.site.host(name).run(&format!("grep action=off {FENCE_LOG}"));
    poll("the fence program runs", SETTLES_WITHIN, || search(HOSTS[1]).or_else(|_| search(HOSTS[2])))?;
    Ok(())
}

fn join_successor(cluster: &mut Cluster) -> anyhow::Result<()> {
    boot_successor(cluster, LOST, SURVIVOR)?;
    cluster.site.run_manual_block(&Page::read("operator/recovery.md").find_commands("Replace a control host"));
    Ok(())
}

/// The successor has the same name and packages, and none of the cell's data.
pub(super) fn boot_successor(cluster: &mut Cluster, lost: &str, survivor: &str) -> anyhow::Result<()> {
    let files = cluster.site.host(lost).written_files();
    if cluster.is_replicated() {
        cluster.site.host_mut(lost).remove_disks();
        for dir in ["etc/ceph", "var/lib/ceph/mon", "var/lib/ceph/mgr", "var/lib/ceph/osd"] {
            fs::remove_dir_all(files.join(dir))?;
        }
    }
    for dir in ["etc/mainstay", "var/lib/mainstay", "var/lib/mainstay-etcd", "var/lib/mainstay-node"] {
        fs::remove_dir_all(files.join(dir))?;
    }
    fs::create_dir(files.join("etc/mainstay"))?;
    for unit in fs::read_dir(files.join("etc/systemd/system/multi-user.target.wants"))? {
        let unit = unit?;
        if unit.file_name().to_string_lossy().starts_with("mainstay-") {
            fs::remove_file(unit.path())?;
        }
    }
    cluster.power_on(lost);
    poll("the successor boots", SETTLES_WITHIN, || cluster.site.host(survivor).run(&format!("ssh {lost} true")))?;
    Ok(())
}

fn await_cause(cluster: &Cluster, cause: &Cause) -> std::io::Result<()> {
    poll(&format!("status names {cause:?}"), SETTLES_WITHIN, || {
        let status = Status::query(cluster.site.host(SURVIVOR)).map_err(|error| error.to_string())?;
        if status.names(cause) { Ok(()) } else { Err(status.to_string()) }
    })
}
