//! `cargo xtask artefacts`: everything that a release publishes. Nothing in it names the address at which it is served.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use super::{Origin, build_binary, build_package, copy, files, licences, name, prepare};
use crate::{build, packages, paths, run};

/// The public key, in the repository and beside the checksums.
const PUBLIC_KEY: &str = "mainstay.gpg";

/// Options of `cargo xtask artefacts`.
#[derive(clap::Args)]
pub(crate) struct ArtefactOptions {
    /// The secret OpenPGP key that signs the checksums and the repository, from `gpg --export-secret-keys`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Also offer this package of an earlier release in the repository, for rollbacks. May be repeated.
    #[arg(long, value_name = "FILE")]
    earlier: Vec<PathBuf>,
    /// Use this prebuilt binary.
    #[arg(long)]
    program: Option<PathBuf>,
}

/// A secret key in a temporary home of GnuPG, so that the user's own keys are not involved.
struct SigningKey(tempfile::TempDir);

impl SigningKey {
    fn create_home() -> anyhow::Result<SigningKey> {
        // By default, other users could read the key in a temporary directory.
        Ok(SigningKey(tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir()?))
    }

    fn import(file: &Path) -> anyhow::Result<SigningKey> {
        let content = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        let key = SigningKey::create_home()?;
        let copied = key.0.path().join("imported");
        fs::write(&copied, content)?;
        run::output(key.gpg().arg("--import").arg(copied)).with_context(|| format!("cannot use {}", file.display()))?;
        let listed = run::output(key.gpg().args(["--list-secret-keys", "--with-colons"]))?;
        let count = listed.lines().filter(|line| line.starts_with("sec:")).count();
        ensure!(count == 1, "{} has {count} secret keys: export exactly one", file.display());
        Ok(key)
    }

    fn generate() -> anyhow::Result<SigningKey> {
        let key = SigningKey::create_home()?;
        run::output(key.gpg().args(["--passphrase", "", "--quick-generate-key", "Mainstay test", "ed25519"]))?;
        Ok(key)
    }

    fn gpg(&self) -> Command {
        let mut gpg = run::command("gpg");
        gpg.env("GNUPGHOME", self.0.path()).args(["--batch", "--yes", "--digest-algo", "SHA512"]);
        gpg
    }

    fn export_public(&self, dir: &Path) -> anyhow::Result<()> {
        run::check(self.gpg().arg("--output").arg(dir.join(PUBLIC_KEY)).arg("--export"))
    }
}

impl Drop for SigningKey {
    fn drop(&mut self) {
        // The agent would retain the key in memory.
        run::succeeds(run::command("gpgconf").env("GNUPGHOME", self.0.path()).args(["--kill", "gpg-agent"]));
    }
}

/// Builds them in `target/package/release`, and prints that directory.
pub(crate) fn build_artefacts(options: &ArtefactOptions) -> anyhow::Result<()> {
    packages::for_repositories()?;
    // Before the long build.
    let key = SigningKey::import(&options.key)?;
    let earlier: Vec<PathBuf> = options
        .earlier
        .iter()
        .map(fs::canonicalize)
        .collect::<Result<_, _>>()
        .context("cannot read a package of --earlier")?;
    let out = prepare("release")?;
    let program = options.program.as_ref().map_or_else(|| build_binary(false), |it| Ok(std::path::absolute(it)?))?;
    let origin = Origin::working_tree()?;
    let package = build_package(&program, &out, &origin, false)?;
    fs::write(out.join("licences.txt"), licences::all()?)?;
    build_archive(&program, &out, &origin.version)?;
    key.export_public(&out)?;
    let names: Vec<String> = files(&out)?.iter().map(|file| name(file)).collect();
    fs::write(out.join("SHA256SUMS"), run::output(run::command("sha256sum").args(names).current_dir(&out))?)?;
    run::check(key.gpg().args(["--armor", "--detach-sign", "SHA256SUMS"]).current_dir(&out))?;
    build_repository(&[earlier, vec![package]].concat(), &out.join("apt"), &key)?;
    println!("{}", out.display());
    Ok(())
}

/// Builds two states of one repository in `target/package/repository`: `first`, and `second` with a newer version too.
pub(crate) fn build_test_repositories(package: &Path) -> anyhow::Result<()> {
    packages::for_repositories()?;
    let out = prepare("repository")?;
    let key = SigningKey::generate()?;
    let mut origin = Origin::working_tree()?;
    origin.version += "+newer";
    let newer = build_package(&build::mainstay()?, &out, &origin, true)?;
    build_repository(&[package.to_owned()], &out.join("first"), &key)?;
    build_repository(&[package.to_owned(), newer.clone()], &out.join("second"), &key)?;
    Ok(fs::remove_file(newer)?)
}

/// Packs the binary with the licences, for machines that only run the command line or a cloud for trials.
fn build_archive(program: &Path, out: &Path, version: &str) -> anyhow::Result<()> {
    let top = format!("mainstay-{version}-linux-amd64");
    let dir = out.join(&top);
    fs::create_dir(&dir)?;
    run::check(run::command("strip").arg("-o").arg(dir.join("mainstay")).arg(program))?;
    copy(&paths::root().join("LICENSE"), &dir.join("LICENSE"))?;
    copy(&out.join("licences.txt"), &dir.join("licences.txt"))?;
    let mut tar = run::command("tar");
    run::check(
        tar.args(["--owner=0", "--group=0", "--sort=name", "-cJf", &format!("{top}.tar.xz"), &top]).current_dir(out),
    )?;
    Ok(fs::remove_dir_all(dir)?)
}

/// Builds a flat repository, which any web server can serve as static files.
fn build_repository(packages: &[PathBuf], dir: &Path, key: &SigningKey) -> anyhow::Result<()> {
    fs::create_dir(dir)?;
    for package in packages {
        copy(package, &dir.join(name(package)))?;
    }
    let index = |args: &[&str]| run::output(run::command("apt-ftparchive").args(args).arg(".").current_dir(dir));
    fs::write(dir.join("Packages"), index(&["packages"])?)?;
    let release = index(&["-o", "APT::FTPArchive::Release::Origin=Mainstay", "release"])?;
    fs::write(dir.join("Release"), release)?;
    run::check(key.gpg().args(["--output", "InRelease", "--clearsign", "Release"]).current_dir(dir))?;
    key.export_public(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_owner_can_read_the_signing_key() {
        let key = SigningKey::create_home().unwrap();
        assert_eq!(fs::metadata(key.0.path()).unwrap().permissions().mode() & 0o777, 0o700);
    }
}
