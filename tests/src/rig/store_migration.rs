//! Store migration: from etcd to the embedded store and back, and onto an etcd whose members all lost their disks.

use super::{Daemon, Host, READY_WITHIN, Rig, command_lines};
use crate::until;

/// Migrates the stopped cell from etcd to the embedded store and back, then wipes etcd and restores a backup. The
/// guests on the nodes must be unaffected.
///
/// # Panics
/// If any step fails.
pub fn migrate_and_restore(rig: &mut Rig) {
    let control = rig.control();
    let first = &control[0];
    let admin = rig.admin(first);
    let server = admin.create("moves");
    admin.reaches(&server, "ACTIVE");
    let backup = rig.host_dir(first).join("backup").display().to_string();
    output(rig.command(first, &["backup", "--to", &backup]));

    control.iter().for_each(|host| rig.kill(host, Daemon::Control));
    let (quorum, home) = (command_lines::store(rig), rig.home(first).display().to_string());
    let machine = format!("embedded:{home}");
    let second = rig.home(&control[1]).display().to_string();
    let other = format!("embedded:{second}");
    is_refused(rig, &control[1], &["store", "copy", "--from", &quorum, "--to", &other], "cannot hold its store");
    copy(rig, first, &quorum, &machine);
    is_refused(rig, &control[1], &["serve", "--home", &second], "the cell has left this store");
    copy(rig, first, &machine, &quorum);
    start_and_verify(rig, &control, &server);

    for host in &control {
        rig.kill(host, Daemon::Control);
        rig.kill(host, Daemon::Etcd);
        std::fs::remove_dir_all(rig.host_dir(host).join("etcd/data")).expect("the member had a disk");
    }
    control.iter().for_each(|host| rig.start(host, Daemon::Etcd));
    until("the new quorum serves", READY_WITHIN, || rig.command(first, &["quorum", "users"]).map(drop));
    is_refused(rig, &control[1], &["serve", "--home", &second], "is empty, and held the cell before");
    let restored = rig.host_dir(first).join("restored").display().to_string();
    let restore = ["restore", "--home", &restored, "--keys-from", &home, "--from", &backup, "--yes-new-generation"];
    output(rig.program(first, &restore));
    copy(rig, first, &format!("embedded:{restored}"), &quorum);
    start_and_verify(rig, &control, &server);
    // The move to etcd has not confirmed the restore.
    is_refused(rig, first, &["backup", "--home", &home, "--to", &backup], "restored copy");
    output(rig.program(first, &["config", "set", "cell.replaces_original", "true", "--home", &home]));

    let admin = rig.admin(first);
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
}

/// Runs a command that must fail with this reason.
#[track_caller]
fn is_refused(rig: &Rig, on: &Host, words: &[&str], because: &str) {
    let refused = rig.program(on, words);
    assert!(refused.as_ref().is_err_and(|output| output.contains(because)), "{refused:?}");
}

/// Copies the stopped cell's store.
#[track_caller]
fn copy(rig: &Rig, on: &Host, from: &str, to: &str) {
    let output = output(rig.program(on, &["store", "copy", "--from", from, "--to", to]));
    println!("{}", output.lines().next().unwrap_or_default());
}

/// Starts every control host, and checks that the nodes are up and `server` is unchanged.
fn start_and_verify(rig: &mut Rig, control: &[Host], server: &str) {
    control.iter().for_each(|host| rig.start_ready(host, Daemon::Control));
    rig.all_nodes_up(&control[0]);
    let admin = rig.admin(&control[0]);
    assert_eq!(admin.show(server).is(200).text("/server/status"), "ACTIVE");
    let another = admin.create("after");
    admin.reaches(&another, "ACTIVE");
    admin.delete(&format!("/compute/v2.1/servers/{another}")).is(204);
    admin.vanishes(&another);
}

#[track_caller]
fn output(answer: Result<String, String>) -> String {
    answer.unwrap_or_else(|output| panic!("{output}"))
}
