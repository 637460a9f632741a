//! `mainstay bundle`: collects the diagnostics of the cell into one file.

use std::fmt::Write;
use std::fs::File;
use std::io::BufWriter;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use api_client::https::ApiResponse;
use audit_archive::moment::{self, RangeEnd};
use bundle::{Bundle, CollectError, Manifest, Outcome, ProcessEntry};
use daemon::home::Home;
use daemon::process::bundle_plan;
use pki::Role;
use serde_json::json;
use telemetry::Ring;
use tempfile::NamedTempFile;
use world::os::OsHost;

use super::args::BundleArgs;
use super::client::Cell;
use super::remote::Session;
use super::stdout;

/// The text output lists so many processes of each kind; the manifest has all.
const LISTED_MAX: usize = 20;
/// More than the limit of an API process, which is silent while it collects.
const COLLECTION_WAIT_MAX: Duration = Duration::from_secs(1000);

/// Writes the bundle. Processes that do not answer are listed, and are not an error.
pub fn run(args: &BundleArgs) -> anyhow::Result<()> {
    let cell = Cell::select(&args.ask)?;
    let cannot_write = || describe_failure(args);
    let file = create_beside(&args.to).with_context(cannot_write)?;
    let manifest = match &cell {
        Cell::Local(home) => collect(home, args, file.as_file())?,
        Cell::Remote(session) => {
            download(session, args, file.as_file())?;
            Bundle::open(file.path())?.manifest().clone()
        }
    };
    let bytes = finish(file, &args.to).with_context(cannot_write)?;
    let value = json!({
        "file": args.to.to_string_lossy(), "bytes": bytes, "since": manifest.since, "subjects": manifest.subjects,
        "omissions": manifest.omissions, "processes": manifest.processes,
    });
    stdout::print(args.ask.output, &summary(&args.to, bytes, &manifest), &value)
}

fn describe_failure(args: &BundleArgs) -> String {
    format!("cannot write the bundle {}", args.to.display())
}

/// It also works without the operator's certificate, and with a stopped cell.
fn collect(home: &Home, args: &BundleArgs, file: &File) -> anyhow::Result<Manifest> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let collected = runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
        let since = moment::parse(&args.since, world.wall(), RangeEnd::Since).context("--since")?;
        ensure!(
            !world.wall().is_before(since),
            "--since {} is in the future. Times without an offset are UTC",
            args.since
        );
        let credentials = home.credentials(&world, Role::Operator, "admin");
        let caller = credentials.map(|credentials| (home.identity(Role::Operator, "admin"), credentials));
        let plan = Box::pin(bundle_plan::of(&world, home, caller, since, args.server.clone(), args.timeout)).await;
        let ring = Ring::new(&world, "operator/admin");
        anyhow::Ok(Box::pin(bundle::collect(&ring, &plan, BufWriter::new(file))).await)
    })?;
    match collected {
        Ok(manifest) => Ok(manifest),
        Err(CollectError::Write(error)) => Err(error).with_context(|| describe_failure(args)),
        Err(error @ CollectError::NoServer(_)) => Err(error.into()),
    }
}

/// An API process collects the bundle, as for the console, so that only the compressed file crosses the operator's link.
fn download(session: &Session, args: &BundleArgs, mut file: &File) -> anyhow::Result<()> {
    let request = session
        .post("/console/cell/bundle", COLLECTION_WAIT_MAX)
        .query("since", &args.since)
        .query("server", args.server.as_deref().unwrap_or_default())
        .query("timeout", args.timeout.as_secs().max(1).to_string());
    let response = request.send_empty().with_context(|| format!("{} has sent no bundle", session.url))?;
    if response.status() != 200 {
        bail!("{}", ApiResponse::read(response)?.message());
    }
    std::io::copy(&mut response.into_body().into_reader(), &mut file).with_context(|| describe_failure(args))?;
    Ok(())
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// A private file that can be renamed to `path`.
fn create_beside(path: &Path) -> anyhow::Result<NamedTempFile> {
    let is_directory = path.as_os_str().as_encoded_bytes().ends_with(b"/");
    if is_directory || path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        bail!("it is a directory, a link or a device. Specify a file name, such as bundle.tar.gz");
    }
    Ok(tempfile::Builder::new().prefix(".bundle-").tempfile_in(directory_of(path))?)
}

/// Makes the file durable under its final name, and returns its size.
fn finish(file: NamedTempFile, path: &Path) -> std::io::Result<u64> {
    file.as_file().sync_all()?;
    let bytes = file.persist(path)?.metadata()?.len();
    File::open(directory_of(path))?.sync_all()?;
    Ok(bytes)
}

fn summary(path: &Path, bytes: u64, manifest: &Manifest) -> String {
    let with = |outcome: Outcome| -> Vec<&ProcessEntry> {
        manifest.processes.iter().filter(|entry| entry.outcome == outcome).collect()
    };
    let (answered, count) = (with(Outcome::Answered).len(), manifest.processes.len());
    let mut text =
        format!("wrote {} ({} KiB): {answered} of {count} processes answered\n", path.display(), bytes.div_ceil(1024));
    for (label, entries) in [("no answer", with(Outcome::NoAnswer)), ("older release", with(Outcome::OlderRelease))] {
        for entry in entries.iter().take(LISTED_MAX) {
            let files = if entry.from_home { "; its files were read from this host" } else { "" };
            let _infallible = writeln!(text, "{label}: {}: {}{files}", entry.process, entry.error);
        }
        if entries.len() > LISTED_MAX {
            let _infallible = writeln!(text, "{label}: {} more, see manifest.json", entries.len() - LISTED_MAX);
        }
    }
    for omission in &manifest.omissions {
        let _infallible = writeln!(text, "note: {omission}");
    }
    let cut = manifest.processes.iter().filter(|entry| !entry.omissions.is_empty()).count();
    if cut > 0 {
        let _infallible = writeln!(text, "note: manifest.json lists omissions for {cut} of the processes");
    }
    text
}
