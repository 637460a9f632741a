//! A joined home: its own key and certificate, the CA certificate, and the cell's bootstrap addresses.
//!
//! The key never changes: the cell identifies a member by its key, so certificates are renewed for the same key, and a
//! new key is a new member. `cell.json` is written last here too: without it the join is incomplete, and the same
//! command resumes with the same key.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use members::rotation::{AuthorityKind, Rotation};
use pki::{CertificateRequest, IssuedCertificate, LEAF_VALID, Role};
use proto::release::Format;
use serde::{Deserialize, Serialize};
use world::World;

use super::{Bootstrap, Cell, EtcdUser, Home, make_dir, write_private};

/// The identity with which a home joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedIdentity {
    /// Its role.
    pub role: String,
    /// Its name.
    pub name: String,
}

impl JoinedIdentity {
    fn is(&self, role: Role, name: &str) -> bool {
        self.role == role.as_str() && self.name == name
    }
}

impl std::fmt::Display for JoinedIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.role, self.name)
    }
}

/// The data that a member receives when it joins.
pub struct JoinGrant {
    pub cell: Cell,
    pub certificate: String,
    pub authority: String,
    pub liveness: Vec<String>,
    /// For a role that uses a store on etcd.
    pub quorum: QuorumCertificates,
    /// For a control host.
    pub keys: Option<Keys>,
    /// The last rotation of each CA that was ever rotated.
    pub rotations: Vec<Rotation>,
}

/// The etcd CA certificate and this member's etcd client certificate; empty if not needed.
pub struct QuorumCertificates {
    pub authority: String,
    pub certificate: String,
}

/// The secrets that control hosts share.
pub struct Keys {
    pub authority: String,
    /// Empty if the store is not on etcd.
    pub quorum: String,
    pub admin_password: String,
    /// The keys of stored secrets; empty from the previous release.
    pub secrets: String,
}

/// The key of the process `role`/`name` in `dir`, which may not be a home yet. A new key is written to disk before it
/// is used in any request.
pub fn key_for(dir: &Path, role: Role, name: &str) -> anyhow::Result<String> {
    make_dir(&dir.join("pki"))?;
    let file = dir.join("pki").join(format!("{role}-{name}.key"));
    match fs::read_to_string(&file) {
        Ok(key) => Ok(key),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let key = CertificateRequest::generate_key()?;
            write_private(&file, key.as_bytes())?;
            Ok(key)
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
    }
}

impl Home {
    /// Creates the home `dir` from the result of a join.
    pub fn join(world: &World, dir: &Path, grant: JoinGrant) -> anyhow::Result<Home> {
        let JoinGrant { cell, certificate, authority, liveness, quorum, keys, rotations } = grant;
        let joined = cell.joined.clone().context("a joining home must have a role and a name")?;
        let dir = fs::canonicalize(dir).context("the home cannot be found after it was created")?;
        let home = Home { dir, cell };
        let _lock = home.lock_pki()?;
        if home.authority().is_ok_and(|own| !pki::contains(&authority, &own.certificate_pem)) {
            // This control host has missed a rotation, and its CA key is about to be replaced.
            home.persist_secrets_keys(world)?;
        }
        home.adopt_rotations(&rotations)?;
        write_private(&home.path("pki/authority.crt"), authority.as_bytes())?;
        write_private(&home.path(format!("pki/{}-{}.crt", joined.role, joined.name)), certificate.as_bytes())?;
        let bootstrap = Bootstrap { liveness, minimum_format: None };
        write_private(&home.path("bootstrap.json"), serde_json::to_string_pretty(&bootstrap)?.as_bytes())?;
        if let Some(keys) = keys {
            // First: with a CA key and no keyring, the home would derive one.
            home.import_secrets_keys(world, &keys.secrets)?;
            home.write_encrypted(world, super::unlock::AUTHORITY, &keys.authority)?;
            if !keys.quorum.is_empty() {
                home.write_encrypted(world, super::unlock::QUORUM, &keys.quorum)?;
            }
            write_private(&home.path("admin-password"), keys.admin_password.as_bytes())?;
        }
        if !quorum.authority.is_empty() {
            write_private(&home.path("pki/quorum.crt"), quorum.authority.as_bytes())?;
        }
        let role = joined.role.parse().map_err(|error: String| anyhow!(error))?;
        home.store_quorum_certificate(EtcdUser { role, format: Format::V2 }, &quorum.certificate)?;
        // One from an earlier join may have expired. The process requests it when it starts.
        let _absent_or_removed = fs::remove_file(home.quorum_client_file(EtcdUser { role, format: Format::V3 }));
        home.save()?;
        Ok(home)
    }

    /// The process name: `given`, else the name with which this home joined or was set up, else `otherwise`.
    pub fn name_or(&self, given: Option<&str>, otherwise: &str) -> String {
        let otherwise = self.cell.process_name.as_deref().unwrap_or(otherwise);
        let own = self.cell.joined.as_ref().map_or(otherwise, |joined| joined.name.as_str());
        given.unwrap_or(own).to_owned()
    }

    /// Resolves the roles in `given` for a process of this home; the role control stands for all. Only the home that
    /// created the cell may run the store: a second store would be a second source of truth.
    pub fn roles(&self, given: &[Role]) -> anyhow::Result<BTreeSet<Role>> {
        let roles: BTreeSet<Role> = given.iter().copied().collect();
        let Some(joined) = &self.cell.joined else { return Ok(roles) };
        if roles.contains(&Role::Store) {
            bail!("this home has joined a cell, whose store is elsewhere: leave the role store out");
        }
        if !roles.contains(&Role::Control) {
            return Ok(roles);
        }
        let own: Role = joined.role.parse().map_err(|error: String| anyhow!(error))?;
        Ok(match own {
            Role::Control => Role::PARTS.into_iter().filter(|part| *part != Role::Store).collect(),
            Role::Agent => bail!("this home has joined as {joined}: run it with mainstay agent --node {}", joined.name),
            Role::Store
            | Role::Api
            | Role::Coordinator
            | Role::Scheduler
            | Role::Liveness
            | Role::Names
            | Role::Operator => [own].into(),
        })
    }

    /// Whether `role`/`name` is the member that this home joined as, whose key never changes.
    pub fn is_member(&self, role: Role, name: &str) -> bool {
        self.cell.joined.as_ref().is_some_and(|joined| joined.is(role, name))
    }

    /// Whether `role`/`name` is that member, and receives its certificates from a control host.
    pub fn depends_on_issuer(&self, role: Role, name: &str) -> bool {
        self.is_member(role, name) && !self.holds_authority()
    }

    /// Replaces the CAs of such a member with the cell's current ones. `quorum_authority` is empty unless it uses etcd.
    pub fn adopt_authorities(
        &self,
        authority: &str,
        quorum_authority: &str,
        rotations: &[Rotation],
    ) -> anyhow::Result<()> {
        let _lock = self.lock_pki()?;
        self.adopt_rotations(rotations)?;
        if !quorum_authority.is_empty() {
            write_private(&self.path("pki/quorum.crt"), quorum_authority.as_bytes())?;
        }
        write_private(&self.path("pki/authority.crt"), authority.as_bytes())
    }

    /// Issues a new certificate for this home's member, if the home holds the CA key.
    pub(super) fn certify_member(&self, world: &World, role: Role, name: &str) -> anyhow::Result<IssuedCertificate> {
        let authority = self.issuer(role, name)?;
        let key_pem = key_for(&self.dir, role, name)?;
        let request = CertificateRequest::read(&CertificateRequest::write(&key_pem)?)?;
        let certificate_pem = authority.certify(world, &self.identity(role, name), &request, LEAF_VALID)?;
        Ok(IssuedCertificate { certificate_pem, key_pem })
    }

    /// The CA, or an error that explains why this home cannot issue a certificate to `role`/`name`.
    pub(super) fn issuer(&self, role: Role, name: &str) -> anyhow::Result<pki::Authority> {
        if let Some(joined) = self.cell.joined.as_ref().filter(|_| !self.holds_authority()) {
            if role == Role::Operator {
                bail!(
                    "operators' commands work on a control host, and this one has joined as {joined}: run this there"
                );
            }
            bail!(
                "this home has joined the cell as {joined} and can be nothing else: {role}/{name} needs a join token and a \
                 home of its own"
            );
        }
        self.authority()
    }

    /// A certificate request for the member `role`/`name`, if its certificate is due for renewal or not valid yet (it
    /// was issued with a clock that was ahead). Renewal is also due if the member lacks the certificate for this
    /// release's etcd user, and after a CA was rotated.
    pub fn renewal_request(&self, world: &World, role: Role, name: &str) -> anyhow::Result<Option<String>> {
        let issued = self.member(role, name)?;
        // A certificate that does not match its key counts as missing.
        let due = issued.validity().map_or(true, |validity| validity.needs_renewal(world.time(), Duration::ZERO));
        let due = due || self.lacks_quorum_client(EtcdUser { role, format: Format::V3 });
        let is_outdated = !self.is_from_issuer(AuthorityKind::Cell, &issued.certificate_pem);
        let due = due || is_outdated || self.has_outdated_quorum_client(role);
        Ok(if due { Some(CertificateRequest::write(&issued.key_pem)?) } else { None })
    }

    /// The current key and certificate of the member `role`/`name`.
    pub fn member(&self, role: Role, name: &str) -> anyhow::Result<IssuedCertificate> {
        let read = |extension: &str| self.read_pki(&format!("{role}-{name}.{extension}"));
        Ok(IssuedCertificate { certificate_pem: read("crt")?, key_pem: read("key")? })
    }

    /// Stores the renewed certificates of the member `role`/`name`: its own, and any etcd client certificates.
    pub fn store_renewed(
        &self,
        world: &World,
        (role, name): (Role, &str),
        certificate_pem: String,
        for_quorum: [(Format, &str); 2],
    ) -> anyhow::Result<IssuedCertificate> {
        let fresh = IssuedCertificate { certificate_pem, ..self.member(role, name)? };
        let validity = fresh.validity().context("the new certificate is for another key")?;
        if !validity.contains(world.wall()) {
            bail!("the new certificate is not valid now: this machine's clock is wrong, or the issuer's is");
        }
        for (format, certificate) in for_quorum {
            self.store_quorum_certificate(EtcdUser { role, format }, certificate)?;
        }
        write_private(&self.path(format!("pki/{role}-{name}.crt")), fresh.certificate_pem.as_bytes())?;
        Ok(fresh)
    }

    fn quorum_client_file(&self, user: EtcdUser) -> std::path::PathBuf {
        self.path(format!("pki/quorum-{user}.crt"))
    }

    /// Whether this member uses etcd with certificates from the control hosts, and has not received the one of `user` yet.
    pub fn lacks_quorum_client(&self, user: EtcdUser) -> bool {
        let has = |user| self.quorum_client_file(user).exists();
        !self.holds_authority() && has(EtcdUser { format: Format::V2, ..user }) && !has(user)
    }

    /// Whether this member has received an etcd certificate from a CA that no longer issues.
    pub fn has_outdated_quorum_client(&self, role: Role) -> bool {
        let files = [Format::V2, Format::V3].map(|format| self.quorum_client_file(EtcdUser { role, format }));
        let mut received = files.into_iter().filter_map(|file| fs::read_to_string(file).ok());
        !self.holds_authority() && received.any(|certificate| !self.is_from_issuer(AuthorityKind::Etcd, &certificate))
    }

    /// Stores the certificate of an etcd user, unless it is empty.
    fn store_quorum_certificate(&self, user: EtcdUser, certificate: &str) -> anyhow::Result<()> {
        if certificate.is_empty() {
            return Ok(());
        }
        write_private(&self.quorum_client_file(user), certificate.as_bytes())
    }

    /// The client certificate that this home's member received for the etcd `user`; `None` if the home issues its own.
    pub(super) fn received_quorum_client(&self, user: EtcdUser) -> anyhow::Result<Option<IssuedCertificate>> {
        let Some(joined) = self.cell.joined.as_ref().filter(|_| !self.holds_authority()) else { return Ok(None) };
        let own = self.member(joined.role.parse().map_err(|error: String| anyhow!(error))?, &joined.name)?;
        let certificate_pem = self.read_pki(&format!("quorum-{user}.crt")).with_context(|| {
            format!("{joined} has no etcd certificate for {user}: only the role that it joined as may use the store")
        })?;
        Ok(Some(IssuedCertificate { certificate_pem, ..own }))
    }

    /// Creates any missing directories that running processes need.
    pub fn prepare(&self) -> anyhow::Result<()> {
        for sub in ["store", "images", "agents", "run", "logs"] {
            make_dir(&self.path(sub))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::super::HomeOptions;
    use super::*;

    #[tokio::test]
    async fn joined_home_runs_its_role_but_no_store() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let mut home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        assert_eq!(
            home.roles(&[Role::Control]).unwrap(),
            [Role::Control].into(),
            "all roles, in the home that created the cell"
        );
        let mut join = |role: &str| {
            home.cell.joined = Some(JoinedIdentity { role: role.into(), name: "x".into() });
            (home.roles(&[Role::Control]), home.roles(&[Role::Store, Role::Api]), home.name_or(None, "main"))
        };
        let (all, store, name) = join("control");
        assert_eq!((all.unwrap().len(), name.as_str()), (Role::PARTS.len() - 1, "x"));
        assert!(store.unwrap_err().to_string().contains("elsewhere"));
        assert_eq!(join("liveness").0.unwrap(), [Role::Liveness].into());
        assert!(join("agent").0.unwrap_err().to_string().contains("mainstay agent --node x"));
    }
}
