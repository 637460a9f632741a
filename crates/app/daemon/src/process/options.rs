//! Command line options for processes.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::ValueEnum;
use clap::builder::PossibleValuesParser;

use crate::flag_values::{parse_gib, parse_mib};

/// The URL and certificate of the public API.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct PublicOptions {
    /// The URL at which clients reach the public API, https://HOST:PORT, for example that of a load balancer. The certificate
    /// includes its host.
    #[arg(long, value_parser = public_url)]
    pub public_url: Option<String>,
    /// Your own certificate for the API and the console, with its intermediates. It is reloaded when it changes [default: a
    /// certificate of the cell's CA].
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert [default: the key in that file].
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The root certificate of --tls-cert, if this host does not trust it. The chain must end there, and clouds.yaml trusts it.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_ca: Option<PathBuf>,
}

impl PublicOptions {
    /// The same options for another process, which may have another working directory.
    pub fn arguments(&self) -> std::io::Result<Vec<OsString>> {
        let mut words: Vec<OsString> = Vec::new();
        words.extend(self.public_url.iter().flat_map(|url| ["--public-url".into(), url.into()]));
        for (option, file) in [("--tls-cert", &self.tls_cert), ("--tls-key", &self.tls_key), ("--tls-ca", &self.tls_ca)]
        {
            if let Some(file) = file {
                // Symbolic links stay: a renewal may point them elsewhere.
                words.extend([option.into(), std::path::absolute(file)?.into()]);
            }
        }
        Ok(words)
    }
}

/// Parses a URL without a path.
fn public_url(text: &str) -> Result<String, String> {
    let url = text.trim_end_matches('/');
    let rest = url.strip_prefix("https://").filter(|rest| !rest.is_empty() && !rest.contains('/'));
    rest.map(|_| url.to_owned()).ok_or_else(|| format!("{text:?} is not of the form https://HOST:PORT"))
}

/// Where a process reports metrics and traces.
#[derive(Clone, Debug, clap::Args)]
pub struct TelemetryOptions {
    /// The address for Prometheus metrics, on loopback. Port 0 picks a free one, which `mainstay status` shows.
    #[arg(long, default_value = "127.0.0.1:0")]
    pub metrics_listen: SocketAddr,
    /// The address for Prometheus metrics and service discovery over TLS, for the clients of `mainstay monitoring add`
    /// [default: a free port at the RPC address].
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub metrics_tls_listen: Option<SocketAddr>,
    /// An OpenTelemetry collector for traces (OTLP over HTTP), as http://HOST:PORT or https://HOST:PORT.
    #[arg(long, env = "OTEL_EXPORTER_OTLP_ENDPOINT")]
    pub otlp_endpoint: Option<String>,
    /// The certificate authority (PEM) of an https collector.
    #[arg(long, env = "OTEL_EXPORTER_OTLP_CERTIFICATE")]
    pub otlp_ca: Option<PathBuf>,
}

/// Whether events are published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BusKind {
    /// Publish them to subscribers.
    On,
    /// Drop them. Nothing else changes.
    Drop,
}

/// Where events are published.
#[derive(Clone, Debug, clap::Args)]
pub struct EventOptions {
    /// Whether events are published.
    #[arg(long, value_enum, env = "MAINSTAY_BUS", default_value = "on")]
    pub bus: BusKind,
    /// NATS servers for events. The first that answers is used, with mutual TLS under the cell's certificate authority.
    #[arg(long, env = "MAINSTAY_NATS", value_delimiter = ',', value_name = "[nats://]HOST:PORT")]
    pub nats: Vec<String>,
}

/// Options for the vCPUs of guests.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct CpuOptions {
    /// How CPUs are virtualized. `auto` uses KVM if a test guest runs with it.
    #[arg(long, env = "MAINSTAY_ACCELERATION", default_value = "auto")]
    pub acceleration: Acceleration,
    /// The CPU model of new guests, as QEMU names it [default: the best model that all nodes share].
    /// `host` is the fastest, but ties guests to nodes with the same
    /// CPU. Guests keep the model of their first start.
    #[arg(long, alias = "processor", env = "MAINSTAY_PROCESSOR", value_parser = cpu_model)]
    pub cpu_model: Option<String>,
    /// CPU flags against speculative execution attacks that guests do not get on this node. Name those that other nodes lack, so
    /// that guests can migrate live to them.
    #[arg(long, value_name = "FLAG", value_delimiter = ',', value_parser = PossibleValuesParser::new(driver_qemu::MITIGATION_FLAGS))]
    pub withhold_cpu_flags: Vec<String>,
}

fn cpu_model(text: &str) -> Result<String, String> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let named = !text.is_empty() && text.bytes().all(plain);
    named.then(|| text.to_owned()).ok_or_else(|| "a name that `qemu-system-x86_64 -cpu help` lists, or host".to_owned())
}

/// How CPUs are virtualized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Acceleration {
    /// KVM if a test guest runs with it, else emulation.
    #[default]
    Auto,
    /// KVM, without a test.
    Kvm,
    /// Emulation: slow, works everywhere.
    Tcg,
}

/// A node's share of its machine.
#[derive(Clone, Debug, clap::Args)]
pub struct MachineShare {
    /// The number of nodes that share the machine equally.
    #[arg(long, alias = "parts", default_value = "1")]
    pub nodes_per_machine: NonZeroU32,
    /// vCPUs for guests, instead of an equal share.
    #[arg(long)]
    pub vcpus: Option<u32>,
    /// Memory for guests in MiB, instead of an equal share.
    #[arg(long, value_parser = parse_mib)]
    pub memory_mib: Option<u64>,
    /// Disk for guests in GiB, instead of an equal share.
    #[arg(long, value_parser = parse_gib)]
    pub disk_gib: Option<u64>,
    /// The machine's CPUs for servers with `hw:cpu_policy=dedicated`, such as 2-7,10. Other guests do not use them.
    #[arg(long, env = "MAINSTAY_DEDICATED_CPUS", value_name = "CPUS")]
    pub dedicated_cpus: Option<driver::numa::CpuSet>,
    /// Memory in MiB for the machine itself and the overhead of QEMU. Default: a tenth, and at least 512.
    #[arg(long, env = "MAINSTAY_RESERVED_MEMORY_MIB", conflicts_with = "memory_mib", value_parser = parse_mib)]
    pub reserved_memory_mib: Option<u64>,
}
