//! The format, lints and types of all Python and TypeScript, the lints of Lua, and the console's committed assets.
//!
//! Git lists the files, so a new one is checked without being registered. Only [`fix`] modifies them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::tidy::sources::{File, Sources};
use crate::{cache, packages, paths, python, run};

/// The only npm package.
const WEB: &str = "crates/openstack/api-console/web";
/// The output of its build, which the binary embeds.
const ASSETS: &str = "crates/openstack/api-console/assets";
const PYTHON_SETTINGS: &str = "pyproject.toml";
/// The directories of the scripts that Debian's Python runs, and its version in Debian 12.
const DEBIAN_SCRIPTS: [&str; 2] = ["crates/node/node-storage/src/ceph", "xtask/src/test/client/takeover"];
const DEBIAN_PYTHON_VERSION: &str = "3.11";
const TYPESCRIPT: &[&str] = &["ts", "tsx", "mts", "cts"];
const JAVASCRIPT: &[&str] = &["js", "jsx", "mjs", "cjs"];

/// Checks the format, lints and types of every Python file.
pub(crate) fn check_python() -> anyhow::Result<()> {
    let tools = python::environment("linters")?;
    let sources = Sources::read()?;
    let files = python_files(&sources);
    let format = ruff(&tools, &["format", "--check"], &files).status()?;
    ensure!(format.success(), "Python files are not formatted: run `cargo xtask scripts --fix`");
    ensure!(ruff(&tools, &["check"], &files).status()?.success(), "ruff has found problems");
    // Suites have modules of the same name, so each directory is a separate program.
    let mut programs: BTreeMap<&Path, Vec<&str>> = BTreeMap::new();
    for file in &files {
        programs.entry(import_root(file)).or_default().push(file);
    }
    for (dir, modules) in programs {
        let mut mypy = run::command(tools.join("mypy"));
        mypy.env("MYPYPATH", std::env::join_paths([dir, Path::new(python::SUITE_SCRIPTS)])?);
        mypy.env("MYPY_CACHE_DIR", paths::target().join("tools/mypy-cache"));
        if DEBIAN_SCRIPTS.iter().any(|scripts| dir.starts_with(scripts)) {
            mypy.args(["--python-version", DEBIAN_PYTHON_VERSION]);
        }
        mypy.args(["--config-file", PYTHON_SETTINGS, "--no-error-summary"]).args(modules);
        ensure!(mypy.status()?.success(), "mypy has found problems in {}", dir.display());
    }
    println!("{} Python files are formatted, linted and typed", files.len());
    Ok(())
}

/// Checks the format, lints and types of every TypeScript file, and that the console's assets were built from them.
pub(crate) fn check_typescript() -> anyhow::Result<()> {
    install_node_modules()?;
    let sources = Sources::read()?;
    run::check(&mut npm(&["run", "check"])).context("tsc or Biome has found problems")?;
    let typed = run::output(&mut npm(&["exec", "--no", "--", "tsc", "--listFilesOnly"]))?;
    let mut count = 0;
    for file in sources.all().filter(|file| !Path::new(&file.path).starts_with(ASSETS)) {
        let path = &file.path;
        if has_extension(file, TYPESCRIPT) || has_extension(file, JAVASCRIPT) {
            ensure!(Path::new(path).starts_with(WEB), "{path} is not linted: move it into {WEB}");
        }
        if has_extension(file, TYPESCRIPT) {
            ensure!(typed.lines().any(|line| line.ends_with(path)), "{path} is missing from {WEB}/tsconfig.json");
            count += 1;
        }
    }
    let stale = differing_files(build_assets()?.path(), &paths::root().join(ASSETS))?;
    ensure!(stale.is_empty(), "{stale:?} in {ASSETS} do not match their sources: run `cargo xtask scripts --fix`");
    println!("{count} TypeScript files are formatted, linted and typed, and the console's assets match them");
    Ok(())
}

/// Lints every Lua file, for the oldest version that HAProxy embeds.
pub(crate) fn check_lua() -> anyhow::Result<()> {
    packages::for_lua()?;
    let sources = Sources::read()?;
    let files = sources.all().filter(|file| has_extension(file, &["lua"])).map(|file| &file.path);
    run::check(run::command("luacheck").args(["--quiet", "--no-config", "--std", "lua53"]).args(files))
}

/// Formats all scripts, applies the linters' safe fixes, and rebuilds the console's assets.
pub(crate) fn fix() -> anyhow::Result<()> {
    let tools = python::environment("linters")?;
    let sources = Sources::read()?;
    let files = python_files(&sources);
    run::check(&mut ruff(&tools, &["check", "--fix-only"], &files))?;
    run::check(&mut ruff(&tools, &["format"], &files))?;
    install_node_modules()?;
    run::check(&mut npm(&["run", "fix"]))?;
    let built = build_assets()?;
    let assets = paths::root().join(ASSETS);
    // Rewriting an unchanged asset would make Cargo rebuild the binary.
    for name in differing_files(built.path(), &assets)? {
        let source = built.path().join(&name);
        if source.exists() {
            fs::copy(source, assets.join(name))?;
        } else {
            fs::remove_file(assets.join(name))?;
        }
    }
    Ok(())
}

/// Installs the console's locked npm packages.
pub(crate) fn install_node_modules() -> anyhow::Result<()> {
    check_node_version()?;
    let web = paths::root().join(WEB);
    // With the manifest among the pins, npm gets to refuse one that disagrees with the lock file.
    let pins = fs::read_to_string(web.join("package.json"))? + &fs::read_to_string(web.join("package-lock.json"))?;
    cache::install_at(&web.join("node_modules"), "node_modules", &pins, &|_| {
        run::check(&mut npm(&["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]))
    })
}

/// Fails if Node.js is missing, or older than `engines` in the console's `package.json` allows.
fn check_node_version() -> anyhow::Result<()> {
    let manifest: serde_json::Value = serde_json::from_slice(&fs::read(paths::root().join(WEB).join("package.json"))?)?;
    let range = manifest["engines"]["node"].as_str().context("package.json names no version of Node.js")?;
    let script = format!("process.exitCode = parseInt(process.versions.node) {range} ? 0 : 1");
    let is_current = run::succeeds(run::command("node").args(["--eval", &script]));
    ensure!(is_current, "the console's checks need Node.js {range} as `node` in PATH");
    Ok(())
}

fn python_files(sources: &Sources) -> Vec<&str> {
    sources.all().filter(|file| is_python(file)).map(|file| file.path.as_str()).collect()
}

fn is_python(file: &File) -> bool {
    let first_line = file.text.lines().next().unwrap_or_default();
    has_extension(file, &["py", "pyi"]) || (first_line.starts_with("#!/") && first_line.contains("python"))
}

fn has_extension(file: &File, extensions: &[&str]) -> bool {
    file.path.rsplit_once('.').is_some_and(|(_, extension)| extensions.contains(&extension))
}

/// The directory in which the imports of a Python file are resolved: the nearest one that is not a package.
fn import_root(file: &str) -> &Path {
    let mut dirs = Path::new(file).ancestors().skip(1);
    dirs.find(|dir| !paths::root().join(dir).join("__init__.py").exists()).unwrap_or(Path::new(""))
}

fn ruff(tools: &Path, args: &[&str], files: &[&str]) -> Command {
    let mut command = run::command(tools.join("ruff"));
    command.args(args).args(["--no-cache", "--config", PYTHON_SETTINGS]).args(files);
    command
}

fn npm(args: &[&str]) -> Command {
    let mut command = run::command("npm");
    command.current_dir(paths::root().join(WEB)).args(["--loglevel=silent", "--no-update-notifier"]).args(args);
    command
}

fn build_assets() -> anyhow::Result<tempfile::TempDir> {
    let dir = tempfile::tempdir()?;
    run::check(npm(&["run", "build", "--"]).arg(dir.path()))?;
    Ok(dir)
}

/// The names of the files that only one directory has, or whose contents differ.
fn differing_files(one: &Path, other: &Path) -> anyhow::Result<BTreeSet<OsString>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(one)?.chain(fs::read_dir(other)?) {
        names.insert(entry?.file_name());
    }
    names.retain(|name| fs::read(one.join(name)).ok() != fs::read(other.join(name)).ok());
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_missing_and_leftover_assets_differ() {
        let built = tempfile::tempdir().unwrap();
        let committed = tempfile::tempdir().unwrap();
        for (dir, own) in [(built.path(), "missing"), (committed.path(), "leftover")] {
            fs::write(dir.join("same"), "text").unwrap();
            fs::write(dir.join("changed"), own).unwrap();
            fs::write(dir.join(own), "").unwrap();
        }
        let names = differing_files(built.path(), committed.path()).unwrap();
        assert_eq!(Vec::from_iter(names), ["changed", "leftover", "missing"]);
    }
}
