//! The store of a cell on etcd: opening it with the right certificates.
//!
//! etcd trusts a separate CA, so a certificate of the cell grants no access there: an agent can connect, but is
//! rejected. The holder of that CA's key issues the certificates of etcd members, for `etcd`'s own flags, and of the
//! processes that use the store, each under the name of its [`EtcdUser`].

use std::time::Duration;

use anyhow::Context;
use driver::known_bugs::{ETCD_LOSES_COMMITS, Version};
use pki::{IssuedCertificate, Role};
use proto::release::Format;
use store::{Generation, KeyRange};
use store_etcd::EtcdStore;
use store_etcd::admin::Admin;
use world::World;

use super::certificates::Certificates;
use super::{etcd_voters, expiry, missing_quorum, renew, write_rights};
use crate::home::{EtcdUser, Home, StoredAt};

/// How often a member without the authority's key checks whether it has received the certificate for this release's user.
const CERTIFICATE_POLL: Duration = Duration::from_millis(200);
/// How often a starting process tries again while the members' certificates are not valid by its clock.
const CLOCK_POLL: Duration = Duration::from_secs(5);
const DIAGNOSIS_WAIT_MAX: Duration = Duration::from_secs(10);
const CERTIFICATE_HINT: &str = "check the clocks of the control hosts. If they were off for months, the certificates of etcd's \
    members have expired: run `systemctl start mainstay-etcd-certificate` on each";

/// Opens the store for a process of `role`. Its etcd client certificate is renewed while it runs.
pub async fn open(world: &World, home: &Home, members: &[String], role: Role) -> anyhow::Result<EtcdStore> {
    open_following(world, home, members, role, None).await
}

/// The same for a process with `certificates`, which reload the client when etcd's CA is rotated, and a health report. It
/// follows the voters of a managed etcd.
pub async fn open_following(
    world: &World,
    home: &Home,
    members: &[String],
    role: Role,
    process: Option<(&Certificates, &rpc::Health)>,
) -> anyhow::Result<EtcdStore> {
    let [current, previous] = [Format::V3, Format::V2].map(|format| EtcdUser { role, format });
    let mut settings = settings(home, members, || home.quorum_client(world, previous), Generation::FIRST)?;
    if let Some(fallback) = settings.tls.take() {
        let own = if home.lacks_quorum_client(current) { previous } else { current };
        let tls = tls(home, &home.quorum_client(world, own)?)?;
        start_renewal(world, home, current, &tls);
        start_renewal(world, home, previous, &fallback);
        if let Some((certificates, health)) = process {
            expiry::report_etcd(health, home, &tls);
            reload_on_change(world, home, current, &tls, certificates);
            reload_on_change(world, home, previous, &fallback, certificates);
        }
        settings.tls = Some(tls.with_fallback(fallback));
    }
    let follows = process.is_some() && etcd_voters::can_be_managed(members);
    if follows && etcd_voters::is_following(home) {
        // The voters may have changed while this host was off.
        let searching = opened(world, settings.clone())?;
        if let Some(found) = etcd_voters::find(world, home, &searching).await {
            settings.endpoints = found.voters;
        }
    }
    let generation = loop {
        match store_etcd::generation(world, settings.clone()).await {
            // The process stays up, so that the other control hosts can report its clock.
            Err(error) if process.is_some() && rpc::tls::is_date_error(&error.to_string()) => {
                tracing::error!(%error, "waiting for etcd: {CERTIFICATE_HINT}");
            }
            result => break result,
        }
        world.sleep(CLOCK_POLL).await;
    };
    if generation.is_err() {
        // Members that refuse each other's certificates do not even begin a handshake with a client.
        match missing_quorum::describe(world, members).await {
            Some(diagnosis) => tracing::error!("{diagnosis}"),
            None => tracing::error!("etcd runs, but does not serve this process: {CERTIFICATE_HINT}"),
        }
    }
    let generation = generation.context("the store on etcd cannot be read")?;
    let store = opened(world, store_etcd::Settings { generation: number(generation), ..settings })?;
    if write_rights::ranges(role) == [KeyRange::all()] {
        store.allow_nesting();
    }
    if follows {
        etcd_voters::follow(world, home, &store);
    }
    Ok(store)
}

/// A client of etcd's root user, for the `members` at these URLs.
pub fn open_admin_at(world: &World, home: &Home, members: &[String]) -> anyhow::Result<Admin> {
    let store = opened(world, settings(home, members, || root(world, home), Generation::FIRST)?)?;
    Ok(Admin { world: world.clone(), store })
}

/// The same for the cell's etcd. It finds the current voters also while this host's control process is stopped.
pub async fn open_admin(world: &World, home: &Home) -> anyhow::Result<Admin> {
    let StoredAt::Etcd(members) = etcd_voters::read_location(home) else {
        anyhow::bail!("the store of this cell is not on etcd")
    };
    let admin = open_admin_at(world, home, &members)?;
    if etcd_voters::can_be_managed(&members)
        && let Some(found) = etcd_voters::find(world, home, &admin.store).await
    {
        admin.store.set_endpoints(&found.voters);
        etcd_voters::record(home, &found)?;
    }
    Ok(admin)
}

/// Describes the failure if the members' certificates are not valid by this host's clock.
pub async fn diagnose_dates(world: &World, home: &Home) -> Option<String> {
    let settings = as_root(world, home, &home.quorum_certificate().ok()?).ok()?;
    let error =
        world.timeout(DIAGNOSIS_WAIT_MAX, Box::pin(store_etcd::generation(world, settings))).await.ok()?.err()?;
    rpc::tls::is_date_error(&error.to_string()).then(|| {
        let now = api::time::rfc3339(world.wall());
        format!("the clock of this host shows {now}, when etcd's certificates are not valid: {CERTIFICATE_HINT}")
    })
}

fn reload_on_change(world: &World, home: &Home, user: EtcdUser, tls: &store_etcd::Tls, certificates: &Certificates) {
    let (world, home, tls) = (world.clone(), home.clone(), tls.clone());
    certificates.on_change(move || {
        tls.replace_trust(&home.quorum_certificate()?)?;
        if !home.lacks_quorum_client(user) {
            let issued = home.quorum_client(&world, user)?;
            tls.replace(&issued.certificate_pem, &issued.key_pem)?;
        }
        Ok(())
    });
}

/// Loads the certificate of `user` into `tls` as soon as it exists, and again after each renewal.
fn start_renewal(world: &World, home: &Home, user: EtcdUser, tls: &store_etcd::Tls) {
    let (own, home, tls) = (world.clone(), home.clone(), tls.clone());
    world.spawn("etcd certificate", async move {
        while home.lacks_quorum_client(user) {
            own.sleep(CERTIFICATE_POLL).await;
        }
        let world = own.clone();
        let issued = move || home.quorum_client(&world, user);
        let load = move |issued: &IssuedCertificate| Ok(tls.replace(&issued.certificate_pem, &issued.key_pem)?);
        if let Err(error) = issued().and_then(|issued| load(&issued)) {
            tracing::error!(%user, error = format!("{error:#}"), "cannot load the certificate for etcd");
        }
        renew::start_renewal_with(&own, format!("{user}, for the quorum"), issued, load);
    });
}

/// Opens the store as the target of a copy. It gets `generation`, unless it already has a later one.
pub async fn open_to_fill(
    world: &World,
    home: &Home,
    members: &[String],
    generation: Generation,
) -> anyhow::Result<(EtcdStore, Generation)> {
    let settings = settings(home, members, || root(world, home), generation)?;
    let generation = store_etcd::raise(world, settings.clone())
        .await
        .context("the generation of the store on etcd cannot be raised")?;
    let store = opened(world, store_etcd::Settings { generation: number(generation), ..settings })?;
    for member in store.probe_members(world).await {
        if let Some(bug) = Version::find_in(&member.version).and_then(|version| ETCD_LOSES_COMMITS.describe(version)) {
            anyhow::bail!("etcd member {}: {bug}", member.name);
        }
    }
    Ok((store, generation))
}

pub(super) fn opened(world: &World, settings: store_etcd::Settings) -> anyhow::Result<EtcdStore> {
    store_etcd::open(world, settings).context("the store on etcd cannot be opened")
}

fn number(generation: Generation) -> u32 {
    u32::try_from(generation.as_u64()).unwrap_or(u32::MAX)
}

/// Issues a certificate for etcd's root user.
pub(super) fn root(world: &World, home: &Home) -> anyhow::Result<IssuedCertificate> {
    Ok(home.quorum_authority(world)?.issue_named(world, store_etcd::users::ROOT, &[])?)
}

/// The settings of etcd's root user, who accepts only members with certificates of the CAs in `trusted_pem`.
pub fn as_root(world: &World, home: &Home, trusted_pem: &str) -> anyhow::Result<store_etcd::Settings> {
    let StoredAt::Etcd(members) = &home.cell.store else { anyhow::bail!("the store of this cell is not on etcd") };
    let settings = settings(home, members, || root(world, home), Generation::FIRST)?;
    settings.tls.iter().try_for_each(|tls| tls.replace_trust(trusted_pem))?;
    Ok(settings)
}

pub(super) fn settings(
    home: &Home,
    members: &[String],
    own: impl FnOnce() -> anyhow::Result<IssuedCertificate>,
    generation: Generation,
) -> anyhow::Result<store_etcd::Settings> {
    let secure = members.iter().any(|member| member.starts_with("https://"));
    let tls = secure.then(|| tls(home, &own()?)).transpose()?;
    let prefix = format!("/mainstay/{}/", home.cell.name);
    Ok(store_etcd::Settings { endpoints: members.to_vec(), tls, prefix, generation: number(generation), user: None })
}

/// The TLS client configuration for etcd.
fn tls(home: &Home, own: &IssuedCertificate) -> anyhow::Result<store_etcd::Tls> {
    Ok(store_etcd::Tls::new(&home.quorum_certificate()?, &own.certificate_pem, &own.key_pem)?)
}
