//! The certificates that the thief of one home can present.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pki::{Authority, CertificateRequest, Identity, IssuedCertificate, Role, UnlockKey};
use proto::join::v1::RenewRequest;
use proto::join::v1::members_service_client::MembersServiceClient;
use rpc::tls::{Credentials, TlsPeers};
use rpc::{Channel, Peers, Target};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use telemetry::{Cx, Ring};
use world::World;

use super::CELL;

/// The deadline of each call.
const WITHIN: Duration = Duration::from_secs(60);

/// All keys of one role's home, each with every certificate that it has or can get.
pub(super) struct StolenKeys {
    pub(super) role: Role,
    /// Those of the cell's CA, and those of etcd's.
    pub(super) certificates: Vec<IssuedCertificate>,
    authority_pem: String,
}

impl StolenKeys {
    pub(super) fn from_home(world: &World, role: Role, home: &Path) -> StolenKeys {
        let read = |name: &str| fs::read_to_string(home.join(name)).ok();
        let unlock = read("unlock.key").map(|text| UnlockKey::read(&text).expect("an unlock key"));
        let (mut certificate_pems, mut key_pems) = (Vec::new(), Vec::new());
        for entry in fs::read_dir(home.join("pki")).expect("the home has keys") {
            let name = entry.expect("a file").file_name().into_string().expect("a name");
            let text = read(&format!("pki/{name}")).unwrap_or_default();
            let text = unlock.as_ref().and_then(|unlock| unlock.decrypt(&name, &text).ok()).unwrap_or(text);
            if text.contains("PRIVATE KEY-----") {
                key_pems.push(text);
            } else if text.starts_with("-----BEGIN CERTIFICATE") {
                certificate_pems.push((name, text));
            }
        }
        let mut certificates = Vec::new();
        for ((name, certificate_pem), key_pem) in
            certificate_pems.iter().flat_map(|certificate| key_pems.iter().map(move |key| (certificate, key)))
        {
            let pair = IssuedCertificate { certificate_pem: certificate_pem.clone(), key_pem: key_pem.clone() };
            if pair.validity().is_err() {
                // The key belongs to another certificate.
                continue;
            }
            let authority = |name: &str| Authority::load(name, certificate_pem, key_pem).expect("a CA");
            match name.as_str() {
                "authority.crt" => certificates.extend(Role::ALL.map(|role| {
                    let identity = Identity { cell: CELL.into(), role, name: "thief".into() };
                    authority(CELL).issue(world, &identity).expect("a certificate")
                })),
                "quorum.crt" => {
                    let root = authority(&format!("quorum of {CELL}")).issue_named(world, store_etcd::users::ROOT, &[]);
                    certificates.push(root.expect("a certificate"));
                }
                _ => certificates.push(pair),
            }
        }
        assert!(!certificates.is_empty(), "the home of {role} has no certificate");
        StolenKeys { role, certificates, authority_pem: read("pki/authority.crt").expect("the cell's CA") }
    }

    /// A client for each certificate that names a process or an operator.
    pub(super) fn clients(&self, world: &World) -> Vec<Arc<TlsPeers>> {
        self.certificates.iter().filter_map(|certificate| self.client(world, certificate)).collect()
    }

    fn client(&self, world: &World, issued: &IssuedCertificate) -> Option<Arc<TlsPeers>> {
        let certificate = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("a certificate");
        let identity = Identity::from_certificate(&certificate).ok()?;
        let credentials = Credentials::new(issued, &self.authority_pem).expect("a key and its certificate");
        Some(TlsPeers::new(world, identity, &credentials).expect("a TLS client"))
    }

    /// Adds the etcd certificates that `control` hands out with a renewal.
    pub(super) async fn renew(&mut self, world: &World, control: &Target) {
        for issued in self.certificates.clone() {
            let Some(client) = self.client(world, &issued) else { continue };
            let certificate_request = CertificateRequest::write(&issued.key_pem).expect("a request");
            let mut members = MembersServiceClient::new(channel(world, &client, control));
            let Ok(response) = members.renew(RenewRequest { certificate_request }).await else { continue };
            let response = response.into_inner();
            let pems = [response.quorum_certificate, response.format_3_quorum_certificate].into_iter();
            let with_key = |certificate_pem| IssuedCertificate { certificate_pem, key_pem: issued.key_pem.clone() };
            self.certificates.extend(pems.filter(|pem| !pem.is_empty()).map(with_key));
        }
    }
}

/// A channel for one call.
pub(super) fn channel(world: &World, client: &TlsPeers, target: &Target) -> Channel {
    client.channel(target, &Cx::root(&Ring::new(world, "thief"), None, world.now() + WITHIN))
}
