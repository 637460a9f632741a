//! Confines `qemu-img` to the files that its command line names.
//!
//! The agent writes the command line, while a guest's QEMU may have written the headers of the files. So a backing file
//! or a data file that only a header names cannot be opened, unless the caller adds it with [`QemuImg::reading`].

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use qemu::files::off_thread;
use qemu::{Result, Sandbox, io_error, path_not_utf8, refused};
use serde_json::Value;
use tokio::process::Command;

use crate::qemu_img::QemuImg;

#[cfg(test)]
mod tests;

/// The options of `qemu-img` that a value follows, apart from `--object`.
const OPTIONS_WITH_VALUE: [&str; 11] = ["-B", "-F", "-O", "-S", "-T", "-b", "-f", "-m", "-o", "-r", "-t"];
/// The mode with which `qemu-img` would create a file.
const FILE_MODE: u32 = 0o644;

impl QemuImg {
    /// The same tool, which may also read these files, such as the backing file of an overlay.
    #[must_use]
    pub fn reading(&self, files: impl IntoIterator<Item = PathBuf>) -> QemuImg {
        let mut img = self.clone();
        img.readable.extend(files);
        img
    }

    /// A confined `qemu-img` with these arguments, followed by `files`. `context` prefixes its errors.
    pub(crate) async fn command(&self, context: &str, arguments: &[&str], files: &[&Path]) -> Result<Command> {
        self.confine(Command::new(&self.qemu_img), context, arguments, files).await
    }

    /// The same for a `command` that runs `qemu-img` through a wrapper. The output file is created here.
    pub(crate) async fn confine(
        &self,
        mut command: Command,
        context: &str,
        arguments: &[&str],
        files: &[&Path],
    ) -> Result<Command> {
        let mut words = arguments.to_vec();
        for file in files {
            words.push(file.to_str().ok_or_else(path_not_utf8)?);
        }
        let mut sandbox = sandbox_of(&words);
        sandbox.read.extend_from_slice(&self.readable);
        let creates = matches!(words.first(), Some(&("create" | "convert")));
        let (program, context) = (self.qemu_img.clone(), context.to_owned());
        // A file on NFS may block.
        let ruleset = off_thread("confine qemu-img", move || {
            for file in sandbox.write.iter().filter(|_| creates) {
                let created = File::options().write(true).create(true).truncate(false).mode(FILE_MODE).open(file);
                created.map_err(|error| cannot_create(&context, file, &error))?;
            }
            sandbox.prepare(&program).map_err(|error| io_error(&context, &error))
        });
        ruleset.await?.apply(command.as_std_mut());
        let mut inherited = Vec::new();
        command.args(inherit_directories(&words, &mut inherited)).env("LC_ALL", "C");
        Sandbox::inherit(command.as_std_mut(), inherited);
        if let Some(key) = &self.ceph_key {
            // A header could name the keyring if it were readable. The tool cannot open its own environment.
            command.env("CEPH_ARGS", format!("--key={key}"));
        }
        Ok(command)
    }
}

/// Paths on an NFS share lead through a descriptor of the agent, whose `/proc` directory Landlock denies. Returns `words`
/// with the tool's own directory instead, and adds the descriptors that it must inherit.
fn inherit_directories(words: &[&str], descriptors: &mut Vec<std::os::fd::RawFd>) -> Vec<String> {
    let agents = format!("/proc/{}/fd/", std::process::id());
    for path in words.iter().flat_map(|word| word.split(agents.as_str()).skip(1)) {
        descriptors.extend(path.split_once('/').and_then(|(number, _)| number.parse::<std::os::fd::RawFd>().ok()));
    }
    words.iter().map(|word| word.replace(&agents, "/proc/self/fd/")).collect()
}

/// A final error, like those of `qemu-img`.
fn cannot_create(context: &str, file: &Path, error: &std::io::Error) -> driver::DriverError {
    if error.kind() == std::io::ErrorKind::StorageFull {
        return io_error(context, error);
    }
    refused!(StorageBackendFailed, "{context}: cannot create {}: {error}", file.display())
}

/// The access that this command line of `qemu-img` needs. A subcommand that is not listed here only reads.
fn sandbox_of(words: &[&str]) -> Sandbox {
    let (mut sandbox, mut disks, mut rest) = (Sandbox::default(), Vec::new(), words.iter().copied());
    let subcommand = rest.next().unwrap_or_default();
    while let Some(word) = rest.next() {
        if word == "--object" {
            // TLS credentials are in a directory. Secrets come from a pipe.
            let object: Value = rest.next().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
            sandbox.read.extend(object["dir"].as_str().map(PathBuf::from));
        } else if OPTIONS_WITH_VALUE.contains(&word) {
            rest.next();
        } else if !word.starts_with('-') {
            disks.push(word);
        }
    }
    if matches!(subcommand, "create" | "resize") {
        // The size follows.
        disks.truncate(1);
    }
    for (position, disk) in disks.iter().enumerate() {
        let (files, is_remote) = files_of(disk);
        let written = match subcommand {
            "create" | "resize" => 1,
            "convert" => usize::from(position + 1 == disks.len()),
            // It opens the upper layer for writing, too.
            "commit" => 2,
            _ => 0,
        };
        sandbox.write.extend(files.iter().take(written).cloned());
        sandbox.read.extend(files.into_iter().skip(written));
        sandbox.network |= is_remote;
    }
    sandbox
}

/// The files of a disk from the top layer down, and whether it is on another host.
fn files_of(disk: &str) -> (Vec<PathBuf>, bool) {
    if let Some(json) = disk.strip_prefix("json:") {
        let top: Value = serde_json::from_str(json).unwrap_or_default();
        let layers = std::iter::successors(Some(&top), |layer| layer.get("backing"));
        return (layers.filter_map(|layer| layer["file"]["filename"].as_str()).map(PathBuf::from).collect(), false);
    }
    if disk.starts_with("driver=") {
        // Two commas are a literal one. No argument contains a NUL.
        let escaped = disk.replace(",,", "\0");
        let options: Vec<(&str, &str)> = escaped.split(',').filter_map(|option| option.split_once('=')).collect();
        let files = options.iter().filter(|(key, _)| key.ends_with("filename"));
        let is_remote = options.iter().any(|(key, value)| key.ends_with("driver") && matches!(*value, "nbd" | "rbd"));
        return (files.map(|(_, path)| PathBuf::from(path.replace('\0', ","))).collect(), is_remote);
    }
    if disk.starts_with("rbd:") { (Vec::new(), true) } else { (vec![disk.into()], false) }
}
