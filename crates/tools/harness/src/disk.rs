//! A dedicated disk for a directory.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A tmpfs that can be resized while in use. It only uses memory for the data written to it.
pub struct SmallDisk {
    dir: PathBuf,
    mebibytes: u64,
}

impl SmallDisk {
    /// Creates `dir` and mounts the disk on it.
    pub fn mount(dir: &Path, mebibytes: u64) -> SmallDisk {
        std::fs::create_dir_all(dir).expect("the directory can be created");
        let options = format!("size={mebibytes}m,mode=0700");
        mount(&["-t", "tmpfs", "-o", &options, "cell-test", &dir.display().to_string()]);
        SmallDisk { dir: dir.to_path_buf(), mebibytes }
    }

    /// Resizes it.
    pub fn resize(&self, mebibytes: u64) {
        assert!(remount(&self.dir, mebibytes), "{} cannot have {mebibytes} MiB", self.dir.display());
    }

    /// Shrinks it to the size of its contents.
    pub fn shrink(&self) {
        // Other processes keep writing, and it cannot shrink below their data.
        let fits = |_| remount(&self.dir, self.used_mebibytes().max(1));
        assert!((0..100).any(fits), "{} cannot be made smaller: these tests are run as root", self.dir.display());
    }

    /// Fills it to the last byte: it shrinks to its contents, and a ballast file takes the rest. Writing a large disk
    /// full would exhaust this machine's memory.
    pub fn fill(&self) {
        self.shrink();
        let mut file =
            File::options().create(true).append(true).open(self.ballast()).expect("the disk has a directory");
        for length in [4096, 1] {
            let bytes = vec![1; length];
            // Space that other processes free meanwhile stays available to them.
            while file.write(&bytes).is_ok_and(|written| written == length) {}
        }
    }

    /// Removes the ballast and restores the original size.
    pub fn free(&self) {
        let _there_was_none = std::fs::remove_file(self.ballast());
        self.resize(self.mebibytes);
    }

    fn ballast(&self) -> PathBuf {
        self.dir.join("ballast")
    }

    /// Used space in MiB, rounded up.
    pub fn used_mebibytes(&self) -> u64 {
        let stat = rustix::fs::statvfs(&self.dir).expect("it is mounted");
        ((stat.f_blocks - stat.f_bfree) * stat.f_frsize).div_ceil(1 << 20)
    }
}

fn remount(dir: &Path, mebibytes: u64) -> bool {
    let size = format!("remount,size={mebibytes}m");
    Command::new("mount").args(["-o", &size]).arg(dir).status().expect("`mount` is installed").success()
}

fn mount(arguments: &[&str]) {
    let done = Command::new("mount").args(arguments).status().expect("`mount` is installed");
    assert!(done.success(), "mount {arguments:?} ended with {done}: these tests are run as root");
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazy unmount: only processes that still use it keep it alive.
        let _the_cell_is_gone = Command::new("umount").arg("-l").arg(&self.dir).status();
    }
}
