//! Further disks of a booted host: loop devices, whose nodes only that host has.

use std::fs::File;
use std::path::PathBuf;

use super::BootedHost;

/// A loop device, which the kernel detaches when its last user has ended.
pub(super) struct Disk {
    device: String,
    image: PathBuf,
    _open: File,
}

fn run_losetup(arguments: &[&str]) -> String {
    let output = std::process::Command::new("losetup").args(arguments).output().expect("losetup is installed");
    assert!(output.status.success(), "losetup {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _in_a_temporary_directory = std::fs::remove_file(&self.image);
    }
}

impl BootedHost {
    /// Plugs in an empty disk, which stays through reboots. Returns its device.
    ///
    /// # Panics
    /// Without root.
    pub fn insert_disk(&mut self, bytes: u64) -> String {
        let mut images = (0..u32::MAX).map(|number| self.dir.with_extension(format!("disk-{number}")));
        let image = images.find(|image| !image.exists()).expect("a name is free");
        File::create(&image).and_then(|file| file.set_len(bytes)).expect("the host's directory can be written");
        let device = run_losetup(&["--find", "--show", &image.display().to_string()]);
        let open = File::open(&device).expect("the device exists");
        run_losetup(&["--detach", &device]);
        self.disks.push(Disk { device: device.clone(), image, _open: open });
        self.list_disks();
        self.must(&format!(
            "mknod -m 660 {device} b $(tr : ' ' < /sys/block/{}/dev)",
            device.trim_start_matches("/dev/")
        ));
        device
    }

    /// Makes all requests to the oldest disk that still works fail.
    ///
    /// # Panics
    /// If it has none.
    pub fn break_disk(&self) {
        let disk =
            self.disks.iter().find(|disk| disk.image.metadata().is_ok_and(|it| it.len() > 0)).expect("a disk works");
        // A write in between extends the image again, and the disk would then count as working.
        while disk.image.metadata().is_ok_and(|it| it.len() > 0) {
            File::create(&disk.image).expect("its image can be truncated");
            run_losetup(&["--set-capacity", &disk.device]);
        }
    }

    /// Unplugs all disks for good. The host must be off.
    pub fn remove_disks(&mut self) {
        self.disks.clear();
        self.list_disks();
    }

    /// For the next boot.
    fn list_disks(&self) {
        let lines: String =
            self.disks.iter().flat_map(|disk| [disk.device.trim_start_matches("/dev/"), "\n"]).collect();
        std::fs::write(self.dir.join("disks"), lines).expect("the host's directory can be written");
    }
}
