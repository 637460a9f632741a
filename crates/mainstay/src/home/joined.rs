//! A home that has joined: its own key and certificate, the authority's certificate, and where to find the cell.
//!
//! Its key stays for the life of the home: what the cell knows of a member is its key, so certificates are renewed on it, and
//! another key is another member. `cell.json` is written last here as well: without it a join was not completed, and the same
//! command goes on with the same key.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, anyhow, bail};
use pki::{CertificateRequest, Issued, LEAF_VALID, Role};
use release::Format;
use serde::{Deserialize, Serialize};
use world::World;

use super::{Bootstrap, Cell, EtcdUser, Home, make_dir, write_private};

/// As whom a home has joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// Its role.
    pub role: String,
    /// Its name.
    pub name: String,
}

impl Joined {
    fn is(&self, role: Role, name: &str) -> bool {
        self.role == role.as_str() && self.name == name
    }
}

impl std::fmt::Display for Joined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.role, self.name)
    }
}

/// What a member was given.
pub struct Given {
    pub cell: Cell,
    pub certificate: String,
    pub authority: String,
    pub liveness: Vec<String>,
    /// For a role that uses a store on etcd.
    pub quorum: Quorum,
    /// For a control host.
    pub keys: Option<Keys>,
}

/// What is shown to etcd, and by whom its members are known; empty where that is not needed.
pub struct Quorum {
    pub authority: String,
    pub certificate: String,
}

/// What control hosts share.
pub struct Keys {
    pub authority: String,
    /// Empty where the store is not on etcd.
    pub quorum: String,
    pub admin_password: String,
}

/// The key of the process `role`/`name` in the home `dir`, which may not be a home yet: made, and on disk, before anybody is
/// asked for anything with it.
pub fn key_for(dir: &Path, role: Role, name: &str) -> anyhow::Result<String> {
    make_dir(&dir.join("pki"))?;
    let file = dir.join("pki").join(format!("{role}-{name}.key"));
    match fs::read_to_string(&file) {
        Ok(key) => Ok(key),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let key = CertificateRequest::make_key()?;
            write_private(&file, key.as_bytes())?;
            Ok(key)
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
    }
}

impl Home {
    /// Makes the home `dir` of what a member was `given`.
    pub fn join(world: &World, dir: &Path, given: Given) -> anyhow::Result<Home> {
        let Given { cell, certificate, authority, liveness, quorum, keys } = given;
        let joined = cell.joined.clone().context("a home that joins says as whom")?;
        let dir = fs::canonicalize(dir).context("the home cannot be found after it was made")?;
        let home = Home { dir, cell };
        write_private(&home.path("pki/authority.crt"), authority.as_bytes())?;
        write_private(&home.path(format!("pki/{}-{}.crt", joined.role, joined.name)), certificate.as_bytes())?;
        let bootstrap = Bootstrap { liveness, minimum_format: None };
        write_private(&home.path("bootstrap.json"), serde_json::to_string_pretty(&bootstrap)?.as_bytes())?;
        if let Some(keys) = keys {
            home.write_sealed(world, super::unlock::AUTHORITY, &keys.authority)?;
            if !keys.quorum.is_empty() {
                home.write_sealed(world, super::unlock::QUORUM, &keys.quorum)?;
            }
            write_private(&home.path("admin-password"), keys.admin_password.as_bytes())?;
        }
        if !quorum.authority.is_empty() {
            write_private(&home.path("pki/quorum.crt"), quorum.authority.as_bytes())?;
        }
        let role = joined.role.parse().map_err(|error: String| anyhow!(error))?;
        home.keep_quorum_certificate(EtcdUser { role, format: Format::PREVIOUS }, &quorum.certificate)?;
        // One from an earlier join may have expired. The process requests it when it starts.
        let _absent_or_removed = fs::remove_file(home.quorum_client_file(EtcdUser { role, format: Format::CURRENT }));
        home.save()?;
        Ok(home)
    }

    /// The name of a process of the role that this home has joined with, unless another is `given`.
    pub fn name_or(&self, given: Option<&str>, otherwise: &str) -> String {
        let own = self.cell.joined.as_ref().map_or(otherwise, |joined| joined.name.as_str());
        given.unwrap_or(own).to_owned()
    }

    /// What a process of this home runs that was told `given`; the role control stands for all. A store belongs to the home that
    /// made the cell: another one, made here, would be another truth.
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

    /// Whether `role`/`name` is the member that this home has joined as: its key stays.
    pub fn is_member(&self, role: Role, name: &str) -> bool {
        self.cell.joined.as_ref().is_some_and(|joined| joined.is(role, name))
    }

    /// A new certificate for the member of this home, if it holds the authority itself.
    pub(super) fn certify_member(&self, world: &World, role: Role, name: &str) -> anyhow::Result<Issued> {
        let authority = self.issuer(role, name)?;
        let key_pem = key_for(&self.dir, role, name)?;
        let request = CertificateRequest::read(&CertificateRequest::write(&key_pem)?)?;
        let certificate_pem = authority.certify(world, &self.identity(role, name), &request, LEAF_VALID)?;
        Ok(Issued { certificate_pem, key_pem })
    }

    /// The authority, or why this home cannot issue anything to `role`/`name`.
    pub(super) fn issuer(&self, role: Role, name: &str) -> anyhow::Result<pki::Authority> {
        if let Some(joined) = self.cell.joined.as_ref().filter(|_| !self.holds_authority()) {
            if joined.is(role, name) {
                bail!(
                    "the certificate of {joined} has ended, and was not renewed before: make a token on a control host \
                     (mainstay token create) and run mainstay join with it here again"
                );
            }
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

    /// The request for a new certificate of the member `role`/`name`, if its certificate is due, or begins later: then it was
    /// issued by a clock that was ahead. It is also due if the member lacks the certificate for this release's etcd user.
    pub fn due(&self, world: &World, role: Role, name: &str) -> anyhow::Result<Option<String>> {
        let issued = self.member(role, name)?;
        // One whose files do not fit together is as good as none.
        let now = world.wall();
        let due = issued.validity().map_or(true, |validity| now < validity.start || validity.renew <= now);
        let due = due || self.lacks_quorum_client(EtcdUser { role, format: Format::CURRENT });
        Ok(if due { Some(CertificateRequest::write(&issued.key_pem)?) } else { None })
    }

    /// Key and certificate of the member `role`/`name` as they are.
    pub fn member(&self, role: Role, name: &str) -> anyhow::Result<Issued> {
        let read = |extension: &str| self.read_pki(&format!("{role}-{name}.{extension}"));
        Ok(Issued { certificate_pem: read("crt")?, key_pem: read("key")? })
    }

    /// Keeps new certificates of the member `role`/`name`: its own, and what it shows to etcd, if it was given something.
    pub fn renewed(
        &self,
        world: &World,
        (role, name): (Role, &str),
        certificate_pem: String,
        for_quorum: [(Format, &str); 2],
    ) -> anyhow::Result<Issued> {
        let fresh = Issued { certificate_pem, ..self.member(role, name)? };
        let validity = fresh.validity().context("the new certificate is on another key")?;
        let now = world.wall();
        if now < validity.start || validity.end <= now {
            bail!("the new certificate is not valid now: this machine's clock is wrong, or that of who has issued it");
        }
        for (format, certificate) in for_quorum {
            self.keep_quorum_certificate(EtcdUser { role, format }, certificate)?;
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
        !self.holds_authority() && has(EtcdUser { format: Format::PREVIOUS, ..user }) && !has(user)
    }

    /// Stores the certificate of an etcd user, unless it is empty.
    fn keep_quorum_certificate(&self, user: EtcdUser, certificate: &str) -> anyhow::Result<()> {
        if certificate.is_empty() {
            return Ok(());
        }
        write_private(&self.quorum_client_file(user), certificate.as_bytes())
    }

    /// What the member of this home was given to show to etcd as `user`; `None`: it makes its own.
    pub(super) fn given_quorum_client(&self, user: EtcdUser) -> anyhow::Result<Option<Issued>> {
        let Some(joined) = self.cell.joined.as_ref().filter(|_| !self.holds_authority()) else { return Ok(None) };
        let own = self.member(joined.role.parse().map_err(|error: String| anyhow!(error))?, &joined.name)?;
        let certificate_pem = self.read_pki(&format!("quorum-{user}.crt")).with_context(|| {
            format!("{joined} has nothing to show to etcd as {user}: only what it has joined as may use the store")
        })?;
        Ok(Some(Issued { certificate_pem, ..own }))
    }

    /// Makes the directories that running processes need, where they are not there yet.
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

    use super::super::Wish;
    use super::*;

    #[tokio::test]
    async fn joined_home_runs_its_role_and_makes_no_store() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let mut home = Home::open_or_create(&world, &dir.path().join("home"), &Wish::default()).unwrap();
        assert_eq!(home.roles(&[Role::Control]).unwrap(), [Role::Control].into(), "all, where the cell was made");
        let mut join = |role: &str| {
            home.cell.joined = Some(Joined { role: role.into(), name: "x".into() });
            (home.roles(&[Role::Control]), home.roles(&[Role::Store, Role::Api]), home.name_or(None, "main"))
        };
        let (all, store, name) = join("control");
        assert_eq!((all.unwrap().len(), name.as_str()), (Role::PARTS.len() - 1, "x"));
        assert!(store.unwrap_err().to_string().contains("elsewhere"));
        assert_eq!(join("liveness").0.unwrap(), [Role::Liveness].into());
        assert!(join("agent").0.unwrap_err().to_string().contains("mainstay agent --node x"));
    }
}
