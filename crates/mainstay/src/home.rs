//! The cell's home: every file of a cell, in one directory.
//!
//! ```text
//! cell.json            name, listen address, driver, nodes: written once, when the cell is made
//! unlock.key           opens what is encrypted in pki/, unless what does lies elsewhere (0600)
//! bootstrap.json       where to find the cell, if it is not on this machine alone: {"liveness": ["address:port"]}
//! pki/                 the authority, its key encrypted; key and certificate of every process and of the operator (0600);
//!                      encrypted, what each api process signs tokens with
//! admin-password       (0600)        clouds.yaml, openrc    for clients (0600)
//! store/cell.db        the store
//! images/              image content of a process with the API; images/2 and so on of further ones of this home
//! generation           the highest generation of the cell that was seen here
//! agents/NAME/         an agent process: its log and its guests
//! run/                 what is running now: rebuilt at every start
//! ```
//!
//! The directory of a cell that is being made is complete when `cell.json` is there: it is written last, and whatever a
//! crash left before that is made again. A home that has joined (`mainstay join`) has of all this cell.json, bootstrap.json and
//! its own part of pki/, and on a control host the authority's key as well.

mod cell;
mod credentials_key;
mod etcd_user;
mod joined;
mod stored_at;
mod token_key;
pub mod unlock;

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use pki::{Authority, Identity, Issued, Role};
use serde::{Deserialize, Serialize};
use store::Generation;
use world::World;

pub use cell::{Cell, DriverKind};
pub use etcd_user::EtcdUser;
pub use joined::{Given, Joined, Keys, Quorum, key_for};
pub use stored_at::StoredAt;

/// The home of a cell that is installed: what the units of the package run.
pub const INSTALLED: &str = "/var/lib/mainstay";
/// The directory in a person's own that holds a cell which `mainstay up` has started.
pub const OF_USER: &str = ".mainstay";
/// Where the public API listens unless told otherwise.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:8774";
/// The region's name.
pub use identity::bootstrap::REGION;

/// A cell's home.
#[derive(Clone, Debug)]
pub struct Home {
    dir: PathBuf,
    /// What was decided when it was made.
    pub cell: Cell,
}

/// What the first start may decide.
#[derive(Debug, Default)]
pub struct Wish {
    pub name: Option<String>,
    pub listen: Option<SocketAddr>,
    pub driver: Option<DriverKind>,
    pub nodes: Option<u32>,
    pub store: Option<StoredAt>,
    pub resume_guests_after_boot: Option<bool>,
}

impl Home {
    /// The home in `dir`, which has been made before.
    pub fn open(dir: &Path) -> anyhow::Result<Home> {
        let none = |error: std::io::Error| {
            let place = dir.display();
            if error.kind() == std::io::ErrorKind::PermissionDenied {
                return anyhow!(
                    "you may not read the cell in {place}: only its owner may, so run this as the user that runs the cell"
                );
            }
            anyhow!(
                "there is no cell in {place} ({error}); give its home with --home, found a cell there with mainstay init, or \
                 bring this host into one with mainstay join"
            )
        };
        let dir = fs::canonicalize(dir).map_err(none)?;
        let file = dir.join("cell.json");
        let text = fs::read_to_string(&file).map_err(none)?;
        let cell = serde_json::from_str(&text).with_context(|| format!("{} is damaged", file.display()))?;
        Ok(Home { dir, cell })
    }

    /// The home in `dir`, made if it is not there. What was decided before stays, but for the listen address, the number
    /// of nodes and what becomes of guests after a boot, which may change from start to start.
    pub fn open_or_create(world: &World, dir: &Path, wish: &Wish) -> anyhow::Result<Home> {
        if dir.join("cell.json").exists() {
            let mut home = Home::open(dir)?;
            if let Some(driver) = wish.driver.filter(|driver| *driver != home.cell.driver) {
                bail!("this cell was made with the driver {:?}; {driver:?} needs a home of its own", home.cell.driver);
            }
            if let Some(store) = wish.store.as_ref().filter(|store| **store != home.cell.store) {
                bail!(
                    "the store of this cell is {}, not {store}: `mainstay store copy` moves a cell to another place",
                    home.cell.store
                );
            }
            let before = home.cell.clone();
            home.cell.listen = wish.listen.unwrap_or(home.cell.listen);
            home.cell.nodes = wish.nodes.unwrap_or(home.cell.nodes);
            home.cell.resume_guests_after_boot =
                wish.resume_guests_after_boot.unwrap_or(home.cell.resume_guests_after_boot);
            if before != home.cell {
                home.save()?;
            }
            return Ok(home);
        }
        make_dir(dir)?;
        let dir = fs::canonicalize(dir).context("the home cannot be found after it was made")?;
        let tag = hex::encode(world.random::<2>());
        let listen = wish.listen.map_or_else(|| DEFAULT_LISTEN.parse(), Ok).context("the default address")?;
        let cell = Cell {
            name: wish.name.clone().unwrap_or_else(|| format!("{tag}.mainstay.internal")),
            tag,
            listen,
            driver: wish.driver.unwrap_or(DriverKind::Qemu),
            nodes: wish.nodes.unwrap_or(1),
            store: wish.store.clone().unwrap_or_default(),
            resume_guests_after_boot: wish.resume_guests_after_boot.unwrap_or(false),
            joined: None,
        };
        let home = Home { dir, cell };
        home.make(world)?;
        home.save()?;
        Ok(home)
    }

    fn make(&self, world: &World) -> anyhow::Result<()> {
        make_dir(&self.dir.join("pki"))?;
        self.prepare()?;
        // One that a crash has left is of another authority.
        let of_operator = self.path("pki/operator-admin.crt");
        if of_operator.exists() {
            fs::remove_file(&of_operator).with_context(|| format!("cannot remove {}", of_operator.display()))?;
        }
        let authority = Authority::create(world, &self.cell.name)?;
        write_private(&self.dir.join("pki/authority.crt"), authority.certificate_pem.as_bytes())?;
        self.write_sealed(world, unlock::AUTHORITY, &authority.key_pem)?;
        write_private(&self.dir.join("admin-password"), hex::encode(world.random::<12>()).as_bytes())?;
        self.credentials(world, Role::Operator, "admin")?;
        Ok(())
    }

    fn save(&self) -> anyhow::Result<()> {
        write_private(&self.dir.join("cell.json"), serde_json::to_string_pretty(&self.cell)?.as_bytes())
    }

    /// From now on the cell's store is there.
    pub fn move_store(&mut self, store: StoredAt) -> anyhow::Result<()> {
        self.cell.store = store;
        self.save()
    }

    /// A path in the home.
    pub fn path(&self, sub: impl AsRef<Path>) -> PathBuf {
        self.dir.join(sub)
    }

    /// The password of the user `admin` at the cell's first start.
    pub fn admin_password(&self) -> anyhow::Result<String> {
        let file = self.dir.join("admin-password");
        Ok(fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?.trim().to_owned())
    }

    /// The highest generation of the cell that was noted here; the first one where there is no note.
    pub fn generation(&self) -> anyhow::Result<Generation> {
        Ok(self.noted_generation()?.unwrap_or(Generation::FIRST))
    }

    /// The same; `None`: nothing of the cell has been seen here yet.
    pub fn noted_generation(&self) -> anyhow::Result<Option<Generation>> {
        let file = self.dir.join("generation");
        let text = match fs::read_to_string(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        };
        let noted = text.trim().parse().ok().and_then(Generation::new);
        noted.map(Some).with_context(|| format!("{} does not say a generation", file.display()))
    }

    /// Notes that the cell is of `generation`. What is noted never goes back: not even when a backup is restored twice.
    pub fn note_generation(&self, generation: Generation) -> anyhow::Result<()> {
        if self.noted_generation()?.is_none_or(|noted| generation > noted) {
            write_private(&self.dir.join("generation"), generation.to_string().as_bytes())?;
        }
        Ok(())
    }

    /// Refuses where no process would open the cell's store: a home that has joined leaves it to others.
    pub fn may_hold_store(&self) -> anyhow::Result<()> {
        let Some(joined) = &self.cell.joined else { return Ok(()) };
        let place = self.dir.display();
        bail!(
            "{place} has joined the cell as {joined}, and cannot hold its store. Make a backup, and restore that into a home of \
             its own: mainstay restore --home DIR --keys-from {place} --from FILE"
        );
    }

    /// The home in `dir`, made with the keys of this one if there is none: the same cell, without a store. What a crash
    /// leaves of it is made again; `cell.json` comes last. It has not joined, whatever this one has: it may hold the store.
    pub fn open_or_make_beside(&self, dir: &Path) -> anyhow::Result<Home> {
        if dir.join("cell.json").exists() {
            return Home::open(dir);
        }
        make_dir(dir)?;
        let dir = fs::canonicalize(dir).context("the home cannot be found after it was made")?;
        let home = Home { dir, cell: Cell { store: StoredAt::Embedded, joined: None, ..self.cell.clone() } };
        make_dir(&home.path("pki"))?;
        home.prepare()?;
        let keys = fs::read_dir(self.path("pki")).context("cannot list the keys")?;
        let keys = keys.map(|key| Ok(Path::new("pki").join(key?.file_name()))).collect::<std::io::Result<Vec<_>>>()?;
        let own_unlock = self.path(unlock::OWN).exists().then(|| PathBuf::from(unlock::OWN));
        for file in keys.into_iter().chain(["admin-password".into()]).chain(own_unlock) {
            let content = fs::read(self.path(&file)).with_context(|| format!("cannot read {}", file.display()))?;
            write_private(&home.path(&file), &content)?;
        }
        home.note_generation(self.generation()?)?;
        home.save()?;
        Ok(home)
    }

    /// The authority, where its key is.
    pub fn authority(&self) -> anyhow::Result<Authority> {
        let (certificate, key) = (self.read_pki("authority.crt")?, self.read_sealed(unlock::AUTHORITY)?);
        Ok(Authority::load(&self.cell.name, &certificate, &key)?)
    }

    pub fn read_pki(&self, name: &str) -> anyhow::Result<String> {
        let file = self.dir.join("pki").join(name);
        fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
    }

    /// The identity of a process of this cell.
    pub fn identity(&self, role: Role, name: &str) -> Identity {
        Identity { cell: self.cell.name.clone(), role, name: name.to_owned() }
    }

    /// Key and certificate of a process, issued at its first start and again when they have been due for `grace`.
    pub fn issued(&self, world: &World, role: Role, name: &str, grace: Duration) -> anyhow::Result<Issued> {
        // The authority's key is read only when something is issued: a process that has its certificate never sees it.
        let identity = self.identity(role, name);
        let issue = || match self.is_member(role, name) {
            true => self.certify_member(world, role, name),
            false => Ok(self.issuer(role, name)?.issue(world, &identity)?),
        };
        self.keep(world, &format!("{role}-{name}"), grace, |there| there.names(&identity), issue)
    }

    /// What a process shows and verifies with.
    pub fn credentials(&self, world: &World, role: Role, name: &str) -> anyhow::Result<rpc::tls::Credentials> {
        let own = self.issued(world, role, name, Duration::ZERO)?;
        Ok(rpc::tls::Credentials::new(&own, &self.read_pki("authority.crt")?)?)
    }

    /// The authority that members and users of the quorum are known by; made with the first question where the cell's own
    /// is held.
    pub fn quorum_authority(&self, world: &World) -> anyhow::Result<Authority> {
        let name = quorum_name(&self.cell.name);
        if !self.path("pki/quorum.crt").exists() {
            if !self.holds_authority() || self.cell.joined.is_some() {
                bail!(
                    "this home makes no certificates of the quorum: only that of a control host of a cell on etcd does"
                );
            }
            let quorum = Authority::create(world, &name)?;
            // The certificate is written last: until it is there, everything is made again.
            self.write_sealed(world, unlock::QUORUM, &quorum.key_pem)?;
            write_private(&self.path("pki/quorum.crt"), quorum.certificate_pem.as_bytes())?;
        }
        let (certificate, key) = (self.read_pki("quorum.crt")?, self.read_sealed(unlock::QUORUM)?);
        Ok(Authority::load(&name, &certificate, &key)?)
    }

    /// The certificate of that authority.
    pub fn quorum_certificate(&self) -> anyhow::Result<String> {
        self.read_pki("quorum.crt")
    }

    /// Key and certificate of an etcd user.
    pub fn quorum_client(&self, world: &World, user: EtcdUser) -> anyhow::Result<Issued> {
        let name = format!("quorum-{user}");
        if let Some(given) = self.given_quorum_client(user)? {
            return Ok(given);
        }
        let issue = || Ok(self.quorum_authority(world)?.issue_named(world, &user.to_string(), &[])?);
        self.keep(world, &name, Duration::ZERO, |_| Ok(true), issue)
    }

    /// Key and certificate of the public API under `hosts`, issued anew when these change or when it is due.
    pub fn public_certificate(&self, world: &World, hosts: &[String]) -> anyhow::Result<Issued> {
        let name = format!("api-{}", hex::encode(hosts.join(",").as_bytes()));
        // As long as a file's name may be; the certificate itself says whether it is the right one.
        let name: String = name.chars().take(100).collect();
        let issue = || Ok(self.authority()?.issue_public(world, hosts)?);
        self.keep(world, &name, Duration::ZERO, |there| there.names_hosts(hosts), issue)
    }

    /// Key and certificate under which those are received who have no certificate yet: a name that only the authority gives,
    /// and with the authority's certificate, which they know by its hash.
    pub fn join_certificate(&self, world: &World) -> anyhow::Result<Issued> {
        let hosts = [self.join_name()];
        let issue = || Ok(self.authority()?.issue_public(world, &hosts)?);
        let mut issued = self.keep(world, "join", Duration::ZERO, |_| Ok(true), issue)?;
        issued.certificate_pem.push_str(&self.read_pki("authority.crt")?);
        Ok(issued)
    }

    /// The name under which those are received who have no certificate yet.
    pub fn join_name(&self) -> String {
        join_name(&self.cell.name)
    }

    fn keep(
        &self,
        world: &World,
        name: &str,
        grace: Duration,
        complete: impl FnOnce(&Issued) -> Result<bool, pki::PkiError>,
        issue: impl FnOnce() -> anyhow::Result<Issued>,
    ) -> anyhow::Result<Issued> {
        let file = |extension: &str| self.dir.join("pki").join(format!("{name}.{extension}"));
        if let (Ok(certificate_pem), Ok(key_pem)) = (fs::read_to_string(file("crt")), fs::read_to_string(file("key"))) {
            let there = Issued { certificate_pem, key_pem };
            // One of an earlier release may lack something. Who leaves renewing to others leaves that to them as well.
            let whole = !grace.is_zero() || (there.names_its_authority() && complete(&there).unwrap_or(false));
            let now = world.wall();
            match there.validity() {
                // One that begins later was issued by a clock that was ahead: nobody takes it.
                Ok(validity) if whole && validity.start <= now && now < validity.renew + grace => return Ok(there),
                // Who cannot issue goes on with what is good yet, or will be.
                Ok(validity) if now < validity.end && self.authority().is_err() => return Ok(there),
                Ok(_) => {}
                // A kill between the two files below leaves a key and a certificate of two.
                Err(error) => tracing::info!(name, %error, "a certificate is issued again"),
            }
        }
        let issued = issue()?;
        write_private(&file("key"), issued.key_pem.as_bytes())?;
        write_private(&file("crt"), issued.certificate_pem.as_bytes())?;
        Ok(issued)
    }

    /// Writes `clouds.yaml` and `openrc` for clients of the API at `public_url`.
    ///
    /// In a cell that has no floating IPs, `private` tells openstacksdk to reach servers by their own addresses: otherwise it
    /// looks for an external network at each wait for a server, and fails over routers that have no gateway.
    pub fn write_client_files(&self, public_url: &str, has_floating_ips: bool) -> anyhow::Result<()> {
        let password = self.admin_password()?;
        let cacert = self.dir.join("pki/authority.crt");
        let cacert = cacert.display();
        let private = if has_floating_ips { "" } else { "    private: true\n" };
        let yaml = format!(
            "clouds:\n  mainstay:\n    auth:\n      auth_url: {public_url}/identity/v3\n      username: admin\n      \
             password: {password}\n      project_name: admin\n      user_domain_name: Default\n      \
             project_domain_name: Default\n    region_name: {REGION}\n    identity_api_version: 3\n    interface: public\n\
             {private}    cacert: {cacert}\n"
        );
        write_private(&self.dir.join("clouds.yaml"), yaml.as_bytes())?;
        let openrc = format!(
            "export OS_AUTH_URL={public_url}/identity/v3\nexport OS_USERNAME=admin\nexport OS_PASSWORD={password}\n\
             export OS_PROJECT_NAME=admin\nexport OS_USER_DOMAIN_NAME=Default\nexport OS_PROJECT_DOMAIN_NAME=Default\n\
             export OS_REGION_NAME={REGION}\nexport OS_IDENTITY_API_VERSION=3\nexport OS_INTERFACE=public\n\
             export OS_CACERT={cacert}\n"
        );
        write_private(&self.dir.join("openrc"), openrc.as_bytes())
    }
}

/// The home that is meant: the one that is named, or of those that a package and `mainstay up` make the first that is here.
pub fn which(named: Option<&Path>) -> anyhow::Result<PathBuf> {
    let of_user = std::env::var_os("HOME").map(|dir| Path::new(&dir).join(OF_USER));
    let usual = || [PathBuf::from(INSTALLED)].into_iter().chain(of_user).find(|dir| dir.exists());
    named.map(Path::to_owned).or_else(usual).context("which cell? give --home DIR or set MAINSTAY_HOME")
}

/// The name of the authority of a cell's quorum.
fn quorum_name(cell: &str) -> String {
    format!("quorum of {cell}")
}

/// The name under which a cell receives those who have no certificate yet.
pub fn join_name(cell: &str) -> String {
    format!("join.{cell}")
}

/// What a process needs to find the cell, beside its certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bootstrap {
    /// Addresses of liveness instances, as address:port. One good one is enough.
    #[serde(default)]
    pub liveness: Vec<String>,
    /// The format level of the cell, in homes without a store or an agent's log that would record it. Older releases refuse a
    /// file with this field, and so do not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum_format: Option<u32>,
}

impl Home {
    /// The bootstrap file, `bootstrap.json`; nothing where there is none.
    pub fn bootstrap(&self) -> anyhow::Result<Bootstrap> {
        let file = self.dir.join("bootstrap.json");
        let text = match fs::read_to_string(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Bootstrap::default()),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        };
        let bootstrap: Bootstrap = serde_json::from_str(&text)
            .with_context(|| format!("{} is not of the form {{\"liveness\": [\"address:port\"]}}", file.display()))?;
        if let Some(format) = bootstrap.minimum_format.filter(|format| *format > release::Format::CURRENT.number()) {
            bail!("the cell has format {format}, which this release does not support: install a newer release");
        }
        for address in &bootstrap.liveness {
            let _address: SocketAddr =
                address.parse().with_context(|| format!("{address:?} in {} is no address:port", file.display()))?;
        }
        Ok(bootstrap)
    }

    /// Notes where liveness instances are now, where there is a bootstrap file or some are `elsewhere`: who starts again finds
    /// them where they went, and so do operators whose own host has nobody to ask.
    pub fn note_instances(&self, addresses: &[String], elsewhere: bool) -> anyhow::Result<()> {
        let file = self.dir.join("bootstrap.json");
        let known = self.bootstrap()?;
        let fresh = Bootstrap { liveness: addresses.to_vec(), ..known };
        if addresses.is_empty() || !(elsewhere || file.exists()) || known == fresh {
            return Ok(());
        }
        write_private(&file, serde_json::to_string_pretty(&fresh)?.as_bytes())
    }

    /// Records the format level of the cell in the bootstrap file, if it has risen.
    pub fn note_format(&self, format: release::Format) -> anyhow::Result<()> {
        let known = self.bootstrap()?;
        if format <= release::Format::new(known.minimum_format.unwrap_or_default()) {
            return Ok(());
        }
        let raised = Bootstrap { minimum_format: Some(format.number()), ..known };
        write_private(&self.dir.join("bootstrap.json"), serde_json::to_string_pretty(&raised)?.as_bytes())
    }

    /// Notes where a control process answers, for the operator's commands.
    pub fn note_process(&self, process: &rpc::Target) -> anyhow::Result<()> {
        let note = Note { endpoint: process.endpoint.clone(), pid: std::process::id() };
        let file = self.dir.join("run").join(format!("{}-{}.json", process.role, process.name));
        write_private(&file, serde_json::to_string(&note)?.as_bytes())
    }

    /// Notes what the public API answers, for people and tests: lines of `METHOD PATH DIALECT`.
    pub fn note_routes(&self, routes: &[api::Route]) -> anyhow::Result<()> {
        let lines = routes.iter().map(|route| format!("{} {} {:?}\n", route.method, route.path, route.dialect));
        let file = self.dir.join("run/routes");
        fs::write(&file, lines.collect::<String>()).with_context(|| format!("cannot write {}", file.display()))
    }

    /// Notes the process id of an agent process, for people and tests.
    pub fn note_agent(&self, first_node: &str, pid: u32) -> anyhow::Result<()> {
        let note = Note { endpoint: String::new(), pid };
        let file = self.dir.join("run").join(format!("agent-{first_node}.json"));
        write_private(&file, serde_json::to_string(&note)?.as_bytes())
    }

    /// The control processes that run.
    pub fn processes(&self) -> anyhow::Result<Vec<rpc::Target>> {
        let mut found = Vec::new();
        let run = self.dir.join("run");
        let entries = fs::read_dir(&run).with_context(|| format!("nothing has run yet: no {}", run.display()))?;
        for entry in entries {
            let path = entry?.path();
            let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
            let Some((role, name)) = stem.split_once('-') else { continue };
            let Ok(role) = role.parse::<Role>() else { continue };
            let Ok(note) = serde_json::from_slice::<Note>(&fs::read(&path)?) else { continue };
            // What was killed could not take its note away.
            if role != Role::Agent && Path::new("/proc").join(note.pid.to_string()).exists() {
                found.push(rpc::Target { role, name: name.to_owned(), endpoint: note.endpoint });
            }
        }
        found.sort();
        Ok(found)
    }
}

/// What is noted of a running process.
#[derive(Serialize, Deserialize)]
struct Note {
    endpoint: String,
    pid: u32,
}

/// Makes a directory that only its owner may enter. Those above it, where they are missing, are open to all.
pub fn make_dir(dir: &Path) -> anyhow::Result<()> {
    let make = || -> std::io::Result<()> {
        if dir.exists() {
            return Ok(());
        }
        dir.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        belong_to_parent(dir)
    };
    make().with_context(|| format!("cannot make the directory {}", dir.display()))
}

/// Replaces a file atomically; only its owner may read it.
pub fn write_private(file: &Path, content: &[u8]) -> anyhow::Result<()> {
    let fresh = file.with_extension("new");
    let write = || -> std::io::Result<()> {
        let mut out = fs::OpenOptions::new();
        // Root writes here, too, and the directory's owner could have put a link to any file in the way.
        out.write(true).create(true).truncate(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
        let mut out = out.open(&fresh)?;
        out.write_all(content)?;
        belong_to_parent(&fresh)?;
        out.sync_all()?;
        fs::rename(&fresh, file)?;
        file.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all())
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}

/// What root makes in a directory of another user is that user's: the cell's processes read what an operator's commands write.
fn belong_to_parent(made: &Path) -> std::io::Result<()> {
    let Some(parent) = made.parent().filter(|parent| !parent.as_os_str().is_empty()) else { return Ok(()) };
    let owner = fs::metadata(parent)?;
    match rustix::process::geteuid().is_root() && owner.uid() != 0 {
        true => lchown(made, Some(owner.uid()), Some(owner.gid())),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use world::os::OsHost;

    use super::*;

    /// The machine's world with a wall clock that a test moves.
    struct Moved(World, AtomicU64);

    impl world::Host for Moved {
        fn spawn(&self, name: &'static str, task: world::BoxFuture<'static, ()>) {
            self.0.spawn(name, task);
        }
        fn now(&self) -> world::Mono {
            self.0.now()
        }
        fn wall(&self) -> world::Wall {
            self.0.wall() + Duration::from_secs(86_400 * self.1.load(Ordering::Relaxed))
        }
        fn sleep_until(&self, when: world::Mono) -> world::BoxFuture<'static, ()> {
            self.0.sleep_until(when)
        }
        fn fill_random(&self, bytes: &mut [u8]) {
            bytes.iter_mut().for_each(|byte| *byte = self.0.random::<1>()[0]);
        }
        fn disk(&self) -> Arc<dyn world::Disk> {
            self.0.disk()
        }
    }

    #[tokio::test]
    async fn what_a_crash_has_left_of_a_cell_is_made_again() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let wish = Wish { name: Some("one.cloud.example".into()), ..Wish::default() };
        let make = || Home::open_or_create(&world, &dir.path().join("home"), &wish).unwrap();
        let operator = |home: Home| home.read_pki("operator-admin.crt").unwrap();
        let first = make();
        fs::remove_file(first.path("cell.json")).unwrap();
        assert_ne!(operator(first), operator(make()), "the authority is another one");
    }

    #[tokio::test]
    async fn sdk_uses_private_addresses_without_floating_ips() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = Home::open_or_create(&world, &dir.path().join("home"), &Wish::default()).unwrap();
        let clouds = |has_floating_ips| {
            home.write_client_files("https://cloud:8774", has_floating_ips).unwrap();
            fs::read_to_string(home.path("clouds.yaml")).unwrap()
        };
        let (without, with) = (clouds(false), clouds(true));
        let place = without.lines().position(|line| line == "    private: true");
        assert!(place > without.lines().position(|line| line == "  mainstay:"), "{without}");
        assert_eq!(with, without.replace("    private: true\n", ""));
    }

    #[tokio::test]
    async fn certificates_renew_early_and_only_owners_read_keys() {
        let dir = tempfile::tempdir().unwrap();
        let moved = Arc::new(Moved(OsHost::world(tokio::runtime::Handle::current(), dir.path()), AtomicU64::new(0)));
        let world = World::new(Arc::clone(&moved) as Arc<dyn world::Host>);
        let home = Home::open_or_create(&world, &dir.path().join("home"), &Wish::default()).unwrap();
        let agent = |grace| home.issued(&world, Role::Agent, "node-1", grace).unwrap().certificate_pem;
        let day = Duration::from_secs(86_400);
        let days = |days| moved.1.store(days, Ordering::Relaxed);

        days(5);
        let early = agent(Duration::ZERO);
        days(0);
        let first = agent(Duration::ZERO);
        assert_ne!(first, early, "the clock was ahead");
        days(58);
        assert_eq!(agent(Duration::ZERO), first, "it is good for another month");
        days(61);
        assert_eq!(agent(day * 2), first, "who leaves it to others waits");
        let second = agent(Duration::ZERO);
        assert_ne!(second, first);
        assert_eq!(agent(day * 2), second, "and finds what they have issued");

        // A kill between the two files of a renewal.
        let other = home.issued(&world, Role::Agent, "node-2", Duration::ZERO).unwrap();
        write_private(&home.path("pki/agent-node-1.key"), other.key_pem.as_bytes()).unwrap();
        assert_ne!(agent(Duration::ZERO), second);

        // One that lacks a name, as of an earlier release: who leaves it to others goes on with it.
        let old = home.authority().unwrap().issue_public(&world, &["node-3".into()]).unwrap();
        write_private(&home.path("pki/agent-node-3.key"), old.key_pem.as_bytes()).unwrap();
        write_private(&home.path("pki/agent-node-3.crt"), old.certificate_pem.as_bytes()).unwrap();
        let third = |grace| home.issued(&world, Role::Agent, "node-3", grace).unwrap().certificate_pem;
        assert_eq!(third(day), old.certificate_pem);
        assert_ne!(third(Duration::ZERO), old.certificate_pem);

        // Without the authority's key a certificate is used to its end, and not beyond.
        fs::remove_file(home.path("pki/authority.key")).unwrap();
        days(61 + 80);
        let last = agent(Duration::ZERO);
        days(61 + 91);
        assert!(home.issued(&world, Role::Agent, "node-1", Duration::ZERO).is_err(), "{last}");

        for entry in fs::read_dir(home.path("pki")).unwrap().chain(fs::read_dir(home.path("")).unwrap()) {
            let entry = entry.unwrap();
            let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
            let want = if entry.file_type().unwrap().is_dir() { 0o700 } else { 0o600 };
            assert_eq!(mode, want, "{}", entry.path().display());
        }
    }
}
