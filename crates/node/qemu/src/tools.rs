//! The QEMU programs of this node, and their capabilities.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use crate::error::{Result, spawn_error};
use crate::refused;

/// The programs that this driver starts.
#[derive(Clone, Debug)]
pub struct Tools {
    /// The emulator.
    pub qemu: PathBuf,
    /// QEMU's disk image tool.
    pub qemu_img: PathBuf,
}

impl Default for Tools {
    fn default() -> Tools {
        Tools { qemu: "qemu-system-x86_64".into(), qemu_img: "qemu-img".into() }
    }
}

impl Tools {
    /// Resolves the programs to full paths through `PATH`. Guests start with their own `PATH`, and must get the program
    /// whose version was checked.
    #[must_use]
    pub fn resolved(&self) -> Tools {
        Tools { qemu: resolve(&self.qemu), qemu_img: resolve(&self.qemu_img) }
    }

    /// The emulator's list of machine types, a line each.
    pub async fn machines(&self) -> Result<String> {
        let output = run_tool(Command::new(&self.qemu).args(["-machine", "help"])).await?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            return Err(refused!(HypervisorStartFailed, "QEMU did not start: {stderr}"));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// The emulator's version: major, minor, micro.
    pub async fn version(&self) -> Result<(u64, u64, u64)> {
        let output = run_tool(Command::new(&self.qemu).arg("--version")).await?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        parse_version(&text)
            .ok_or_else(|| refused!("{} does not report its version: {}", self.qemu.display(), text.trim()))
    }
}

/// The full path of a program, if `PATH` has it.
pub(crate) fn resolve(program: &Path) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).filter(|_| program.components().count() == 1);
    let mut candidates = dirs.map(|dir| dir.join(program));
    candidates.find(|candidate| candidate.is_file()).unwrap_or_else(|| program.to_path_buf())
}

/// Runs a tool without input to its end. It is killed if the result is not awaited.
pub async fn run_tool(command: &mut Command) -> Result<std::process::Output> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    output.map_err(|error| spawn_error(Path::new(command.as_std().get_program()), &error))
}

fn parse_version(text: &str) -> Option<(u64, u64, u64)> {
    let mut parts = text.split("version ").nth(1)?.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    let mut number = || parts.next().and_then(Result::ok);
    Some((number()?, number()?, number().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_parsed_from_qemu_output() {
        let debian = "QEMU emulator version 7.2.22 (Debian 1:7.2+dfsg-7)\nCopyright";
        assert_eq!(parse_version(debian), Some((7, 2, 22)));
        assert_eq!(parse_version("QEMU emulator version 10.1.0"), Some((10, 1, 0)));
        assert_eq!(parse_version("no emulator"), None);
    }

    #[tokio::test]
    async fn a_missing_program_is_named() {
        let tools = Tools { qemu: "no-such-qemu".into(), qemu_img: "no-such-img".into() };
        let refused = refused!(HypervisorStartFailed, "no-such-qemu is not installed on this node");
        assert_eq!(tools.version().await, Err(refused));
    }
}
