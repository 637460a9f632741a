//! The checker in a guest of another suite, which may restart that guest at any time.

use std::fs::File;
use std::time::Duration;

use harness::Login;

use super::checker::Checker;
use super::disk::{Disk, Geometry};
use super::image;

/// The UDP port that the guest's security groups must admit.
pub(crate) const PORT: u16 = super::block::PORT;
/// Leaves CPU time for the suite's own probes.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// Writes continuously to a volume, behind its first 256 MiB.
pub(crate) struct VolumeChecker(Checker);

/// Builds the guests' program.
pub(crate) fn prepare() -> anyhow::Result<()> {
    image::build_program().map(drop)
}

impl VolumeChecker {
    /// Installs the program in the running guest at `address`, and begins to write.
    pub(crate) fn start(login: &Login, address: &str, volume: &str, seed: u64) -> anyhow::Result<VolumeChecker> {
        let install = "sudo sh -ec 'cat > /program; chmod 755 /program; echo ::respawn:/program >> /etc/inittab; sync; kill -HUP 1'";
        login.run_with_input(address, install, File::open(image::build_program()?)?).map_err(anyhow::Error::msg)?;
        let checker = Checker::start(address, seed, WRITE_INTERVAL)?;
        checker.lock().disks.push(Disk::empty(volume, Geometry::SMALL));
        Ok(VolumeChecker(checker))
    }

    /// Fails if a synced block was lost, or the guest has got an I/O error.
    pub(crate) fn verify(&self) -> anyhow::Result<()> {
        let mut session = self.0.lock();
        session.await_boot()?;
        session.verify_all()
    }
}

/// The fsyncs that all guests have reported.
pub(crate) fn count_fsyncs() -> u64 {
    super::checker::FSYNCS.load(std::sync::atomic::Ordering::Relaxed)
}
