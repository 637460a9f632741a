//! `cargo xtask package`: a Debian package of the program, its units, its manual and the guest image.
//!
//! `packaging/` has what is written by hand; completion and man pages come from the program itself, dependencies on libraries
//! from what it is linked with, licences from the sources that it was built of.

mod licences;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::{house, packages, run};

/// Which program goes in.
#[derive(clap::Args)]
pub(crate) struct Wanted {
    /// Without optimisation and hardly compressed: made in a third of the time, for trying a package out.
    #[arg(long)]
    quick: bool,
    /// A program that is built already.
    #[arg(long)]
    program: Option<PathBuf>,
    /// The directory for the package [default: target/package].
    #[arg(long)]
    out: Option<PathBuf>,
    /// The package's version, rather than one made of the commit.
    #[arg(long)]
    version: Option<String>,
}

/// The sources of a package.
struct Origin {
    /// The directory that contains `packaging/` and `docs/`.
    dir: PathBuf,
    release: String,
    commit: String,
    /// The Debian version.
    version: String,
}

impl Origin {
    fn working_tree() -> anyhow::Result<Origin> {
        Origin::new(house::root(), env!("CARGO_PKG_VERSION"), "HEAD")
    }

    /// A tagged commit has the version of its release. Any other has one that sorts before the release and grows with each commit.
    fn new(dir: &Path, release: &str, revision: &str) -> anyhow::Result<Origin> {
        let git = |args: &[&str]| run::output(run::command("git").args(args)).map(|text| text.trim().to_owned());
        let commit = git(&["rev-parse", "--short=8", &format!("{revision}^{{commit}}")])?;
        let version = if git(&["tag", "--points-at", &commit])?.lines().any(|tag| tag == format!("v{release}")) {
            release.to_owned()
        } else {
            format!("{release}~{}.{commit}", git(&["rev-list", "--count", &commit])?)
        };
        Ok(Origin { dir: dir.to_owned(), release: release.to_owned(), commit, version })
    }
}

/// Makes the package, and says where it is.
pub(crate) fn package(wanted: &Wanted) -> anyhow::Result<()> {
    packages::for_packages()?;
    let program = wanted.program.clone().map_or_else(|| build(wanted.quick), Ok)?;
    guest_image::build(&house::guest_image(), &mut |line| println!("{line}"))?;
    let out = std::path::absolute(wanted.out.clone().unwrap_or_else(|| house::target().join("package")))?;
    let mut origin = Origin::working_tree()?;
    if let Some(version) = &wanted.version {
        origin.version.clone_from(version);
    }
    println!("{}", make(&program, &out, &origin, wanted.quick)?.display());
    Ok(())
}

fn build(quick: bool) -> anyhow::Result<PathBuf> {
    let (profile, dir) = if quick { ("dev", "debug") } else { ("release", "release") };
    run::check(&mut run::cargo(["build", "--locked", "-p", "mainstay", "--profile", profile]))?;
    Ok(house::target().join(dir).join("mainstay"))
}

/// Packs the program that tests use, as the only package in `target/package/current`.
pub(crate) fn current_for_tests() -> anyhow::Result<PathBuf> {
    make(&house::target().join("debug/mainstay"), &prepare("current")?, &Origin::working_tree()?, true)
}

/// Packs the binary of an earlier commit with that commit's units, maintainer scripts and manual, as the only package in
/// `target/package/previous`.
pub(crate) fn previous_for_tests(program: &Path, commit: &str) -> anyhow::Result<PathBuf> {
    let out = prepare("previous")?;
    let (archive, sources) = (out.join("sources.tar"), out.join("sources"));
    fs::create_dir_all(&sources)?;
    run::check(run::command("git").args(["archive", "--output"]).arg(&archive).args([commit, "packaging", "docs"]))?;
    run::check(run::command("tar").arg("-xf").arg(&archive).arg("-C").arg(&sources))?;
    let printed = run::output(run::command(program).arg("--version"))?;
    let release = printed.split_whitespace().nth(1).with_context(|| format!("no version in {printed:?}"))?;
    let package = make(program, &out, &Origin::new(&sources, release, commit)?, true)?;
    fs::remove_file(archive)?;
    fs::remove_dir_all(sources)?;
    Ok(package)
}

/// Installs the packaging tools, builds the guest image, and returns the empty directory `target/package/NAME`.
fn prepare(name: &str) -> anyhow::Result<PathBuf> {
    packages::for_packages()?;
    guest_image::build(&house::guest_image(), &mut |line| println!("{line}"))?;
    let out = house::target().join("package").join(name);
    if out.exists() {
        fs::remove_dir_all(&out)?;
    }
    fs::create_dir_all(&out)?;
    Ok(out)
}

/// Packs `program` into the directory `out`.
fn make(program: &Path, out: &Path, origin: &Origin, quick: bool) -> anyhow::Result<PathBuf> {
    let version = &origin.version;
    let tree = out.join("tree");
    if tree.exists() {
        fs::remove_dir_all(&tree)?;
    }
    let place = |at: &str| -> anyhow::Result<PathBuf> {
        let file = tree.join(at);
        fs::create_dir_all(file.parent().unwrap_or(&tree))?;
        Ok(file)
    };
    let source = |at: &str| origin.dir.join(at);

    let own = place("usr/bin/mainstay")?;
    run::check(run::command("strip").arg("-o").arg(&own).arg(program))?;
    for (from, to) in [
        ("packaging/systemd", "usr/lib/systemd/system"),
        ("docs", "usr/share/doc/mainstay"),
        ("docs/pictures", "usr/share/doc/mainstay/pictures"),
        ("docs/reference", "usr/share/doc/mainstay/reference"),
    ] {
        for file in files(&source(from))? {
            copy(&file, &place(&format!("{to}/{}", name(&file)))?)?;
        }
    }
    copy(&source("packaging/sysusers.conf"), &place("usr/lib/sysusers.d/mainstay.conf")?)?;
    copy(&house::guest_image(), &place("usr/share/mainstay/tiny.qcow2")?)?;
    fs::create_dir_all(tree.join("etc/mainstay"))?;
    fs::write(place("usr/share/doc/mainstay/copyright")?, licences::all()?)?;
    for (shell, to) in [
        ("bash", "usr/share/bash-completion/completions/mainstay"),
        ("zsh", "usr/share/zsh/vendor-completions/_mainstay"),
        ("fish", "usr/share/fish/vendor_completions.d/mainstay.fish"),
    ] {
        fs::write(place(to)?, run::output(Command::new(&own).args(["completion", shell]))?)?;
    }
    let pages = tree.join("usr/share/man/man1");
    run::check(Command::new(&own).arg("manual").arg(&pages))?;
    run::check(Command::new("gzip").arg("-9n").args(files(&pages)?))?;

    for script in ["postinst", "prerm", "postrm"] {
        let to = place(&format!("DEBIAN/{script}"))?;
        copy(&source(&format!("packaging/debian/{script}")), &to)?;
        fs::set_permissions(&to, fs::Permissions::from_mode(0o755))?;
    }
    let control = fs::read_to_string(source("packaging/debian/control"))?;
    let control = control.replace("@RELEASE@", &origin.release).replace("@COMMIT@", &origin.commit);
    let control = control.replace("@VERSION@", version).replace("@LIBRARIES@", &libraries(&own, out)?);
    fs::write(place("DEBIAN/control")?, control.replace("@SIZE@", &kibibytes(&tree)?.to_string()))?;

    let package = out.join(format!("mainstay_{version}_amd64.deb"));
    let compression: &[&str] = if quick { &["-Zgzip", "-z1"] } else { &[] };
    run::check(
        run::command("dpkg-deb").args(compression).args(["--root-owner-group", "--build"]).arg(&tree).arg(&package),
    )?;
    fs::remove_dir_all(&tree)?;
    Ok(package)
}

/// The packages with the libraries that `program` is linked with, as Debian's own tool finds them.
fn libraries(program: &Path, scratch: &Path) -> anyhow::Result<String> {
    // It wants to run beside a source package.
    let dir = scratch.join("source");
    fs::create_dir_all(dir.join("debian"))?;
    fs::write(dir.join("debian/control"), "Source: mainstay\n\nPackage: mainstay\nArchitecture: amd64\n")?;
    let program = fs::canonicalize(program)?;
    let said = run::output(run::command("dpkg-shlibdeps").current_dir(&dir).arg("-O").arg(program))?;
    fs::remove_dir_all(&dir)?;
    let found = said.trim().strip_prefix("shlibs:Depends=");
    Ok(found.with_context(|| format!("dpkg-shlibdeps said {said:?}"))?.to_owned())
}

fn files(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| file.is_file());
    files.sort();
    Ok(files)
}

fn name(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::copy(from, to).with_context(|| format!("cannot copy {}", from.display()))?;
    Ok(fs::set_permissions(to, fs::Permissions::from_mode(0o644))?)
}

fn kibibytes(tree: &Path) -> anyhow::Result<u64> {
    let said = run::output(run::command("du").args(["--summarize", "--apparent-size", "--block-size=1024"]).arg(tree))?;
    said.split_whitespace().next().and_then(|size| size.parse().ok()).context("du said no size")
}
