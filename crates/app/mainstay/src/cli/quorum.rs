//! `mainstay quorum`: certificates and users for etcd, and `etcdctl` as etcd's root user.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::json;
use world::World;
use world::os::OsHost;

use super::args::QuorumCommand;
use super::{service_certs, stdout};
use crate::home::{Home, StoredAt, make_dir, write_private};
use crate::process::etcd_users;

/// `mainstay quorum`.
pub fn run(request: &QuorumCommand) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (QuorumCommand::Member { home, .. } | QuorumCommand::Users { home, .. } | QuorumCommand::Etcdctl { home, .. }) =
        request;
    let home = Home::open(home)?;
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    match request {
        QuorumCommand::Member { hosts, to, owner, format, .. } => {
            service_certs::create_owned_dir(to, owner.as_deref())?;
            member(&world, &home, hosts, to)?;
            let files = ["authority.crt", "member.crt", "member.key"];
            stdout::print(format.get(), "", &json!({ "directory": to.display().to_string(), "files": files }))
        }
        QuorumCommand::Etcdctl { args, .. } => etcdctl(&world, &home, args),
        QuorumCommand::Users { store, format, .. } => {
            runtime.block_on(etcd_users::establish(&world, &home, store.as_ref()))?;
            let store = store.as_ref().unwrap_or(&home.cell.store).to_string();
            stdout::print(format.get(), "", &json!({ "store": store, "authentication": true }))
        }
    }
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
