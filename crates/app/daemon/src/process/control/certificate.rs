//! The certificate of the public API: the operator's, or else one from the cell's CA. Both are replaced at run time.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use api_tls::{CertificateFiles, OperatorCertificate, Reloader, ServedCertificate};
use config::keys;
use pki::IssuedCertificate;
use telemetry::problems::CertificatePurpose;

use super::base::Base;
use crate::home::write_private;
use crate::process::renew;

/// The file in the home that clients trust while the API has an operator's certificate.
const CLIENT_TRUST: &str = "api-ca.crt";

/// The API's certificate, and the file that its clients must trust.
#[derive(Clone)]
pub(super) struct PublicCertificate {
    pub(super) served: ServedCertificate,
    pub(super) client_trust: PathBuf,
    /// `None` for an operator's certificate.
    reissue: Option<Reissue>,
}

type Reissue = Arc<dyn Fn() -> anyhow::Result<()> + Send + Sync>;

impl PublicCertificate {
    /// Replaces the cell's own certificate if the virtual IP has changed.
    pub(super) fn refresh(&self) -> anyhow::Result<()> {
        self.reissue.as_ref().map_or(Ok(()), |reissue| reissue())
    }
}

/// Loads the certificate, and keeps it current. `host` is that of the public URL; the cell's own certificate names all `hosts`
/// and the virtual IP.
pub(super) fn start(base: &Base, host: String, hosts: Vec<String>) -> anyhow::Result<PublicCertificate> {
    let options = &base.plan.public;
    let Some(chain) = options.tls_cert.clone() else { return from_cell(base, hosts) };
    let key = options.tls_key.clone().unwrap_or_else(|| chain.clone());
    let files = CertificateFiles { chain, key, ca: options.tls_ca.clone(), host };
    // All hosts may share a certificate that names only the virtual IP. One that lacks it does not prevent the start.
    let virtual_ip = base.settings.get(&keys::API_VIRTUAL_IP).filter(|_| options.public_url.is_none());
    let shared = virtual_ip
        .and_then(|address| open_files(base, &CertificateFiles { host: address.to_string(), ..files.clone() }).ok());
    from_operator(base, shared.map_or_else(|| open_files(base, &files), Ok)?)
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn from_cell(base: &Base, hosts: Vec<String>) -> anyhow::Result<PublicCertificate> {
    let world = base.world.clone();
    let home = base.plan.home.clone();
    let settings = Arc::clone(&base.settings);
    let issued = move || {
        // A home without the CA's key can only use the certificate that it has.
        let virtual_ip = settings.get(&keys::API_VIRTUAL_IP).filter(|_| home.holds_authority());
        // The first names determine the certificate's file.
        let names: Vec<String> = virtual_ip.iter().map(ToString::to_string).chain(hosts.iter().cloned()).collect();
        home.public_certificate(&world, &names)
    };
    let parse = |issued: &IssuedCertificate| ServedCertificate::parse(&issued.certificate_pem, &issued.key_pem);
    let first = issued()?;
    let served = ServedCertificate::new(parse(&first)?);
    let expiry = Arc::new(Mutex::new(first.validity()?.end));
    let (replaced, reported) = (served.clone(), Arc::clone(&expiry));
    base.health.add_certificate(CertificatePurpose::Api, move || Some(*lock(&reported)));
    let install = move |issued: &IssuedCertificate| {
        let certified = parse(issued)?;
        *lock(&expiry) = issued.validity()?.end;
        anyhow::Ok(replaced.replace(certified))
    };
    renew::start_renewal_with(&base.world, "public API".to_owned(), issued.clone(), install.clone());
    let reissue = move || install(&issued()?).map(drop);
    base.certificates.on_change(reissue.clone());
    Ok(PublicCertificate {
        served,
        client_trust: base.plan.home.path("pki/authority.crt"),
        reissue: Some(Arc::new(reissue)),
    })
}

fn open_files(base: &Base, files: &CertificateFiles) -> anyhow::Result<Reloader> {
    // A clock that may be wrong does not prevent the start. If the certificate has really expired, that is reported.
    let time = base.world.time();
    let open_at = |now| Reloader::open(files.clone(), now);
    let reloader = open_at(time.wall())
        .or_else(|error| open_at(time.earliest()).or_else(|_| open_at(time.latest())).map_err(|_| error));
    reloader.context("the API's certificate cannot be used")
}

fn from_operator(base: &Base, reloader: Reloader) -> anyhow::Result<PublicCertificate> {
    let client_trust = base.plan.home.path(CLIENT_TRUST);
    let served = ServedCertificate::new(Arc::clone(&reloader.current().certified));
    let (replaced, file) = (served.clone(), client_trust.clone());
    let install = move |next: &OperatorCertificate| {
        // A renewal under the same root must also succeed on a full disk.
        if std::fs::read_to_string(&file).ok().as_ref() != Some(&next.client_trust) {
            write_private(&file, next.client_trust.as_bytes())?;
        }
        replaced.replace(Arc::clone(&next.certified));
        anyhow::Ok(())
    };
    install(reloader.current())?;

    // A copy, so that a health check never waits for the files.
    let state = Arc::new(Mutex::new((reloader.problems(base.world.wall()), reloader.current().expiry())));
    lock(&state).0.iter().for_each(|(_, problem)| tracing::warn!("{problem}"));
    let (for_problems, for_expiry) = (Arc::clone(&state), Arc::clone(&state));
    base.health.add_mixed_problem_source(move || lock(&for_problems).0.clone());
    base.health.add_certificate(CertificatePurpose::OperatorApi, move || Some(lock(&for_expiry).1));
    let (world, mut reloader) = (base.world.clone(), reloader);
    base.world.spawn("operator's certificate", async move {
        loop {
            world.sleep(api_tls::CHECK_INTERVAL).await;
            reloader.check(world.wall(), |next| install(next).map_err(|error| format!("{error:#}")));
            *lock(&state) = (reloader.problems(world.wall()), reloader.current().expiry());
        }
    });
    Ok(PublicCertificate { served, client_trust, reissue: None })
}
