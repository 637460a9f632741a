//! Keys and certificates for the third-party servers that a cell uses: etcd members and NATS servers.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use daemon::home::{Home, make_dir, write_private};
use pki::{Authority, Identity, Role};
use world::World;
use world::os::OsHost;

use super::args::BusCommand;

/// Creates, in the directory `to`, `NAME.key` and `NAME.crt` for a server named `hosts`, and `authority.crt` for
/// verifying its clients, with the certificates `trusted_pem`.
pub fn write(
    to: &Path,
    name: &str,
    world: &World,
    authority: Authority,
    trusted_pem: &str,
    hosts: &[String],
) -> anyhow::Result<()> {
    // This runs at every boot, often before the clock is set, and the server cannot renew its certificate afterwards.
    let previous = std::fs::read_to_string(to.join(format!("{name}.crt"))).unwrap_or_default();
    let issued = authority.covering(&previous).issue_named(world, name, hosts)?;
    make_dir(to)?;
    write_private(&to.join("authority.crt"), trusted_pem.as_bytes())?;
    write_private(&to.join(format!("{name}.key")), issued.key_pem.as_bytes())?;
    write_private(&to.join(format!("{name}.crt")), issued.certificate_pem.as_bytes())
}

/// Creates the directory `to`, owned by `owner`. Files written there later get the directory's owner.
pub fn create_owned_dir(to: &Path, owner: Option<&str>) -> anyhow::Result<()> {
    make_dir(to)?;
    let Some(owner) = owner else { return Ok(()) };
    // `chown` resolves user names through all of this host's name services.
    let output = Command::new("chown").arg("--recursive").arg(format!("{owner}:")).arg(to).output();
    let output = output.context("cannot run chown")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// Roles that NATS accepts: those that commit, and so publish, and operators. Agents have certificates from the same
/// CA, but are excluded because they would see every tenant's events.
const NATS_ROLES: [Role; 5] = [Role::Store, Role::Api, Role::Coordinator, Role::Scheduler, Role::Operator];

/// The NATS configuration fragment with the users of `cell`, identified by the names in their certificates.
fn clients(cell: &str) -> String {
    let users = NATS_ROLES.map(|role| format!("    {{ user: \"{}\" }}\n", Identity::any(cell, role)));
    format!("authorization {{\n  users: [\n{}  ]\n}}\n", users.concat())
}

/// The NATS port for publishers and subscribers.
pub const NATS: u16 = 4222;
/// The NATS port for other servers of the cluster.
pub const NATS_PEERS: u16 = 6222;

/// The configuration of a NATS server, except for its peers' addresses, which are on its command line.
fn nats_configuration(dir: &Path, hosts: &[String]) -> String {
    let address = hosts.iter().find_map(|host| host.parse::<IpAddr>().ok());
    let at = |port: u16| {
        address.map_or_else(|| port.to_string(), |address| format!("\"{}\"", SocketAddr::new(address, port)))
    };
    let file = |name: &str| format!("{:?}", dir.join(name));
    // Without `verify_and_map`, any certificate of the cell would be accepted, including those of nodes.
    let tls = format!(
        "tls {{\n  cert_file: {}\n  key_file: {}\n  ca_file: {}\n  verify_and_map: true\n}}\n",
        file("server.crt"),
        file("server.key"),
        file("authority.crt")
    );
    format!(
        "# Written by `mainstay bus server`, each time.\nlisten: {}\ninclude \"clients.conf\"\n{tls}cluster {{\nname: cell\n\
         listen: {}\nauthorization {{ user: \"CN=server\" }}\n{tls}}}\n",
        at(NATS),
        at(NATS_PEERS)
    )
}

/// `mainstay bus`.
pub fn bus(request: &BusCommand) -> anyhow::Result<()> {
    let BusCommand::Server { home, hosts, to, owner, format } = request;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let home = Home::open(home)?;
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    create_owned_dir(to, owner.as_deref())?;
    write(to, "server", &world, home.authority()?, &home.trust_bundle()?.trusted_pem, hosts)?;
    write_private(&to.join("clients.conf"), clients(&home.cell.name).as_bytes())?;
    write_private(&to.join("nats.conf"), nats_configuration(&std::path::absolute(to)?, hosts).as_bytes())?;
    let files = ["authority.crt", "server.crt", "server.key", "clients.conf", "nats.conf"];
    let value = serde_json::json!({ "directory": to.display().to_string(), "files": files });
    super::stdout::print(format.get(), "", &value)
}
