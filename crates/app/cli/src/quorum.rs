//! `mainstay quorum`: the state and maintenance of etcd, its certificates and users, and `etcdctl` as its root user.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::home::{Home, StoredAt, make_dir, write_private};
use daemon::process::{etcd_store, etcd_users};
use serde_json::json;
use store_etcd::MemberReport;
use store_etcd::admin::{Admin, Alarm};
use world::World;

use super::args::{Output, QuorumCommand};
use super::backup::block_on;
use super::host::etcd;
use super::host::etcd::maintenance::{self, Selection};
use super::{service_certs, stdout, table};

/// `mainstay quorum`.
pub fn run(request: &QuorumCommand) -> anyhow::Result<()> {
    let (QuorumCommand::Member { home, .. }
    | QuorumCommand::Users { home, .. }
    | QuorumCommand::Etcdctl { home, .. }
    | QuorumCommand::Status { home, .. }
    | QuorumCommand::Defrag { home, .. }
    | QuorumCommand::Check { home, .. }
    | QuorumCommand::Rejoin { home, .. }) = request;
    let home = Home::open(home)?;
    match request {
        QuorumCommand::Status { format, .. } => administer(&home, async |admin| show_status(admin, format.get()).await),
        // The timer can outlive an interrupted conversion.
        QuorumCommand::Defrag { if_worthwhile: true, format, .. } if home.cell.store.is_embedded() => {
            print_defragmented(&[], false, format.get())
        }
        QuorumCommand::Defrag { if_worthwhile, format, .. } => {
            let selection = if *if_worthwhile { Selection::Worthwhile } else { Selection::All };
            administer(&home, async |admin| defragment(admin, selection, format.get()).await)
        }
        QuorumCommand::Check { disarm, format, .. } => {
            administer(&home, async |admin| check(admin, *disarm, format.get()).await)
        }
        QuorumCommand::Rejoin { format, .. } => {
            let role = etcd::rejoin(&home)?;
            let text = role.map_or_else(
                || "this host needs no etcd member\n".to_owned(),
                |role| format!("this host's etcd member is a {role}\n"),
            );
            stdout::print(format.get(), &text, &json!({ "role": role }))
        }
        QuorumCommand::Member { hosts, to, owner, format, .. } => {
            service_certs::create_owned_dir(to, owner.as_deref())?;
            block_on(async |world| member(world, &home, hosts, to))?;
            let files = ["authority.crt", "member.crt", "member.key"];
            stdout::print(format.get(), "", &json!({ "directory": to.display().to_string(), "files": files }))
        }
        // etcdctl proceeds to the next member after a timeout or an error, while the previous one still serves nothing.
        QuorumCommand::Etcdctl { args, .. } if is_online_defrag(args) => administer(&home, async |admin| {
            print_defragmented(&maintenance::defragment(admin, Selection::All).await?, false, Output::Table)
        }),
        QuorumCommand::Etcdctl { args, .. } => block_on(async |world| etcdctl(world, &home, args)),
        QuorumCommand::Users { store, format, .. } => {
            block_on(async |world| Box::pin(etcd_users::establish(world, &home, store.as_ref())).await)?;
            let store = store.as_ref().unwrap_or(&home.cell.store).to_string();
            stdout::print(format.get(), "", &json!({ "store": store, "authentication": true }))
        }
    }
}

fn administer(home: &Home, command: impl AsyncFnOnce(&Admin) -> anyhow::Result<()>) -> anyhow::Result<()> {
    block_on(async |world| Box::pin(command(&etcd_store::open_admin(world, home).await?)).await)
}

fn format_size(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

async fn show_status(admin: &Admin, output: Output) -> anyhow::Result<()> {
    let members = admin.probe().await;
    let to_row = |member: &MemberReport| {
        let role = if member.is_leader { "leader" } else { etcd::describe_role(member) };
        let mut row = vec![member.name.clone(), member.address.clone(), role.to_owned()];
        let details =
            [member.version.clone(), format_size(member.file), format_size(member.in_use), member.lag.to_string()];
        row.extend(details.map(|detail| if member.version.is_empty() { String::new() } else { detail }));
        row.extend([member.alarms.join(","), member.error.clone().unwrap_or_else(|| "up".to_owned())]);
        row.into_iter().map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }).collect::<Vec<_>>()
    };
    let to_json = |member: &MemberReport| {
        json!({
            "id": format!("{:x}", member.id), "name": member.name, "address": member.address, "leader": member.is_leader,
            "learner": member.is_learner, "healthy": member.error.is_none(), "error": member.error, "version": member.version,
            "size_bytes": member.file, "in_use_bytes": member.in_use, "lag": member.lag, "alarms": member.alarms,
        })
    };
    let head = ["MEMBER", "ADDRESS", "ROLE", "VERSION", "SIZE", "IN USE", "LAG", "ALARMS", "STATE"];
    let text = table::columns(&head, &members.iter().map(to_row).collect::<Vec<_>>());
    let leader = maintenance::find_leader(&members);
    stdout::print(
        output,
        &text,
        &json!({ "quorum": leader.is_ok(), "members": members.iter().map(to_json).collect::<Vec<_>>() }),
    )?;
    leader.map(drop)
}

async fn defragment(admin: &Admin, selection: Selection, output: Output) -> anyhow::Result<()> {
    let done = maintenance::defragment(admin, selection).await?;
    // etcd raises the alarm again if a member is still full.
    let disarmed = selection == Selection::All
        && admin.disarm(maintenance::find_leader(&admin.probe().await)?, Alarm::NoSpace).await?;
    print_defragmented(&done, disarmed, output)
}

fn print_defragmented(done: &[maintenance::DefragmentedMember], disarmed: bool, output: Output) -> anyhow::Result<()> {
    let rows: Vec<_> = done
        .iter()
        .map(|it| vec![it.name.clone(), format_size(it.before_bytes), format_size(it.after_bytes)])
        .collect();
    let mut text = match rows.is_empty() {
        true => "no member was defragmented\n".to_owned(),
        false => table::columns(&["MEMBER", "BEFORE", "AFTER"], &rows),
    };
    if disarmed {
        text += "the alarm NOSPACE was cleared\n";
    }
    stdout::print(output, &text, &json!({ "members": done, "disarmed": disarmed }))
}

async fn check(admin: &Admin, disarm: bool, output: Output) -> anyhow::Result<()> {
    let hashes = maintenance::compare(admin).await?;
    let differing: Vec<&str> = hashes.iter().filter(|it| !it.agrees).map(|it| it.name.as_str()).collect();
    let members = admin.probe().await;
    let leader = maintenance::find_leader(&members)?;
    let disarmed = disarm && differing.is_empty() && admin.disarm(leader, Alarm::Corrupt).await?;
    let is_raised = admin.is_raised(leader, Alarm::Corrupt).await?;
    let to_row = |member: &maintenance::MemberHash| {
        let hash = member.hash.map_or_else(|| "-".to_owned(), |hash| hash.to_string());
        vec![member.name.clone(), hash, if member.agrees { "equal" } else { "differs" }.to_owned()]
    };
    let mut text = table::columns(&["MEMBER", "HASH", "DATA"], &hashes.iter().map(to_row).collect::<Vec<_>>());
    if hashes.len() == 1 {
        text += "etcd has one voter, so its data was read but not compared\n";
    }
    if disarmed {
        text += "the alarm CORRUPT was cleared\nnext: mainstay audit\n";
    }
    stdout::print(
        output,
        &text,
        &json!({ "members": hashes, "equal": differing.is_empty(), "alarm": is_raised, "disarmed": disarmed }),
    )?;
    ensure!(
        differing.len() < hashes.len(),
        "no majority of etcd's members has the same data: restore a backup (docs/operator/recovery.md)"
    );
    ensure!(
        differing.is_empty(),
        "the etcd data of {} differs from the majority's: run `mainstay quorum rejoin` there",
        differing.join(" and ")
    );
    ensure!(
        !is_raised,
        "the voters have equal data, and the alarm CORRUPT is still raised: replace a learner with `mainstay quorum rejoin` if \
         there is one, and run this with --disarm"
    );
    Ok(())
}

/// Whether these arguments of `etcdctl` defragment all running members.
fn is_online_defrag(args: &[OsString]) -> bool {
    let mut words = args.iter().map(|word| word.to_string_lossy());
    let mut operands = Vec::new();
    while let Some(word) = words.next() {
        let flag = word.split('=').next().unwrap_or_default();
        if ["--data-dir", "--endpoints", "--help", "-h"].contains(&flag) {
            return false;
        }
        if !word.starts_with('-') {
            operands.push(word.into_owned());
        } else if word.ends_with("-timeout") || ["--keepalive-time", "--write-out", "-w"].contains(&&*word) {
            let _its_value = words.next();
        }
    }
    operands == ["defrag"]
}

/// Creates the key and certificate of an etcd member named `hosts`, in the directory `to`.
fn member(world: &World, home: &Home, hosts: &[String], to: &Path) -> anyhow::Result<()> {
    service_certs::write(to, "member", world, home.quorum_authority(world)?, &home.quorum_certificate()?, hosts)
}

/// Validity of the etcd root certificate that is issued for one command.
const ROOT_CERT_TTL: Duration = Duration::from_secs(3600);

/// Runs `etcdctl` with a certificate of etcd's root, which is removed afterwards.
fn etcdctl(world: &World, home: &Home, args: &[OsString]) -> anyhow::Result<()> {
    let StoredAt::Etcd(members) = &home.cell.store else { bail!("the store of this cell is not on etcd") };
    let root = home.quorum_authority(world)?.issue_named_for(world, store_etcd::users::ROOT, &[], ROOT_CERT_TTL)?;
    let dir = home.path(format!("run/etcdctl-{}", std::process::id()));
    make_dir(&dir)?;
    let ran = || {
        let files = [
            ("authority.crt", home.quorum_certificate()?),
            ("root.crt", root.certificate_pem),
            ("root.key", root.key_pem),
        ];
        let [authority, certificate, key] = files.map(|(name, content)| {
            let file = dir.join(name);
            write_private(&file, content.as_bytes()).map(|()| file)
        });
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").env("ETCDCTL_ENDPOINTS", members.join(",")).env("ETCDCTL_CACERT", authority?);
        command.env("ETCDCTL_CERT", certificate?).env("ETCDCTL_KEY", key?);
        let ended = command.args(args).status().context("cannot run etcdctl (package etcd-client)")?;
        ensure!(ended.success(), "etcdctl exited with {ended}");
        Ok(())
    };
    let ended = ran();
    std::fs::remove_dir_all(&dir)
        .with_context(|| format!("cannot remove {}, which contains a private key", dir.display()))?;
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcdctl_never_defragments_all_members() {
        let is_handled = |line: &str| is_online_defrag(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        for line in
            ["defrag", "defrag --cluster", "--command-timeout 10m defrag", "--command-timeout=1s defrag -w json"]
        {
            assert!(is_handled(line), "{line}");
        }
        for line in ["get defrag", "defrag --help", "defrag --data-dir=x", "member list"] {
            assert!(!is_handled(line), "{line}");
        }
    }
}
