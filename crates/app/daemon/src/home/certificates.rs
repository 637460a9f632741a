//! The CAs of a home, and the certificates that it issues to its own processes.
//!
//! A stored certificate is used until renewal is due, or until another CA issues. So a process that starts after a
//! rotation replaces its certificate by itself.

use std::fs;
use std::time::Duration;

use anyhow::{Context, bail};
use members::rotation::AuthorityKind;
use pki::{Authority, IssuedCertificate, Role, TrustBundle};
use world::World;

use super::{EtcdUser, Home, join_name, unlock, write_private};

impl Home {
    /// Locks `pki/` against other processes and threads, until the result is dropped. Not reentrant.
    pub fn lock_pki(&self) -> anyhow::Result<fs::File> {
        let dir = self.path("pki");
        let lock = || -> std::io::Result<fs::File> {
            let file = fs::File::open(&dir)?;
            rustix::io::retry_on_intr(|| rustix::fs::flock(&file, rustix::fs::FlockOperation::LockExclusive))?;
            Ok(file)
        };
        lock().with_context(|| format!("cannot lock {}", dir.display()))
    }

    /// The cell's CA, if this home has its key.
    pub fn authority(&self) -> anyhow::Result<Authority> {
        self.load_authority(AuthorityKind::Cell)
    }

    /// The issuing CA of `kind`, if this home has its key.
    pub fn load_authority(&self, kind: AuthorityKind) -> anyhow::Result<Authority> {
        let (name, key_file) = match kind {
            AuthorityKind::Cell => (self.cell.name.clone(), unlock::AUTHORITY),
            AuthorityKind::Etcd => (quorum_name(&self.cell.name), unlock::QUORUM),
        };
        // A rotation adds a certificate before its key, so the key is read first.
        let key = self.read_encrypted(key_file)?;
        let authority = Authority::load(&name, &self.trusted_pem(kind)?, &key)?;
        Ok(authority.with_chain(&self.rotation(kind)?.map(|it| it.cross_certificates).unwrap_or_default()))
    }

    /// The trusted and the retired CAs of the cell.
    pub fn trust_bundle(&self) -> anyhow::Result<TrustBundle> {
        // A CA is recorded as retired before it leaves the trusted ones, so in this order it is never missed.
        let trusted_pem = self.trusted_pem(AuthorityKind::Cell)?;
        let retired = self.rotation(AuthorityKind::Cell)?.map(|rotation| rotation.retired).unwrap_or_default();
        Ok(TrustBundle { trusted_pem, retired })
    }

    /// The key and certificate of a process, issued at its first start and again once renewal is overdue by `grace`.
    pub fn issued(&self, world: &World, role: Role, name: &str, grace: Duration) -> anyhow::Result<IssuedCertificate> {
        if self.depends_on_issuer(role, name) {
            // Even if it has expired: it proves the key when the member asks to rejoin.
            return self.member(role, name).context("run mainstay join here again, with a new token");
        }
        // The CA key is read only to issue a certificate: a process that already has one never sees it.
        let identity = self.identity(role, name);
        let issue = || match self.is_member(role, name) {
            true => self.certify_member(world, role, name),
            false => Ok(self.issuer(role, name)?.issue(world, &identity)?),
        };
        let file = (AuthorityKind::Cell, &*format!("{role}-{name}"));
        self.load_or_issue(world, file, grace, |existing| existing.names(&identity), issue)
    }

    /// The TLS credentials of a process: its certificate and the CAs to verify peers with.
    pub fn credentials(&self, world: &World, role: Role, name: &str) -> anyhow::Result<rpc::tls::Credentials> {
        let own = self.issued(world, role, name, Duration::ZERO)?;
        Ok(rpc::tls::Credentials::trusting(&own, self.trust_bundle()?)?)
    }

    /// The CA for etcd members and users. It is created on first use, in the home that holds the cell's CA key.
    pub fn quorum_authority(&self, world: &World) -> anyhow::Result<Authority> {
        if !self.path("pki/quorum.crt").exists() {
            if !self.holds_authority() || self.cell.joined.is_some() {
                bail!(
                    "this home cannot issue etcd certificates: only the home of a control host of a cell on \
                     etcd can"
                );
            }
            let quorum = Authority::create(world, &quorum_name(&self.cell.name))?;
            // The certificate is written last: until it exists, the CA is recreated.
            self.write_encrypted(world, unlock::QUORUM, &quorum.key_pem)?;
            write_private(&self.path("pki/quorum.crt"), quorum.certificate_pem.as_bytes())?;
        }
        self.load_authority(AuthorityKind::Etcd)
    }

    /// The certificates of the trusted etcd CAs.
    pub fn quorum_certificate(&self) -> anyhow::Result<String> {
        self.trusted_pem(AuthorityKind::Etcd)
    }

    /// Key and certificate of an etcd user.
    pub fn quorum_client(&self, world: &World, user: EtcdUser) -> anyhow::Result<IssuedCertificate> {
        let name = format!("quorum-{user}");
        if let Some(provided) = self.received_quorum_client(user)? {
            return Ok(provided);
        }
        let issue = || Ok(self.quorum_authority(world)?.issue_named(world, &user.to_string(), &[])?);
        self.load_or_issue(world, (AuthorityKind::Etcd, &name), Duration::ZERO, |_| Ok(true), issue)
    }

    /// The key and certificate chain of the public API for `hosts`, reissued when these change or renewal is due.
    pub fn public_certificate(&self, world: &World, hosts: &[String]) -> anyhow::Result<IssuedCertificate> {
        let name = format!("api-{}", hex::encode(hosts.join(",").as_bytes()));
        // Truncate to fit a file name; the certificate itself shows whether it covers the hosts.
        let name: String = name.chars().take(100).collect();
        let issue = || Ok(self.authority()?.issue_public(world, hosts)?);
        let file = (AuthorityKind::Cell, name.as_str());
        self.load_or_issue(world, file, Duration::ZERO, |existing| existing.names_hosts(hosts), issue)
    }

    /// The key and certificate of the join endpoint, for hosts that have no certificate yet. It has a name that only
    /// the CA issues, and includes the CA certificate, which clients pin by its hash.
    pub fn join_certificate(&self, world: &World) -> anyhow::Result<IssuedCertificate> {
        let hosts = [join_name(&self.cell.name)];
        let issue = || Ok(self.authority()?.issue_public(world, &hosts)?);
        let mut issued =
            self.load_or_issue(world, (AuthorityKind::Cell, "join"), Duration::ZERO, |_| Ok(true), issue)?;
        issued.certificate_pem.push_str(&self.trusted_pem(AuthorityKind::Cell)?);
        Ok(issued)
    }

    fn load_or_issue(
        &self,
        world: &World,
        (kind, name): (AuthorityKind, &str),
        grace: Duration,
        complete: impl Fn(&IssuedCertificate) -> Result<bool, pki::PkiError>,
        issue: impl FnOnce() -> anyhow::Result<IssuedCertificate>,
    ) -> anyhow::Result<IssuedCertificate> {
        let file = |extension: &str| self.path("pki").join(format!("{name}.{extension}"));
        let usable = || {
            let certificate_pem = fs::read_to_string(file("crt")).ok()?;
            let existing = IssuedCertificate { certificate_pem, key_pem: fs::read_to_string(file("key")).ok()? };
            // A crash between the two writes below leaves a mismatched key and certificate.
            let validity = existing.validity().ok()?;
            // A certificate from an earlier release may be incomplete. A process that leaves renewal to others also
            // leaves this to them.
            let is_complete =
                !grace.is_zero() || (existing.names_its_authority() && complete(&existing).unwrap_or(false));
            let is_timely = !validity.needs_renewal(world.time(), grace);
            let is_current = is_complete && is_timely && self.is_from_issuer(kind, &existing.certificate_pem);
            // Without the CA key, keep using a certificate that has not expired.
            (is_current || (world.wall().is_before(validity.end) && self.authority().is_err())).then_some(existing)
        };
        if let Some(existing) = usable() {
            return Ok(existing);
        }
        let _lock = self.lock_pki()?;
        if let Some(issued_meanwhile) = usable() {
            return Ok(issued_meanwhile);
        }
        let issued = issue()?;
        write_private(&file("key"), issued.key_pem.as_bytes())?;
        write_private(&file("crt"), issued.certificate_pem.as_bytes())?;
        Ok(issued)
    }
}

/// The name of a cell's etcd CA.
fn quorum_name(cell: &str) -> String {
    format!("quorum of {cell}")
}
