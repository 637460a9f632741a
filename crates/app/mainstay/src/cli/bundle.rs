//! `mainstay bundle`: collects the diagnostics of the cell into one file.

mod host;

use std::fmt::Write;
use std::io::BufWriter;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use audit_archive::moment::{self, RangeEnd};
use bundle::{CollectError, Manifest, Outcome, Plan, ProcessEntry};
use pki::{Identity, Role};
use rpc::tls::{Credentials, TlsPeers};
use rpc::{Channel, Peers, Target};
use serde_json::json;
use telemetry::{Cx, Ring};
use tempfile::NamedTempFile;
use world::World;
use world::os::OsHost;

use super::args::BundleArgs;
use super::stdout;
use crate::home::{self, Home};
use crate::process::{RELEASE, membership};

/// The text output lists so many processes of each kind; the manifest has all.
const LISTED_MAX: usize = 20;

/// Writes the bundle. Processes that do not answer are listed, and are not an error.
pub fn run(args: &BundleArgs) -> anyhow::Result<()> {
    let home = Home::open(&home::which(args.ask.home.as_deref())?)?;
    let cannot_write = || format!("cannot write the bundle {}", args.to.display());
    let file = create_beside(&args.to).with_context(cannot_write)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let collected = runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
        let since = moment::parse(&args.since, world.wall(), RangeEnd::Since).context("--since")?;
        ensure!(since <= world.wall(), "--since {} is in the future. Times without an offset are UTC", args.since);
        let local = host::processes(&world, &home);
        let mut instances = membership::bootstrap(&home, &[]).unwrap_or_default();
        // A process that cannot open the store is not noted anywhere else.
        for Target { role, endpoint, .. } in local.iter().map(|process| &process.target) {
            let is_new = !endpoint.is_empty() && instances.iter().all(|known| known.endpoint != *endpoint);
            if is_new && [Role::Control, Role::Liveness].contains(role) {
                instances.push(Target { endpoint: endpoint.clone(), ..Target::any(Role::Liveness) });
            }
        }
        let plan = Plan {
            cell: home.cell.name.clone(),
            release: RELEASE.to_owned(),
            since,
            server: args.server.clone(),
            timeout: args.timeout,
            peers: SingleUsePeers::of(&world, &home).map_err(|error| format!("{error:#}")),
            instances,
            host: host::files(&world, &home, &local).await,
            local,
        };
        let ring = Ring::new(&world, "operator/admin");
        anyhow::Ok(Box::pin(bundle::collect(&ring, &plan, BufWriter::new(file.as_file()))).await)
    })?;
    let manifest = match collected {
        Ok(manifest) => manifest,
        Err(CollectError::Write(error)) => return Err(error).with_context(cannot_write),
        Err(error @ CollectError::NoServer(_)) => return Err(error.into()),
    };
    let bytes = finish(file, &args.to).with_context(cannot_write)?;
    let value = json!({
        "file": args.to.to_string_lossy(), "bytes": bytes, "since": manifest.since, "subjects": manifest.subjects,
        "omissions": manifest.omissions, "processes": manifest.processes,
    });
    stdout::print(args.ask.output, &summary(&args.to, bytes, &manifest), &value)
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
    std::fs::File::open(directory_of(path))?.sync_all()?;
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

/// Opens a connection for each call, so that thousands of nodes do not leave thousands of connections open.
struct SingleUsePeers {
    world: World,
    identity: Identity,
    credentials: Credentials,
    /// Shows that the credentials are usable.
    shared: Arc<TlsPeers>,
}

impl SingleUsePeers {
    fn of(world: &World, home: &Home) -> anyhow::Result<Arc<dyn Peers>> {
        let (identity, credentials) =
            (home.identity(Role::Operator, "admin"), home.credentials(world, Role::Operator, "admin")?);
        let shared = TlsPeers::new(world, identity.clone(), &credentials)?;
        Ok(Arc::new(SingleUsePeers { world: world.clone(), identity, credentials, shared }))
    }
}

impl Peers for SingleUsePeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        let fresh = TlsPeers::new(&self.world, self.identity.clone(), &self.credentials);
        fresh.as_ref().unwrap_or(&self.shared).channel(target, cx)
    }
}
