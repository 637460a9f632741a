//! The unmodified Prometheus exporter for OpenStack clouds: every Mainstay service is up, no errors are logged, and the
//! counts are correct.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};

use super::cell::Cell;
use super::openstack::{self, Openstack};
use crate::go::{self, Program};
use crate::python;

const EXPORTER: Program = Program {
    name: "openstack-exporter",
    module: "github.com/openstack-exporter/openstack-exporter@v1.7.0",
    package: "github.com/openstack-exporter/openstack-exporter",
};
/// The variable that names a prebuilt exporter. Not every Go module mirror has it.
const NAMED: &str = "OPENSTACK_EXPORTER";
const SERVERS: usize = 3;
/// Its compute client requests the latest microversion, in which even Nova lacks fields that the exporter reads.
const COMPUTE_VERSION: &str = "2.35";
/// The exporter's names of services that are not scraped. A cell has few of them, and no amphorae for its load balancers.
const ABSENT: [&str; 9] = [
    "volume",
    "object-store",
    "container-infra",
    "dns",
    "baremetal",
    "load-balancer",
    "gnocchi",
    "database",
    "orchestration",
];
/// The exporter's names of the services that a cell has.
const SERVICES: [&str; 5] = ["identity", "nova", "neutron", "glance", "placement"];
const SCRAPE_WITHIN: Duration = Duration::from_secs(60);

/// The suite.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let programs = python::environment("openstack")?;
    let exporter = exporter()?;
    let cell = Cell::with_fake_nodes(2)?;
    let mut os = Openstack::shell(&programs, openstack::admin(&cell.home()))?;
    for number in 0..SERVERS {
        os.done(&format!("server create s{number} --image tiny --flavor m1.tiny --network private --wait"))?;
    }
    let port = harness::free_port();
    let log = cell.dir().join("exporter");
    let mut command = openstack::command(&exporter, &openstack::admin(&cell.home()));
    // It does not read `cacert` everywhere.
    command.env("SSL_CERT_FILE", cell.home().join("pki/authority.crt"));
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    command.env("OS_COMPUTE_API_VERSION", COMPUTE_VERSION);
    command.args(ABSENT.map(|service| format!("--disable-service.{service}")));
    command.arg("--os-client-config").arg(cell.home().join("clouds.yaml")).arg("mainstay");
    let daemon = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(std::fs::File::create(&log)?).spawn()?;
    let exporter = ChildGuard(daemon);
    let metrics = steps::wait_for("the exporter's metrics", SCRAPE_WITHIN, || Ok(scrape(port)));
    drop(exporter);
    let log_text = std::fs::read_to_string(&log)?;
    let metrics = metrics.with_context(|| log_text.clone())?;
    check(&metrics).with_context(|| format!("the exporter logged:\n{log_text}"))?;
    let errors: Vec<&str> = log_text.lines().filter(|line| line.to_lowercase().contains("level=error")).collect();
    ensure!(errors.is_empty(), "the exporter logged errors:\n{}", errors.join("\n"));
    println!("{} metrics", metrics.lines().filter(|line| line.starts_with("openstack_")).count());
    Ok(())
}

/// The exporter named by [`NAMED`], or else a freshly built one.
fn exporter() -> anyhow::Result<PathBuf> {
    if let Some(program) = std::env::var_os(NAMED) {
        return Ok(program.into());
    }
    let built = go::build("prometheus", &[EXPORTER]);
    Ok(built.with_context(|| format!("{NAMED} can name a program instead"))?.join(EXPORTER.name))
}

fn check(metrics: &str) -> anyhow::Result<()> {
    for service in SERVICES {
        let up = value(metrics, &format!("openstack_{service}_up"))?;
        ensure!(up == "1", "{service} is not up");
    }
    for (name, wanted) in [("openstack_nova_total_vms", SERVERS), ("openstack_neutron_ports", SERVERS)] {
        let found = value(metrics, name)?;
        ensure!(found == wanted.to_string(), "{name} is {found} and not {wanted}");
    }
    Ok(())
}

/// The value of a metric, regardless of its labels.
fn value<'a>(metrics: &'a str, name: &str) -> anyhow::Result<&'a str> {
    let is_it = |line: &&str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{']));
    let line = metrics.lines().find(is_it).with_context(|| format!("there is no {name} in\n{metrics}"))?;
    line.rsplit(' ').next().context("a metric has a value")
}

/// The exporter's metrics, or an error if it does not serve them yet.
fn scrape(port: u16) -> Result<String, String> {
    let ask = || {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(SCRAPE_WITHIN))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        std::io::Result::Ok(text)
    };
    match ask() {
        Ok(text) if text.contains("openstack_") => Ok(text),
        Ok(text) => Err(text),
        Err(error) => Err(error.to_string()),
    }
}

/// A child process that is killed on drop.
pub(super) struct ChildGuard(pub(super) Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // It may have exited already.
        let _gone = self.0.kill();
        let _status = self.0.wait();
    }
}
