//! The files that the control process and the helper exchange. They are below `/run`, and the helper ends with the control
//! process, so they need no version.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::net::IpAddr;
use std::num::NonZeroU8;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;
use config::value::parse_unicast_address;
use serde::{Deserialize, Serialize};

/// The helper's runtime directory. systemd removes it when the helper ends.
pub const HELPER_DIR: &str = "/run/mainstay-virtual-ip";
const STATE_FILE: &str = "state.json";
const REQUEST_BYTES_MAX: u64 = 512;

/// A VRRP virtual router with one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VirtualRouter {
    pub address: IpAddr,
    pub id: NonZeroU8,
}

impl VirtualRouter {
    /// With `configured_id` 0, the id is the address's last byte, so that the cells of one /24 have different ones.
    pub fn new(address: IpAddr, configured_id: u64) -> VirtualRouter {
        let last_byte = match address {
            IpAddr::V4(address) => address.octets()[3],
            IpAddr::V6(address) => address.octets()[15],
        };
        let configured = u8::try_from(configured_id).ok().and_then(NonZeroU8::new);
        VirtualRouter { address, id: configured.or(NonZeroU8::new(last_byte)).unwrap_or(NonZeroU8::MAX) }
    }
}

/// A control process's request to take part in the election. It has no text, because keepalived's configuration can run
/// programs as root.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    pub router: VirtualRouter,
    /// Changes with each write.
    pub heartbeat: u64,
    /// Whether the store answers this process.
    pub has_store: bool,
    /// Whether a host of the cell holds the address.
    pub has_holder: bool,
}

impl Request {
    pub fn write(&self, file: &Path) -> anyhow::Result<()> {
        replace_file(file, &serde_json::to_string(self)?)
    }

    /// Reads a file that an unprivileged user controls. `None`: it does not exist.
    pub(super) fn read(file: &Path) -> anyhow::Result<Option<Request>> {
        // It may be a link to a device, or a FIFO.
        let opened = match File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.with_context(|| format!("cannot open {}", file.display()))?,
        };
        let mut content = Vec::new();
        opened.take(REQUEST_BYTES_MAX).read_to_end(&mut content)?;
        // The parser's error would quote the content.
        let request = serde_json::from_slice::<Request>(&content).ok();
        let is_unicast = |address: IpAddr| parse_unicast_address(&address.to_string()) == Some(address);
        let valid = request.filter(|request| is_unicast(request.router.address));
        valid.map(Some).with_context(|| format!("{} is not a valid request", file.display()))
    }
}

/// The helper's response.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelperState {
    pub address: IpAddr,
    /// The reason why keepalived does not run.
    pub problem: Option<String>,
}

impl HelperState {
    /// The state of this host's helper, if it runs for `address`.
    pub fn read(address: IpAddr) -> Option<HelperState> {
        let content = fs::read(Path::new(HELPER_DIR).join(STATE_FILE)).ok()?;
        serde_json::from_slice::<HelperState>(&content).ok().filter(|state| state.address == address)
    }

    pub(super) fn write(&self) -> anyhow::Result<()> {
        replace_file(&Path::new(HELPER_DIR).join(STATE_FILE), &serde_json::to_string(self)?)
    }
}

/// Replaces a file atomically, without a sync: it is in memory.
pub(super) fn replace_file(file: &Path, content: &str) -> anyhow::Result<()> {
    let staged = file.with_extension("new");
    let replace = || -> std::io::Result<()> {
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&staged, content)?;
        fs::rename(&staged, file)
    };
    replace().with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_regular_file_is_a_request() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("request");
        assert_eq!(Request::read(&file).unwrap(), None);
        let router = VirtualRouter::new("10.0.0.9".parse().unwrap(), 0);
        let request = Request { router, heartbeat: 1, has_store: true, has_holder: false };
        request.write(&file).unwrap();
        assert_eq!(Request::read(&file).unwrap(), Some(request));

        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&file, &link).unwrap();
        assert!(Request::read(&link).is_err());
        let valid = fs::read_to_string(&file).unwrap();
        for (from, to) in
            [("10.0.0.9", "10.0.0.9 dev lo"), ("10.0.0.9", "127.0.0.1"), (":9", ":0"), ("{", "{\"more\":1,")]
        {
            fs::write(&file, valid.replace(from, to)).unwrap();
            assert!(Request::read(&file).is_err(), "{to}");
        }
    }

    #[test]
    fn router_id_is_derived_unless_it_is_configured() {
        for (address, configured, id) in
            [("10.0.0.9", 0, 9), ("10.0.0.9", 51, 51), ("fd00::10", 0, 16), ("fd00::100", 0, 255)]
        {
            assert_eq!(VirtualRouter::new(address.parse().unwrap(), configured).id.get(), id);
        }
    }
}
