//! The cell's home: all files of a cell, in one directory.
//!
//! ```text
//! cell.json         name, listen address, driver and nodes; written once, when the cell is created
//! unlock.key        decrypts the keys in pki/, unless it is stored elsewhere (0600)
//! bootstrap.json    liveness addresses of a cell with several hosts: {"liveness": ["address:port"]}
//! pki/              the CA and its encrypted key; the key and certificate of each process and of the operator (0600);
//!                   the encrypted token signing key of each API process; the encrypted keyring for stored secrets
//! admin-password    the initial password of the user admin (0600)
//! clouds.yaml       client configuration, like openrc (0600)
//! store/cell.db     the embedded store
//! images/           image data of an API process; images/2 and so on for further API processes of this home
//! generation        the highest generation of the cell that this host has seen
//! backup-status.json  the outcome of this host's scheduled backups
//! agents/NAME/      the log and the guests of an agent process
//! diagnostics/      the recent log, failed traces and recorded operations of each control process
//! run/              runtime state, rebuilt at every start
//! ```
//!
//! A new cell's directory is complete once `cell.json` exists: it is written last, and anything from before a crash is
//! recreated. A joined home (`mainstay join`) has only cell.json, bootstrap.json and its own part of pki/, plus the CA
//! key on a control host.

pub mod adopted;
mod cell;
mod certificates;
pub mod clock;
mod etcd_user;
mod joined;
mod preset;
mod restored;
mod rotation;
mod secrets_keys;
mod stored_at;
mod token_key;
pub mod unlock;

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use pki::{Authority, Identity, Role};
use serde::{Deserialize, Serialize};
use store::Generation;
use world::World;

pub use cell::{Cell, DriverKind};
pub use etcd_user::EtcdUser;
pub use joined::{JoinGrant, JoinedIdentity, Keys, QuorumCertificates, key_for};
pub use preset::{Preset, PresetCloud};
pub use stored_at::StoredAt;

/// The home of an installed cell, which the package's systemd units use.
pub const INSTALLED: &str = "/var/lib/mainstay";
/// The directory in a user's home that holds a cell started by `mainstay up`.
pub const USER_DIR: &str = ".mainstay";
/// The default listen address of the public API.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:8774";

/// A cell's home.
#[derive(Clone, Debug)]
pub struct Home {
    dir: PathBuf,
    /// The settings chosen at creation.
    pub cell: Cell,
}

/// Options for creating a home.
#[derive(Debug, Default)]
pub struct HomeOptions {
    pub name: Option<String>,
    pub listen: Option<SocketAddr>,
    pub driver: Option<DriverKind>,
    pub nodes: Option<u32>,
    pub store: Option<StoredAt>,
    pub resume_guests_after_boot: Option<bool>,
    pub process_name: Option<String>,
    pub preset: Option<Preset>,
    /// The password of the user `admin`. The default is a random one.
    pub admin_password: Option<String>,
}

impl Home {
    /// Opens the existing home in `dir`.
    pub fn open(dir: &Path) -> anyhow::Result<Home> {
        adopted::refuse(dir)?;
        let none = |error: std::io::Error| {
            let path = dir.display();
            if error.kind() == std::io::ErrorKind::PermissionDenied {
                return anyhow!(
                    "you may not read the cell in {path}: only its owner may, so run this as the user that runs the cell"
                );
            }
            anyhow!(
                "there is no cell in {path} ({error}); specify its home with --home, create a cell there with \
                 mainstay init, add this host to one with mainstay join, or recover one with mainstay restore"
            )
        };
        let dir = fs::canonicalize(dir).map_err(none)?;
        let file = dir.join("cell.json");
        let text = config::text_file::read(&file).map_err(none)?;
        let cell = serde_json::from_str(&text).with_context(|| format!("{} is damaged", file.display()))?;
        Ok(Home { dir, cell })
    }

    /// Opens the home in `dir`, or creates it. Existing settings are fixed, except for the listen address, the number
    /// of nodes and whether guests resume after a boot, which may change at each start.
    pub fn open_or_create(world: &World, dir: &Path, options: &HomeOptions) -> anyhow::Result<Home> {
        adopted::refuse(dir)?;
        if dir.join("cell.json").exists() {
            let mut home = Home::open(dir)?;
            if let Some(driver) = options.driver.filter(|driver| *driver != home.cell.driver) {
                bail!(
                    "this cell was created with the driver {:?}; {driver:?} needs a home of its own",
                    home.cell.driver
                );
            }
            if let Some(store) = options.store.as_ref().filter(|store| **store != home.cell.store) {
                bail!(
                    "the store of this cell is {}, not {store}: `mainstay store copy` moves a cell to another store",
                    home.cell.store
                );
            }
            if options.preset.is_some_and(|preset| Some(preset) != home.cell.preset) {
                bail!("the cell in {} was created without this preset, which needs a home of its own", dir.display());
            }
            if let Some(password) = &options.admin_password
                && *password != home.admin_password()?
            {
                bail!("the cell in {} was created with another password", dir.display());
            }
            let before = home.cell.clone();
            home.cell.listen = options.listen.unwrap_or(home.cell.listen);
            home.cell.nodes = options.nodes.unwrap_or(home.cell.nodes);
            home.cell.resume_guests_after_boot =
                options.resume_guests_after_boot.unwrap_or(home.cell.resume_guests_after_boot);
            if before != home.cell {
                home.save()?;
            }
            return Ok(home);
        }
        make_dir(dir)?;
        let dir = fs::canonicalize(dir).context("the home cannot be found after it was created")?;
        let tag = hex::encode(world.random::<2>());
        let listen = options.listen.map_or_else(|| DEFAULT_LISTEN.parse(), Ok).context("the default address")?;
        let cell = Cell {
            name: options.name.clone().unwrap_or_else(|| format!("{tag}.mainstay.internal")),
            tag,
            listen,
            driver: options.driver.unwrap_or(DriverKind::Qemu),
            nodes: options.nodes.unwrap_or(1),
            store: options.store.clone().unwrap_or_default(),
            resume_guests_after_boot: options.resume_guests_after_boot.unwrap_or(false),
            joined: None,
            process_name: options.process_name.clone(),
            preset: options.preset,
        };
        let home = Home { dir, cell };
        let password = options.admin_password.clone().unwrap_or_else(|| hex::encode(world.random::<12>()));
        home.initialize(world, &password)?;
        home.save()?;
        Ok(home)
    }

    fn initialize(&self, world: &World, admin_password: &str) -> anyhow::Result<()> {
        make_dir(&self.dir.join("pki"))?;
        self.prepare()?;
        // A certificate left by a crash was issued by another CA.
        let of_operator = self.path("pki/operator-admin.crt");
        if of_operator.exists() {
            fs::remove_file(&of_operator).with_context(|| format!("cannot remove {}", of_operator.display()))?;
        }
        let authority = Authority::create(world, &self.cell.name)?;
        write_private(&self.dir.join("pki/authority.crt"), authority.certificate_pem.as_bytes())?;
        self.write_encrypted(world, unlock::AUTHORITY, &authority.key_pem)?;
        write_private(&self.dir.join("admin-password"), admin_password.as_bytes())?;
        self.credentials(world, Role::Operator, "admin")?;
        Ok(())
    }

    fn save(&self) -> anyhow::Result<()> {
        write_private(&self.dir.join("cell.json"), serde_json::to_string_pretty(&self.cell)?.as_bytes())
    }

    /// Records the new location of the cell's store.
    pub fn set_store_location(&mut self, store: StoredAt) -> anyhow::Result<()> {
        self.cell.store = store;
        self.save()
    }

    /// Gives the control process of a home that has not joined the name `main`.
    pub fn reset_process_name(&mut self) -> anyhow::Result<()> {
        self.cell.process_name = None;
        self.save()
    }

    /// A path in the home.
    pub fn path(&self, sub: impl AsRef<Path>) -> PathBuf {
        self.dir.join(sub)
    }

    /// The password of the user `admin` at the cell's first start.
    pub fn admin_password(&self) -> anyhow::Result<String> {
        let file = self.dir.join("admin-password");
        Ok(config::text_file::read(&file).with_context(|| format!("cannot read {}", file.display()))?.trim().to_owned())
    }

    /// The highest generation of the cell recorded in this home, or the first if none is recorded.
    pub fn generation(&self) -> anyhow::Result<Generation> {
        Ok(self.noted_generation()?.unwrap_or(Generation::FIRST))
    }

    /// The highest generation recorded in this home, or `None` if none is recorded yet.
    pub fn noted_generation(&self) -> anyhow::Result<Option<Generation>> {
        let file = self.dir.join("generation");
        let text = match fs::read_to_string(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        };
        let noted = text.trim().parse().ok().and_then(Generation::new);
        noted.map(Some).with_context(|| format!("{} does not contain a valid generation", file.display()))
    }

    /// Records the cell's generation. The recorded value never decreases, even when a backup is restored twice.
    pub fn note_generation(&self, generation: Generation) -> anyhow::Result<()> {
        if self.noted_generation()?.is_none_or(|noted| generation > noted) {
            write_private(&self.dir.join("generation"), generation.to_string().as_bytes())?;
        }
        Ok(())
    }

    /// Fails for a joined home, where no process would open an embedded store.
    pub fn may_hold_store(&self) -> anyhow::Result<()> {
        let Some(joined) = &self.cell.joined else { return Ok(()) };
        let path = self.dir.display();
        bail!(
            "{path} has joined the cell as {joined}, and cannot hold its store. Make a backup, and restore that into a home of \
             its own: mainstay restore --home DIR --keys-from {path} --from FILE"
        );
    }

    /// Opens the home in `dir`, or creates it with this home's keys: the same cell, without a store. `cell.json` is
    /// written last, so a crash is repaired by repeating the call. The new home never counts as joined, so it may hold
    /// the store.
    pub fn open_or_create_with_same_keys(&self, dir: &Path) -> anyhow::Result<Home> {
        if dir.join("cell.json").exists() {
            return Home::open(dir);
        }
        make_dir(dir)?;
        let dir = fs::canonicalize(dir).context("the home cannot be found after it was created")?;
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

    pub fn read_pki(&self, name: &str) -> anyhow::Result<String> {
        let file = self.dir.join("pki").join(name);
        fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
    }

    /// The identity of a process of this cell.
    pub fn identity(&self, role: Role, name: &str) -> Identity {
        Identity { cell: self.cell.name.clone(), role, name: name.to_owned() }
    }

    /// Writes `clouds.yaml` and `openrc` for clients of the API, which trust the file `cacert`.
    ///
    /// In a cell that has no floating IPs, `private` tells openstacksdk to reach servers by their own addresses: otherwise it
    /// looks for an external network at each wait for a server, and fails over routers that have no gateway.
    pub fn write_client_files(&self, settings: &ClientSettings, cacert: &Path) -> anyhow::Result<()> {
        let ClientSettings { public_url, region, has_floating_ips } = settings;
        // YAML reads `no` as a boolean and `01` as a number. The default retains its released spelling.
        let yaml_region = if region == identity::REGION { region.clone() } else { format!("\"{region}\"") };
        let password = self.admin_password()?;
        let cacert = cacert.display();
        let private = if *has_floating_ips { "" } else { "    private: true\n" };
        // A chosen password may be any text. A random one retains its released spelling.
        let yaml_password =
            if self.cell.preset.is_some() { serde_json::to_string(&password)? } else { password.clone() };
        let own = PresetCloud { name: "mainstay", user: "admin", project: "admin", role: "admin" };
        let of_preset = self.cell.preset.map(Preset::list_clouds).unwrap_or_default();
        let mut yaml = "clouds:\n".to_owned();
        for PresetCloud { name, user, project, .. } in std::iter::once(&own).chain(of_preset) {
            yaml += &format!(
                "  {name}:\n    auth:\n      auth_url: {public_url}/identity/v3\n      username: {user}\n      \
                 password: {yaml_password}\n      project_name: {project}\n      user_domain_name: Default\n      \
                 project_domain_name: Default\n    region_name: {yaml_region}\n    identity_api_version: 3\n    \
                 interface: public\n{private}    cacert: {cacert}\n"
            );
        }
        write_private(&self.dir.join("clouds.yaml"), yaml.as_bytes())?;
        let password = crate::openrc::quote(&password);
        let cacert = crate::openrc::quote(&cacert.to_string());
        let openrc = format!(
            "export OS_AUTH_URL={public_url}/identity/v3\nexport OS_USERNAME=admin\nexport OS_PASSWORD={password}\n\
             export OS_PROJECT_NAME=admin\nexport OS_USER_DOMAIN_NAME=Default\nexport OS_PROJECT_DOMAIN_NAME=Default\n\
             export OS_REGION_NAME={region}\nexport OS_IDENTITY_API_VERSION=3\nexport OS_INTERFACE=public\n\
             export OS_CACERT={cacert}\n"
        );
        write_private(&self.dir.join("openrc"), openrc.as_bytes())
    }
}

/// Selects the home: the named one, or else the first that exists of the package's and that of `mainstay up`.
pub fn which(named: Option<&Path>) -> anyhow::Result<PathBuf> {
    let of_user = std::env::var_os("HOME").map(|dir| Path::new(&dir).join(USER_DIR));
    let usual = || [PathBuf::from(INSTALLED)].into_iter().chain(of_user).find(|dir| dir.exists());
    named.map(Path::to_owned).or_else(usual).context("which cell? pass --home DIR or set MAINSTAY_HOME. For a remote one, run `mainstay login URL` or pass --os-cloud NAME")
}

/// The parts of `clouds.yaml` and `openrc` that change while a process runs.
#[derive(PartialEq)]
pub struct ClientSettings {
    pub public_url: String,
    pub region: String,
    pub has_floating_ips: bool,
}

/// The TLS server name of a cell's join endpoint.
pub fn join_name(cell: &str) -> String {
    format!("join.{cell}")
}

/// The data that a process needs to find the cell, besides its certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bootstrap {
    /// Addresses of liveness instances, as address:port. One reachable address is enough.
    #[serde(default)]
    pub liveness: Vec<String>,
    /// The format level of the cell, in homes without a store or an agent's log that would record it. Older releases refuse a
    /// file with this field, and so do not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum_format: Option<u32>,
}

impl Home {
    /// Reads `bootstrap.json`; empty if the file does not exist.
    pub fn bootstrap(&self) -> anyhow::Result<Bootstrap> {
        let file = self.dir.join("bootstrap.json");
        let text = match fs::read(&file) {
            Ok(bytes) => {
                config::text_file::decode(&bytes).with_context(|| format!("cannot read {}", file.display()))?
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Bootstrap::default()),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        };
        let bootstrap: Bootstrap = serde_json::from_str(&text)
            .with_context(|| format!("{} is not of the form {{\"liveness\": [\"address:port\"]}}", file.display()))?;
        if let Some(format) =
            bootstrap.minimum_format.filter(|format| *format > proto::release::Format::CURRENT.number())
        {
            bail!("the cell has format {format}, which this release does not support: install a newer release");
        }
        for address in &bootstrap.liveness {
            let _address: SocketAddr = address
                .parse()
                .with_context(|| format!("{address:?} in {} is not of the form address:port", file.display()))?;
        }
        Ok(bootstrap)
    }

    /// Records the current addresses of the liveness instances, if a bootstrap file exists or some instances are
    /// `elsewhere`. Restarted processes use them, and so do operators on a host without a local instance.
    ///
    /// The address of an absent instance stays, behind the others, until a new address replaces it. Otherwise hosts that
    /// stop or start one by one would each retain only their own address, and never find each other again.
    pub fn note_instances(&self, addresses: &[String], elsewhere: bool) -> anyhow::Result<()> {
        let file = self.dir.join("bootstrap.json");
        let known = self.bootstrap()?;
        let absent = known.liveness.iter().filter(|address| !addresses.contains(address));
        let count = addresses.len().max(known.liveness.len());
        let fresh = Bootstrap { liveness: addresses.iter().chain(absent).take(count).cloned().collect(), ..known };
        if addresses.is_empty() || !(elsewhere || file.exists()) || known == fresh {
            return Ok(());
        }
        write_private(&file, serde_json::to_string_pretty(&fresh)?.as_bytes())
    }

    /// Records the format level of the cell in the bootstrap file, if it has risen.
    pub fn note_format(&self, format: proto::release::Format) -> anyhow::Result<()> {
        let known = self.bootstrap()?;
        if format <= proto::release::Format::new(known.minimum_format.unwrap_or_default()) {
            return Ok(());
        }
        let raised = Bootstrap { minimum_format: Some(format.number()), ..known };
        write_private(&self.dir.join("bootstrap.json"), serde_json::to_string_pretty(&raised)?.as_bytes())
    }

    /// Records the endpoint and the roles of a control process, for operator commands.
    pub fn note_process(&self, process: &rpc::Target, roles: impl IntoIterator<Item = Role>) -> anyhow::Result<()> {
        let roles = Some(roles.into_iter().map(|role| role.to_string()).collect());
        let note = ProcessFile { endpoint: process.endpoint.clone(), pid: std::process::id(), roles };
        let file = self.dir.join("run").join(format!("{}-{}.json", process.role, process.name));
        write_private(&file, serde_json::to_string(&note)?.as_bytes())
    }

    /// Records the public API's routes, for operators and tests: lines of `METHOD PATH DIALECT`.
    pub fn note_routes(&self, routes: &[api::Route]) -> anyhow::Result<()> {
        let lines = routes.iter().map(|route| format!("{} {} {:?}\n", route.method, route.path, route.dialect));
        let file = self.dir.join("run/routes");
        fs::write(&file, lines.collect::<String>()).with_context(|| format!("cannot write {}", file.display()))
    }

    /// Records the pid of an agent process, for operators and tests.
    pub fn note_agent(&self, first_node: &str, pid: u32) -> anyhow::Result<()> {
        let note = ProcessFile { endpoint: String::new(), pid, roles: None };
        let file = self.dir.join("run").join(format!("agent-{first_node}.json"));
        write_private(&file, serde_json::to_string(&note)?.as_bytes())
    }

    /// The running control processes.
    pub fn processes(&self) -> anyhow::Result<Vec<rpc::Target>> {
        self.select_processes(|_| true)
    }

    /// A running process with `role`. It makes no call, so it also works while the cell is failing.
    pub fn find_process(&self, role: Role) -> Option<rpc::Target> {
        let has_role = |roles: &Vec<String>| roles.iter().any(|name| name == role.as_str());
        let found = self.select_processes(|note| note.roles.as_ref().is_none_or(has_role)).ok()?;
        found.into_iter().find(|process| [Role::Control, role].contains(&process.role))
    }

    fn select_processes(&self, is_wanted: impl Fn(&ProcessFile) -> bool) -> anyhow::Result<Vec<rpc::Target>> {
        let mut found = Vec::new();
        let run = self.dir.join("run");
        let entries = fs::read_dir(&run).with_context(|| format!("nothing has run yet: no {}", run.display()))?;
        for entry in entries {
            let path = entry?.path();
            let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
            let Some((role, name)) = stem.split_once('-') else { continue };
            let Ok(role) = role.parse::<Role>() else { continue };
            let Ok(note) = serde_json::from_slice::<ProcessFile>(&fs::read(&path)?) else { continue };
            // A killed process leaves its file behind.
            if role != Role::Agent && is_wanted(&note) && Path::new("/proc").join(note.pid.to_string()).exists() {
                found.push(rpc::Target { role, name: name.to_owned(), endpoint: note.endpoint });
            }
        }
        found.sort();
        Ok(found)
    }
}

/// The file in `run/` that describes a running process.
#[derive(Serialize, Deserialize)]
struct ProcessFile {
    endpoint: String,
    pid: u32,
    /// A control process has any set of roles. Earlier releases did not record them.
    roles: Option<Vec<String>>,
}

/// Creates a directory that only its owner may enter. Missing parents are created with default permissions.
pub fn make_dir(dir: &Path) -> anyhow::Result<()> {
    let make = || -> std::io::Result<()> {
        if dir.exists() {
            return Ok(());
        }
        dir.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        chown_to_parent_owner(dir)
    };
    make().with_context(|| format!("cannot create the directory {}", dir.display()))
}

/// Replaces a file atomically; only its owner may read it.
pub fn write_private(file: &Path, content: &[u8]) -> anyhow::Result<()> {
    let fresh = file.with_extension("new");
    let write = || -> std::io::Result<()> {
        let mut out = fs::OpenOptions::new();
        // Root also writes here, and the directory's owner could have planted a symlink to any file.
        out.write(true).create(true).truncate(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
        let mut out = out.open(&fresh)?;
        out.write_all(content)?;
        chown_to_parent_owner(&fresh)?;
        out.sync_all()?;
        fs::rename(&fresh, file)?;
        file.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all())
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}

/// Assigns a file that root created in another user's directory to that user, because the cell's processes read the
/// files that operator commands write.
fn chown_to_parent_owner(path: &Path) -> std::io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) else { return Ok(()) };
    let owner = fs::metadata(parent)?;
    match rustix::process::geteuid().is_root() && owner.uid() != 0 {
        true => lchown(path, Some(owner.uid()), Some(owner.gid())),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use world::os::OsHost;

    use super::*;

    /// The real world, with a wall clock that the test can shift by days.
    struct ShiftedClock(World, AtomicU64);

    impl world::Host for ShiftedClock {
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
    async fn incomplete_home_is_recreated_after_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let options = HomeOptions { name: Some("one.cloud.example".into()), ..HomeOptions::default() };
        let make = || Home::open_or_create(&world, &dir.path().join("home"), &options).unwrap();
        let operator = |home: Home| home.read_pki("operator-admin.crt").unwrap();
        let first = make();
        fs::remove_file(first.path("cell.json")).unwrap();
        assert_ne!(operator(first), operator(make()), "the CA was recreated");
    }

    #[tokio::test]
    async fn control_process_is_found_only_for_its_roles() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        make_dir(&home.path("run")).unwrap();
        let process = rpc::Target { role: Role::Control, name: "main".into(), endpoint: "127.0.0.1:5000".into() };
        home.note_process(&process, [Role::Api, Role::Liveness]).unwrap();
        assert_eq!(home.find_process(Role::Api), Some(process.clone()));
        assert_eq!(home.find_process(Role::Coordinator), None);

        let released = serde_json::json!({ "endpoint": process.endpoint, "pid": std::process::id() });
        fs::write(home.path("run/control-main.json"), released.to_string()).unwrap();
        assert_eq!(home.find_process(Role::Coordinator), Some(process));
    }

    #[tokio::test]
    async fn absent_instance_stays_noted_until_it_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        let addresses = |hosts: &[u8]| hosts.iter().map(|host| format!("10.0.0.{host}:5000")).collect::<Vec<_>>();
        let noted = |live: &[u8]| {
            home.note_instances(&addresses(live), live.len() > 1).unwrap();
            home.bootstrap().unwrap().liveness
        };
        assert_eq!(noted(&[1, 2, 3]), addresses(&[1, 2, 3]));
        assert_eq!(noted(&[2, 3]), addresses(&[2, 3, 1]));
        assert_eq!(noted(&[3]), addresses(&[3, 2, 1]), "the last host that runs, or the first");
        assert_eq!(noted(&[3, 4]), addresses(&[3, 4, 2]), "the longest absent one is replaced");
    }

    #[tokio::test]
    async fn sdk_uses_private_addresses_without_floating_ips() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        let clouds = |has_floating_ips| {
            let settings = ClientSettings {
                public_url: "https://cloud:8774".to_owned(),
                region: "north".to_owned(),
                has_floating_ips,
            };
            home.write_client_files(&settings, Path::new("ca.crt")).unwrap();
            fs::read_to_string(home.path("clouds.yaml")).unwrap()
        };
        let (without, with) = (clouds(false), clouds(true));
        let position = without.lines().position(|line| line == "    private: true");
        assert!(position > without.lines().position(|line| line == "  mainstay:"), "{without}");
        assert_eq!(with, without.replace("    private: true\n", ""));
    }

    #[tokio::test]
    async fn certificates_renew_early_and_only_owners_read_keys() {
        let dir = tempfile::tempdir().unwrap();
        let clock =
            Arc::new(ShiftedClock(OsHost::world(tokio::runtime::Handle::current(), dir.path()), AtomicU64::new(0)));
        let world = World::new(Arc::clone(&clock) as Arc<dyn world::Host>);
        let home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        let agent = |grace| home.issued(&world, Role::Agent, "node-1", grace).unwrap().certificate_pem;
        let day = Duration::from_secs(86_400);
        let days = |days| clock.1.store(days, Ordering::Relaxed);

        days(5);
        let early = agent(Duration::ZERO);
        days(0);
        let first = agent(Duration::ZERO);
        assert_ne!(first, early, "the clock was ahead");
        days(6);
        assert_eq!(agent(Duration::ZERO), first, "it is less than a week old");
        days(8);
        assert_eq!(agent(day * 2), first, "a process with a grace period waits");
        let second = agent(Duration::ZERO);
        assert_ne!(second, first);
        assert_eq!(agent(day * 2), second, "and then finds the renewed certificate");

        // A crash between the two writes of a renewal.
        let other = home.issued(&world, Role::Agent, "node-2", Duration::ZERO).unwrap();
        write_private(&home.path("pki/agent-node-1.key"), other.key_pem.as_bytes()).unwrap();
        assert_ne!(agent(Duration::ZERO), second);

        // A certificate that lacks a name, as from an earlier release: a process with a grace period keeps using it.
        let old = home.authority().unwrap().issue_public(&world, &["node-3".into()]).unwrap();
        write_private(&home.path("pki/agent-node-3.key"), old.key_pem.as_bytes()).unwrap();
        write_private(&home.path("pki/agent-node-3.crt"), old.certificate_pem.as_bytes()).unwrap();
        let third = |grace| home.issued(&world, Role::Agent, "node-3", grace).unwrap().certificate_pem;
        assert_eq!(third(day), old.certificate_pem);
        assert_ne!(third(Duration::ZERO), old.certificate_pem);

        // Without the CA key, a certificate is used until it expires, and no longer.
        fs::remove_file(home.path("pki/authority.key")).unwrap();
        days(8 + 80);
        let last = agent(Duration::ZERO);
        days(8 + 91);
        assert!(home.issued(&world, Role::Agent, "node-1", Duration::ZERO).is_err(), "{last}");

        for entry in fs::read_dir(home.path("pki")).unwrap().chain(fs::read_dir(home.path("")).unwrap()) {
            let entry = entry.unwrap();
            let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
            let want = if entry.file_type().unwrap().is_dir() { 0o700 } else { 0o600 };
            assert_eq!(mode, want, "{}", entry.path().display());
        }
    }
}
