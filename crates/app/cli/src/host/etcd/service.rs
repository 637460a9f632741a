//! This host's member of etcd: its program, unit, settings, certificate and data.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use daemon::home::{Home, StoredAt};
use daemon::process::etcd_voters::{self, CLIENT_PORT};
use driver::known_bugs::{ETCD_LOSES_COMMITS, Version};
use world::World;

use super::membership::LocalMember;
use crate::env_file::{EnvFile, SETTINGS_DIR};
use crate::host::local::{LocalHost, report};
use crate::host::units;
use crate::service_certs;

// These are also in the unit.
const PROGRAM: &str = "/usr/bin/etcd";
const USER: &str = "etcd";
const DATA_DIR: &str = "/var/lib/mainstay-etcd";
const SETTINGS: &str = "etcd.env";
const PEER_PORT: u16 = 2380;
/// The first release with learners.
const VERSION_MIN: Version = Version(3, 4, 0);

pub fn client_url(address: IpAddr) -> String {
    format!("https://{}", SocketAddr::new(address, CLIENT_PORT))
}

pub fn peer_url(address: IpAddr) -> String {
    format!("https://{}", SocketAddr::new(address, PEER_PORT))
}

fn read_version() -> anyhow::Result<Version> {
    let output = Command::new(PROGRAM).arg("--version").env_clear().output();
    let output =
        output.with_context(|| format!("cannot run {PROGRAM}: install it with `apt-get install etcd-server`"))?;
    let version = Version::find_in(&String::from_utf8_lossy(&output.stdout));
    version.with_context(|| format!("{PROGRAM} does not report its version: reinstall etcd-server"))
}

/// Checks that a usable etcd is installed.
pub fn check_program() -> anyhow::Result<()> {
    let version = read_version()?;
    ensure!(version >= VERSION_MIN, "etcd {version} has no learners: install {VERSION_MIN} or newer");
    if let Some(bug) = ETCD_LOSES_COMMITS.describe(version) {
        bail!("{bug}");
    }
    let user = Command::new("id").arg(USER).output().context("cannot run id")?;
    ensure!(user.status.success(), "the user {USER} does not exist: create it with `useradd --system {USER}`");
    Ok(())
}

/// Whether this host was set up to run a member.
pub fn is_configured() -> bool {
    EnvFile::open(SETTINGS).is_ok_and(|settings| settings.get("CLUSTER").is_some())
}

/// The name and address of this host's member, also if it was set up by hand.
pub fn read_host() -> anyhow::Result<LocalHost> {
    let member = EnvFile::open(SETTINGS)?;
    let host = EnvFile::open("host.env")?;
    let address = member.get("ADDRESS").or_else(|| host.get("ADDRESS")).unwrap_or_default();
    let address = address.trim_matches(['[', ']']).parse::<IpAddr>();
    let address =
        address.with_context(|| format!("set ADDRESS in {SETTINGS_DIR}/host.env to this host's IP address"))?;
    let hostname = fs::read_to_string("/proc/sys/kernel/hostname").context("cannot read the host's name")?;
    let short_name = hostname.trim().split('.').next().unwrap_or_default().to_owned();
    Ok(LocalHost { name: host.get("HOST").or_else(|| member.get("NAME")).unwrap_or(short_name), address })
}

/// Renames the data in etcd's directory, which may itself be a mount point. Returns the new path, if there was data.
pub fn set_data_aside(dir: &Path) -> anyhow::Result<Option<PathBuf>> {
    let data = dir.join("member");
    if !data.exists() {
        return Ok(None);
    }
    let mut candidates = (1..u32::MAX).map(|number| dir.join(format!("member.old-{number}")));
    let aside = candidates.find(|path| !path.exists()).context("no name is free for etcd's old data")?;
    let renamed = fs::rename(&data, &aside).and_then(|()| fs::File::open(dir)?.sync_all());
    renamed.with_context(|| format!("cannot rename {} to {}", data.display(), aside.display()))?;
    Ok(Some(aside))
}

/// The member that the unit `mainstay-etcd` runs.
pub struct Service<'a> {
    pub world: &'a World,
    pub home: &'a Home,
    pub host: &'a LocalHost,
}

impl Service<'_> {
    /// Fails if connections to the voters would come from another address than the certificate's, which etcd refuses.
    pub fn check_source_address(&self) -> anyhow::Result<()> {
        let StoredAt::Etcd(voters) = &self.home.cell.store else { return Ok(()) };
        let own = self.host.address;
        for voter in voters.iter().filter_map(|url| etcd_voters::parse_url(url)).filter(|voter| voter.ip() != own) {
            let any: IpAddr = if voter.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            // Connecting a UDP socket selects a route, and sends nothing.
            let socket = UdpSocket::bind((any, 0))?;
            socket.connect(voter).with_context(|| format!("this host has no route to the etcd member at {voter}"))?;
            let source = socket.local_addr()?.ip();
            ensure!(
                source == own,
                "this host reaches the etcd member at {voter} from {source}, and etcd would accept it only from {own}: use \
                 --address {source}, or give the route `src {own}`"
            );
        }
        Ok(())
    }

    /// Starts the only member of a new cluster, after [`LocalMember::reset`].
    pub fn start_cluster(&self) -> anyhow::Result<()> {
        let cluster = format!("{}={}", self.host.name, self.peer_url());
        let mut settings = self.prepare_settings(&cluster)?;
        settings.set("STATE", "new");
        // etcd derives its ids from this. Members from before a restore must not mistake the cluster for theirs.
        settings.set("ETCD_INITIAL_CLUSTER_TOKEN", &hex::encode(self.world.random::<8>()));
        settings.save()?;
        units::start(units::ETCD)?;
        self.forbid_empty_start()?;
        units::enable(units::ETCD)
    }

    /// etcd reads `CLUSTER` only without data. With it, a member that has lost its data would found another cluster, or vote under
    /// its old id without the entries that it has acknowledged.
    fn forbid_empty_start(&self) -> anyhow::Result<()> {
        self.prepare_settings("")?.save()
    }

    fn prepare_settings(&self, cluster: &str) -> anyhow::Result<EnvFile> {
        let mut settings = EnvFile::open(SETTINGS)?;
        settings.set("NAME", &self.host.name);
        settings.set("CLUSTER", cluster);
        settings.set("STATE", "existing");
        // It overrides that of host.env, and the file may come from another host.
        if settings.get("ADDRESS").is_some() {
            let address = self.host.address;
            settings.set("ADDRESS", &if address.is_ipv6() { format!("[{address}]") } else { address.to_string() });
        }
        Ok(settings)
    }

    pub fn write_certificate(&self) -> anyhow::Result<()> {
        let dir = Path::new(SETTINGS_DIR).join("quorum");
        service_certs::create_owned_dir(&dir, Some(USER))?;
        let authority = self.home.quorum_authority(self.world)?;
        let hosts = [self.host.address.to_string()];
        service_certs::write(&dir, "member", self.world, authority, &self.home.quorum_certificate()?, &hosts)
    }
}

impl LocalMember for Service<'_> {
    fn name(&self) -> &str {
        &self.host.name
    }

    fn client_url(&self) -> String {
        client_url(self.host.address)
    }

    fn peer_url(&self) -> String {
        peer_url(self.host.address)
    }

    fn read_version(&self) -> anyhow::Result<Version> {
        read_version()
    }

    fn has_data(&self) -> bool {
        Path::new(DATA_DIR).join("member/snap/db").exists()
    }

    fn resume(&mut self) -> anyhow::Result<()> {
        // Otherwise the unit renews it, and may be doing so now.
        if !Path::new(SETTINGS_DIR).join("quorum/member.crt").exists() {
            self.write_certificate()?;
        }
        self.forbid_empty_start()?;
        units::enable(units::ETCD)?;
        units::start_in_background(units::ETCD)
    }

    fn reset(&mut self) -> anyhow::Result<()> {
        units::disable(units::ETCD)?;
        if let Some(aside) = set_data_aside(Path::new(DATA_DIR))? {
            report(&format!("retaining the previous etcd data in {}", aside.display()));
        }
        self.write_certificate()
    }

    fn start(&mut self, cluster: &str) -> anyhow::Result<()> {
        self.prepare_settings(cluster)?.save()?;
        units::enable(units::ETCD)?;
        units::start(units::ETCD)?;
        self.forbid_empty_start()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_of_the_unit_can_be_managed() {
        for address in ["10.0.0.1", "fd00::1"] {
            assert!(etcd_voters::can_be_managed(&[client_url(address.parse().unwrap())]), "{address}");
        }
        assert_eq!(peer_url("fd00::1".parse().unwrap()), "https://[fd00::1]:2380");
        for url in ["http://10.0.0.1:2379", "https://etcd.example:2379", "https://10.0.0.1:23790"] {
            assert!(!etcd_voters::can_be_managed(&[url.to_owned()]), "{url}");
        }
    }
}
