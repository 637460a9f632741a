//! Server traffic: on one host, across hosts, through routers, and to and from external networks.
//!
//! Hosts are network namespaces on one link, with networks created by the agent's own code ([`node_net::lab`]). Each
//! path has a baseline of bare kernel devices without our rules. The two are measured alternately, so that noise
//! affects both.

mod bare;
mod ours;
mod traffic;

use std::time::Duration;

use clap::ValueEnum;
use traffic::TrafficPath;

use crate::Settings;
use crate::stats::{median, quantile};
use crate::table::{Aim, Row};

/// The MTU that fits a 1,500-byte link with VXLAN encapsulation.
const MTU: u16 = 1450;
/// The same with VXLAN and WireGuard.
const ENCRYPTED_MTU: u16 = 1350;

const ROUNDS: usize = 4;
/// Number of parallel connections in the multi-connection test.
const SEVERAL: usize = 4;
/// Target share of the baseline's throughput.
const SHARE: f64 = 0.9;
/// Maximum round-trip time on top of the baseline's.
const ADDED_US: f64 = 100.0;
/// Pause between measurements, so that an interrupt of this run is handled.
const PAUSE: Duration = Duration::from_millis(20);

/// A kind of traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Traffic {
    /// One TCP connection.
    Stream,
    /// Several TCP connections.
    Streams,
    /// UDP datagrams of 64 bytes.
    SmallPackets,
    /// One small message at a time, and its echo.
    RoundTrips,
}

/// One of our paths and its baseline.
struct Pair {
    label: &'static str,
    peer: &'static str,
    ours: TrafficPath,
    bare: TrafficPath,
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let kinds = if settings.traffic.is_empty() { Traffic::value_variants() } else { &settings.traffic };
    let mut rows = Vec::new();
    let pair = |label, peer, ours, bare| Pair { label, peer, ours, bare };
    rows.extend(pair("one host", "two namespaces on a bridge", ours::near(), bare::near()).measure(kinds).await?);
    let plain = "VXLAN between two bridges";
    rows.extend(pair("two hosts", plain, ours::across(MTU), bare::across(MTU)).measure(kinds).await?);
    rows.extend(pair("two hosts, MTU 1,500", plain, ours::across(1500), bare::across(MTU)).measure(kinds).await?);
    let routed = "VXLAN and routes";
    rows.extend(pair("two networks of two hosts", routed, ours::routed(MTU), bare::routed(MTU)).measure(kinds).await?);
    let bridged = "a guest on the host's bridge";
    rows.extend(pair("provider network", bridged, ours::provider(), bare::provider()).measure(kinds).await?);
    let outside = "a host that forwards";
    rows.extend(
        pair("floating IP, from outside", outside, ours::floating(), bare::from_outside()).measure(kinds).await?,
    );
    rows.extend(pair("SNAT, to outside", outside, ours::snat(), bare::to_outside()).measure(kinds).await?);
    match bare::encrypted(ENCRYPTED_MTU) {
        Some(bare) => {
            let peer = "VXLAN in WireGuard";
            rows.extend(pair("two hosts, encrypted", peer, ours::encrypted(ENCRYPTED_MTU), bare).measure(kinds).await?);
        }
        None => eprintln!("    encrypted paths are not measured: neither the kernel nor `wireguard-go` has WireGuard"),
    }
    Ok(rows)
}

/// The results of both paths in each round.
#[derive(Default)]
struct Samples {
    ours: Vec<f64>,
    bare: Vec<f64>,
}

impl Samples {
    fn add(&mut self, [ours, bare]: [f64; 2]) {
        self.ours.push(ours);
        self.bare.push(bare);
    }

    /// Our median compared with the baseline's.
    fn beside(&self) -> String {
        format!("{:.0} µs against {:.0} µs", median(&self.ours), median(&self.bare))
    }
}

impl Pair {
    async fn measure(self, kinds: &[Traffic]) -> anyhow::Result<Vec<Row>> {
        let mut rows = Vec::new();
        for kind in kinds {
            rows.push(match kind {
                Traffic::Stream => self.measure_rate("one connection", "Gbit/s", |path| path.stream(1)).await?,
                Traffic::Streams => {
                    self.measure_rate(&format!("{SEVERAL} connections"), "Gbit/s", |path| path.stream(SEVERAL)).await?
                }
                Traffic::SmallPackets => self.measure_rate("small packets", "/s", TrafficPath::packets).await?,
                Traffic::RoundTrips => self.measure_round_trips().await?,
            });
        }
        Ok(rows)
    }

    async fn measure_rate(
        &self,
        label: &str,
        unit: &'static str,
        send: fn(&TrafficPath) -> anyhow::Result<f64>,
    ) -> anyhow::Result<Row> {
        let mut samples = Samples::default();
        for _ in 0..ROUNDS {
            samples.add(self.alternately(send).await?);
        }
        let row = Row::new(format!("{}: {label}", self.label), median(&samples.ours), unit);
        Ok(row.aim(Aim::OfPeer(SHARE)).peer(&samples.ours, &samples.bare).against(self.peer))
    }

    async fn measure_round_trips(&self) -> anyhow::Result<Row> {
        let mut half = Samples::default();
        let mut most = Samples::default();
        for _ in 0..ROUNDS {
            let [mut ours, mut bare] = self.alternately(TrafficPath::round_trips).await?;
            half.add([quantile(&mut ours, 0.5), quantile(&mut bare, 0.5)]);
            most.add([quantile(&mut ours, 0.99), quantile(&mut bare, 0.99)]);
        }
        let added: Vec<f64> = half.ours.iter().zip(&half.bare).map(|(ours, bare)| ours - bare).collect();
        Ok(Row::new(format!("{}: added to a round trip", self.label), median(&added), "µs")
            .aim(Aim::AtMost(ADDED_US))
            .against(format!("median {}, p99 {}", half.beside(), most.beside())))
    }

    /// Measures the bare path and then ours; ours is the first result.
    async fn alternately<T>(&self, measure: impl Fn(&TrafficPath) -> anyhow::Result<T>) -> anyhow::Result<[T; 2]> {
        let bare = measure(&self.bare)?;
        tokio::time::sleep(PAUSE).await;
        let ours = measure(&self.ours)?;
        tokio::time::sleep(PAUSE).await;
        Ok([ours, bare])
    }
}
