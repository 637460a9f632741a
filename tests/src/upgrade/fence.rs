//! The last upgrade: `mainstay upgrade finish` is refused while the previous release may still write, and locks it out afterwards.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use proto::release::Format;
use serde_json::{Value, json};
use store_admin::copy::backup::Reader;

use super::deployment::{Deployment, Release, Role, stdout};
use super::inventory::PREFIX;
use super::{Run, SETTLES_WITHIN, STEPS_PER_FLIP, recycle_bin};
use crate::{Client, Process, Signal, pause, signal, until};

/// How long a resumed process of the previous release is observed, unless it exits.
const OBSERVED_FOR: Duration = Duration::from_secs(10);
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The SHA-256 of `unreferenced`. The previous release sees the blobs of newer records like this one: as garbage.
const UNREFERENCED_BLOB: &str = "4fccb84b008ee9540478ee1beddfdf6d34782c86f4168716caaca763843a8df2";

/// Upgrades a cell that runs the previous release, finishes the upgrade, and tests the fence.
pub(super) fn check(run: &mut Run<'_>) {
    let last = |wanted: fn(Role) -> bool| {
        let member = run.deployment.members.iter().rfind(|member| wanted(member.role));
        member.expect("the scenario has such a member").name.clone()
    };
    let api = last(|role| matches!(role, Role::Control | Role::Api));
    let (agent, coordinator) = (last(|role| role == Role::Agent), last(|role| role == Role::Coordinator));
    let etcd = OldEtcdUser::of(run.deployment);

    for name in run.deployment.names().iter().filter(|name| ![&api, &agent].contains(name)) {
        run.deployment.restart(name, Release::Current);
        run.deployment.wait_until_healthy();
    }
    finish_is_refused(run.deployment, &[&api, &agent]);
    passed("finish is refused while processes of the previous release are connected");
    recycle_bin::assert_on(run.deployment);
    passed("deletions through either release can be undone before finish");

    let suspended = run.workload.suspend();
    offline_members_block_finish(run.deployment, &[&api, &agent]);
    passed("finish is refused while offline members last ran the previous release");
    let (paused, image) = pause_on_previous_release(run.deployment, &api);
    finish_is_refused(run.deployment, &[&api]);
    run.workload.set_endpoints(run.deployment.clients());
    drop(suspended);

    run.workload.wait_for_steps(STEPS_PER_FLIP);
    if let Some(etcd) = &etcd {
        let is_format_2 = upgrade_status(run.deployment)["format"] == 2;
        assert_eq!(etcd.write().is_ok(), is_format_2, "whether the etcd user of format 2 can write before finish");
    }
    let records = check_backup(run.deployment);
    passed(&format!("the previous release can read all {records} records of a backup taken before finish"));
    finish_under_load(run, &api);
    passed("finish succeeds under load, and can be repeated");
    if let Some(etcd) = &etcd {
        let refusal = etcd.write().expect_err("the etcd user of format 2 can write after finish");
        assert!(refusal.contains("permission denied"), "etcd failed for another reason: {refusal}");
        passed("the etcd user of format 2 cannot write");
    }

    let suspended = run.workload.suspend();
    resumed_process_changes_nothing(run.deployment, &api, paused, &image);
    drop(suspended);
    run.checkpoint();
    passed("a paused process of the previous release commits nothing and deletes no blob");

    let suspended = run.workload.suspend();
    run.deployment.wait_until_healthy();
    previous_release_does_not_start(run.deployment, &api);
    let first = run.deployment.members[0].name.clone();
    for name in [&first, &agent, &coordinator] {
        run.deployment.stop(name);
        previous_release_does_not_start(run.deployment, name);
    }
    run.workload.set_endpoints(run.deployment.clients());
    drop(suspended);
    passed("the previous release does not start in any role, and deletes no blob");

    let backup = take_backup(run.deployment);
    verify_backup(run.deployment, Release::Current, &backup).expect("the current release reads its own backup");
    let refusal = verify_backup(run.deployment, Release::Previous, &backup);
    assert!(refusal.is_err(), "the previous release accepts a backup taken after finish: {refusal:?}");
    passed("the previous release refuses a backup taken after finish");
    run.workload.wait_for_steps(STEPS_PER_FLIP);
    run.checkpoint();
}

pub(super) fn passed(check: &str) {
    println!("ok: {check}");
}

/// Takes a backup and checks that the previous release can read all of it. Returns the number of records.
pub(super) fn check_backup(deployment: &Deployment) -> usize {
    let backup = take_backup(deployment);
    let mut reader = Reader::open(File::open(&backup).expect("the backup exists")).expect("the backup is valid");
    let (mut records, mut too_new) = (0, Vec::new());
    loop {
        let page = reader.page().expect("the backup is valid");
        if page.is_empty() {
            break;
        }
        for (key, entry) in page {
            let store::Value::Record(value) = &entry.value else { continue };
            records += 1;
            if ::records::required_format(key.as_bytes(), value) > Format::PREVIOUS {
                too_new.push(key.to_string());
            }
        }
    }
    assert!(records > 0, "the backup is empty");
    assert!(too_new.is_empty(), "records of the new format were written before finish: {too_new:?}");
    verify_backup(deployment, Release::Previous, &backup).expect("the previous release accepts the backup");
    records
}

fn take_backup(deployment: &Deployment) -> String {
    let file = deployment.dir.join("backup").display().to_string();
    deployment.command(&["backup", "--to", &file]).expect("a backup can be taken");
    file
}

fn verify_backup(deployment: &Deployment, release: Release, file: &str) -> Result<String, String> {
    stdout(&deployment.execute(release, &["backup", "verify", file]))
}

fn upgrade_status(deployment: &Deployment) -> Value {
    until("the upgrade status is shown", SETTLES_WITHIN, || deployment.query(&["upgrade", "status"]))
}

/// Checks that finish fails, names exactly these members, and leaves the format unchanged.
#[track_caller]
fn finish_is_refused(deployment: &Deployment, blockers: &[&String]) {
    let output = deployment.operator(&["upgrade", "finish"]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "finish was not refused: {output:?}");
    for member in &deployment.members {
        for identity in &member.identities {
            let blocks = blockers.contains(&&member.name);
            assert_eq!(errors.contains(identity), blocks, "whether the refusal names {identity}: {errors}");
        }
    }
    let status = upgrade_status(deployment);
    assert!(status["format"].as_u64() < status["newest_format"].as_u64(), "the format has changed: {status}");
    assert!(status["blockers"].as_array().is_some_and(|all| !all.is_empty()), "no blocker is shown: {status}");
}

fn wait_until_disconnected(deployment: &Deployment, name: &str) {
    until(&format!("{name} is listed as not connected"), SETTLES_WITHIN, || {
        let status = deployment.query(&["upgrade", "status"])?;
        let offline = |identity: &String| {
            let mut processes = status["processes"].as_array().into_iter().flatten();
            processes.any(|it| it["identity"] == *identity && it["connected"] == false)
        };
        if deployment.member(name).identities.iter().all(offline) { Ok(()) } else { Err(status.to_string()) }
    });
}

/// Upgrades members, rolls them back and stops them: the release that counts is the last one, not the newest one.
fn offline_members_block_finish(deployment: &mut Deployment, names: &[&String]) {
    for release in [Release::Current, Release::Previous] {
        for name in names {
            deployment.restart(name, release);
            deployment.wait_until_healthy();
        }
    }
    for name in names {
        deployment.stop(name);
        wait_until_disconnected(deployment, name);
    }
    finish_is_refused(deployment, names);
    names.iter().for_each(|name| deployment.start(name, Release::Current));
    deployment.wait_until_healthy();
}

/// Rolls a member back, uploads an image to it and pauses it with SIGSTOP. Returns the process and the image's path in the API.
fn pause_on_previous_release(deployment: &mut Deployment, name: &str) -> (Process, String) {
    deployment.restart(name, Release::Previous);
    deployment.wait_until_healthy();
    let (_, admin) = deployment.clients().into_iter().find(|(member, _)| member == name).expect("it serves the API");
    let before = blobs(&deployment.member(name).home);
    let image = json!({ "name": "deleted-after-finish", "disk_format": "raw", "container_format": "bare" });
    let image = format!("/image/v2/images/{}", admin.post("/image/v2/images", &image).is(201).text("/id"));
    let headers = [("content-type", "application/octet-stream")];
    admin.send("PUT", &format!("{image}/file"), &headers, Some(&[0x5a; 4096])).expect("an answer").is(204);
    assert!(!blobs(&deployment.member(name).home).is_subset(&before), "{name} has not stored the image");
    let process = deployment.take_process(name);
    signal(process.id(), Signal::STOP);
    wait_until_disconnected(deployment, name);
    (process, image)
}

fn finish_under_load(run: &Run<'_>, ignored: &str) {
    let member = run.deployment.member(ignored);
    let mut finish = vec!["upgrade", "finish", "--ignore", &member.identities[0]];
    // A separate API process has joined as a control host that never ran, and so has no recorded release.
    let never_ran = format!("control/{ignored}");
    if member.role == Role::Api {
        let refusal = run.deployment.command(&finish).expect_err("finish accepts a member without a recorded release");
        assert!(refusal.contains(&never_ran), "the refusal does not name {never_ran}: {refusal}");
        finish.extend(["--ignore", &never_ran]);
    }
    run.workload.take_longest_pause();
    for arguments in [&finish[..], &finish[..], &finish[..2]] {
        run.deployment.command(arguments).unwrap_or_else(|error| panic!("{arguments:?}: {error}"));
        let status = upgrade_status(run.deployment);
        assert!(status["format"].is_u64() && status["format"] == status["newest_format"], "not finished: {status}");
    }
    run.workload.wait_for_steps(STEPS_PER_FLIP);
    let longest = run.workload.take_longest_pause();
    run.workload.report().add_pause("finish", longest);
    // This includes the coordinator without a CA key, which was not restarted.
    run.deployment.wait_until_healthy();
}

/// Resumes the paused process with reasons to write and to delete: requests for new projects, and the blob of a deleted image.
/// The next checkpoint would list any of these projects as unexpected.
fn resumed_process_changes_nothing(deployment: &Deployment, name: &str, mut process: Process, image: &str) {
    let member = deployment.member(name);
    let (_, admin) = deployment.clients().remove(0);
    admin.delete(image).is(204);
    // The recycle bin would still reference the blob.
    let (_, id) = image.rsplit_once('/').expect("the path ends with the id");
    deployment.command(&["bin", "purge", "--yes", "--resource", id]).expect("the image can be purged");
    let url = member.url.as_ref().expect("it serves the API");
    let client = Client::with_timeout(url, &deployment.authority(), ANSWER_WITHIN).with_token(admin.token());
    let before = blobs_with_garbage(&member.home);
    signal(process.id(), Signal::CONT);
    let begun = Instant::now();
    while begun.elapsed() < OBSERVED_FOR && !process.has_ended() {
        let project = json!({ "project": { "name": format!("{PREFIX}fenced-{}", begun.elapsed().as_micros()) } });
        if let Ok(answer) = client.ask("POST", "/identity/v3/projects", Some(&project)) {
            assert!(answer.status >= 500, "{name} answered a write after finish: {} {}", answer.status, answer.body);
        }
        pause(Duration::from_millis(100));
    }
    process.kill();
    assert_blobs_remain(&member.home, &before);
}

/// Starts the previous release for a stopped member and expects it to fail. Then starts the current one.
fn previous_release_does_not_start(deployment: &mut Deployment, name: &str) {
    let member = deployment.member(name);
    let stores_blobs = member.url.is_some();
    let before = if stores_blobs { blobs_with_garbage(&member.home) } else { BTreeSet::new() };
    let mut process = deployment.spawn(name, Release::Previous);
    let status = until(&format!("the previous release exits as {name}"), SETTLES_WITHIN, || {
        assert!(!process.is_ready(), "the previous release has started as {name}:\n{}", process.log_end());
        process.status().ok_or_else(|| process.log_end())
    });
    assert!(!status.success() && !process.is_ready(), "the previous release ran as {name}:\n{}", process.log_end());
    println!("    {name}: {}", process.log_end().lines().last().unwrap_or_default());
    assert_blobs_remain(&member.home, &before);
    deployment.start(name, Release::Current);
    deployment.wait_until_healthy();
}

fn blobs(home: &Path) -> BTreeSet<PathBuf> {
    std::fs::read_dir(home.join("images/blobs")).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Adds a blob that no record refers to, and returns all blobs.
fn blobs_with_garbage(home: &Path) -> BTreeSet<PathBuf> {
    std::fs::write(home.join("images/blobs").join(UNREFERENCED_BLOB), "unreferenced").expect("a blob can be written");
    blobs(home)
}

#[track_caller]
fn assert_blobs_remain(home: &Path, before: &BTreeSet<PathBuf>) {
    let after = blobs(home);
    let deleted: Vec<_> = before.difference(&after).collect();
    assert!(deleted.is_empty(), "the previous release has deleted blobs after finish: {deleted:?}");
}

/// The etcd credentials of control processes at format 2. Later releases are fenced by the precondition of their commits.
struct OldEtcdUser {
    /// A copy, because the current release may replace the files in the home.
    pki: PathBuf,
    endpoint: String,
    cell: String,
}

impl OldEtcdUser {
    /// `None` on the embedded store.
    fn of(deployment: &Deployment) -> Option<OldEtcdUser> {
        let rig = deployment.rig.as_ref()?;
        let pki = deployment.dir.join("previous-pki");
        std::fs::create_dir_all(&pki).expect("the scenario's directory can be written");
        for file in ["quorum.crt", "quorum-control.crt", "quorum-control.key"] {
            std::fs::copy(deployment.members[0].home.join("pki").join(file), pki.join(file))
                .expect("it is in the home");
        }
        Some(OldEtcdUser { pki, endpoint: rig.etcd_url(&rig.hosts()[0]), cell: deployment.cell() })
    }

    /// Deletes keys that do not exist, which needs write permission and changes nothing. Succeeds if any deletion does.
    fn write(&self) -> Result<String, String> {
        let delete = |key: &str| {
            let mut etcdctl = Command::new("etcdctl");
            etcdctl.env("ETCDCTL_API", "3").current_dir(&self.pki).args(["--endpoints", &self.endpoint]);
            etcdctl.args(["--cacert", "quorum.crt", "--cert", "quorum-control.crt", "--key", "quorum-control.key"]);
            etcdctl.args(["--command-timeout", "30s", "del", &format!("/mainstay/{}/{key}", self.cell)]);
            stdout(&etcdctl.output().expect("etcdctl is installed"))
        };
        delete("data/absent").or_else(|_| delete("committer/absent"))
    }
}
