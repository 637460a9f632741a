//! Unmodified Horizon against a cell, driven by a browser. The steps are in `horizon/walk.py`.

use std::ffi::OsString;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;

use super::cell::Cell;
use super::openstack;
use super::prometheus::ChildGuard;
use crate::{packages, paths, python, run};

const LISTENS_WITHIN: Duration = Duration::from_secs(60);
const THREADS: &str = "8";

/// The suite.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    packages::for_browsers()?;
    let programs = python::environment("horizon")?;
    let files = collect_static_files(&programs)?;
    // This directory outlives the cell: screenshots of failures, and Horizon's log.
    let findings = paths::target().join("horizon");
    if findings.exists() {
        std::fs::remove_dir_all(&findings)?;
    }
    std::fs::create_dir_all(&findings)?;
    let cell = Cell::with_fake_nodes(3)?;
    let (port, clouds) = (harness::free_port(), cell.home().join("clouds.yaml"));
    let mut server = command(&programs, "gunicorn", &files);
    server.env("HORIZON_CLOUDS", &clouds).args(["--threads", THREADS, "--bind"]);
    server.arg(format!("127.0.0.1:{port}")).arg("dashboard");
    let log = std::fs::File::create(findings.join("log"))?;
    let _horizon = ChildGuard(server.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);
    steps::wait_for("Horizon to listen", LISTENS_WITHIN, || {
        Ok(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).map(drop).map_err(|error| error.to_string()))
    })?;
    let mut walk = command(&programs, "python", &files);
    walk.arg(scripts().join("walk.py")).arg(format!("http://127.0.0.1:{port}")).arg(&clouds).arg(&findings);
    run::check(&mut walk)
        .with_context(|| format!("screenshots and Horizon's log are in {}", findings.display()))
        .with_context(|| cell.log_end())?;
    cell.settles_empty()
}

/// Horizon's static files, collected and compressed once into each environment.
pub(super) fn collect_static_files(programs: &Path) -> anyhow::Result<PathBuf> {
    let dir = programs.with_file_name("files");
    let stamp = dir.join("complete");
    if !stamp.exists() {
        println!("collecting Horizon's files into {}", dir.display());
        run::output(command(programs, "django-admin", &dir).args(["collectstatic", "--noinput", "--clear"]))?;
        run::output(command(programs, "django-admin", &dir).args(["compress", "--force"]))?;
        std::fs::write(&stamp, "")?;
    }
    Ok(dir)
}

/// A command from the environment, configured with Horizon's settings.
fn command(programs: &Path, program: &str, files: &Path) -> Command {
    let mut command = openstack::command(programs.join(program), &[]);
    command.env("DJANGO_SETTINGS_MODULE", "dashboard_settings").env("PYTHONPATH", search());
    command.env("HORIZON_FILES", files).env("PYTHONDONTWRITEBYTECODE", "1");
    // For some of Horizon's clients these would override the CA in its settings.
    command.env_remove("REQUESTS_CA_BUNDLE").env_remove("CURL_CA_BUNDLE");
    command
}

/// The `PYTHONPATH` for our scripts.
fn search() -> OsString {
    let dir = scripts();
    let shared = dir.parent().map(Path::to_path_buf);
    std::env::join_paths([dir].into_iter().chain(shared)).expect("the directory's name has no colon")
}

fn scripts() -> PathBuf {
    paths::root().join("xtask/src/test/client/horizon")
}
