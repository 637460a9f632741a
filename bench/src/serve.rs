//! Baseline servers run in separate processes: this program again, as `bench serve WHICH DIR`.
//!
//! DIR holds their certificates and response bodies. They print `ready ADDRESS` and serve until their standard input
//! closes, so that none outlives the run; then they drain their requests.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, ValueEnum};
use pki::{Authority, Identity, IssuedCertificate, Role};
use rpc::tls::Credentials;
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;
use world::World;
use world::os::OsHost;

use crate::peers::{axum, tonic};

/// The cell name in the baselines' certificates.
const CELL: &str = "bench.mainstay.internal";

/// A future that drains the server's requests.
pub type Leave = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A server that has not drained by then exits anyway.
const LEAVE_WITHIN: Duration = Duration::from_secs(10);

/// The kind of server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ServerKind {
    /// Fixed responses over HTTPS, with bare axum.
    Axum,
    /// The agent service, with bare tonic.
    Tonic,
    /// The agent service, with our stack.
    Rpc,
}

#[derive(Debug, Parser)]
#[command(name = "bench serve")]
struct Serve {
    which: ServerKind,
    dir: PathBuf,
}

/// Runs a server if the first argument is `serve`.
pub fn run_if_requested() -> Option<anyhow::Result<()>> {
    let mut args = std::env::args_os().skip(1);
    (args.next()? == "serve").then(|| serve(&Serve::parse_from(std::iter::once("serve".into()).chain(args))))
}

fn serve(args: &Serve) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let (address, leave) = match args.which {
            ServerKind::Axum => (axum::serve(&args.dir).await?, Box::pin(std::future::ready(())) as Leave),
            ServerKind::Tonic => tonic::serve(&args.dir).await?,
            ServerKind::Rpc => crate::echo::serve(&args.dir).await?,
        };
        println!("ready {address}");
        let mut rest = Vec::new();
        let _ends_either_way = tokio::io::stdin().read_to_end(&mut rest).await;
        let _finished_or_not = tokio::time::timeout(LEAVE_WITHIN, leave).await;
        anyhow::Ok(())
    })?;
    runtime.shutdown_background();
    Ok(())
}

/// A server process; killed on drop.
pub struct ServerProcess {
    child: Child,
    /// Its listening address.
    pub address: SocketAddr,
}

impl ServerProcess {
    /// Starts one with the files in `dir`.
    pub fn start(which: ServerKind, dir: &Path) -> anyhow::Result<ServerProcess> {
        let name = which.to_possible_value().context("it has a name")?.get_name().to_owned();
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", &name]).arg(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let out = child.stdout.take().context("its stdout is piped")?;
        let mut served = ServerProcess { child, address: ([127, 0, 0, 1], 0).into() };
        let mut line = String::new();
        BufReader::new(out).read_line(&mut line)?;
        let address = line.strip_prefix("ready ").with_context(|| format!("the peer {name} did not become ready"))?;
        served.address = address.trim().parse()?;
        Ok(served)
    }

    /// Asks it to drain and exit.
    pub fn leave(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Whether it has exited.
    pub fn has_ended(&mut self) -> anyhow::Result<bool> {
        Ok(self.child.try_wait()?.is_some())
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // It may have exited already.
        let _gone = self.child.kill();
        let _status = self.child.wait();
    }
}

/// This process's world; its disk is not used.
pub fn world() -> World {
    OsHost::world(tokio::runtime::Handle::current(), Path::new("/nonexistent"))
}

/// Certificates in a directory of their own: an authority, a node as a server, a coordinator as its client, and the
/// public endpoint.
pub struct Certificates {
    /// The directory.
    pub dir: TempDir,
}

impl Certificates {
    /// Issues new certificates.
    pub fn new() -> anyhow::Result<Certificates> {
        let (dir, world) = (tempfile::tempdir()?, world());
        let authority = Authority::create(&world, CELL)?;
        std::fs::write(dir.path().join("authority.crt"), &authority.certificate_pem)?;
        let keep = |name: &str, issued: &IssuedCertificate| {
            std::fs::write(dir.path().join(format!("{name}.crt")), &issued.certificate_pem)?;
            std::fs::write(dir.path().join(format!("{name}.key")), &issued.key_pem)
        };
        keep("server", &authority.issue(&world, &server())?)?;
        keep("client", &authority.issue(&world, &client())?)?;
        keep("public", &authority.issue_public(&world, &["127.0.0.1".to_owned()])?)?;
        Ok(Certificates { dir })
    }
}

/// The server's identity.
pub fn server() -> Identity {
    Identity { cell: CELL.into(), role: Role::Agent, name: "node-1".into() }
}

/// The client's identity.
pub fn client() -> Identity {
    Identity { cell: CELL.into(), role: Role::Coordinator, name: "main".into() }
}

/// One of the three, and the authority, all PEM.
pub struct Pem {
    /// Certificate and key.
    pub own: IssuedCertificate,
    /// The CA that signed all of them.
    pub authority: String,
}

impl Pem {
    /// Reads the files written by [`Certificates`].
    pub fn read(dir: &Path, name: &str) -> anyhow::Result<Pem> {
        let read = |file: String| std::fs::read_to_string(dir.join(&file)).with_context(|| format!("no {file}"));
        let own =
            IssuedCertificate { certificate_pem: read(format!("{name}.crt"))?, key_pem: read(format!("{name}.key"))? };
        Ok(Pem { own, authority: read("authority.crt".into())? })
    }

    /// The same as credentials for our stack.
    pub fn credentials(&self) -> anyhow::Result<Credentials> {
        Ok(Credentials::new(&self.own, &self.authority)?)
    }
}
