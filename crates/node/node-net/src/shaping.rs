//! Bandwidth limits of ports: token bucket filters (TBF), which delay packets before they drop them.
//!
//! Traffic to a guest is shaped on its tap. Traffic from it is redirected through an IFB device and shaped there. Each
//! port with a limit has such a device, and no other port does. The device is created first and deleted last, and its
//! alias records the applied limits, so that a restarted agent finds incomplete changes and repeats no others.

use std::collections::BTreeMap;

use driver::PortState;
use driver::qos::BandwidthLimit;

use crate::error::NetError;
use crate::names::{self, digest};
use crate::plan::Plan;
use crate::programs;
use crate::rtnetlink::Setting::{Alias, Up};
use crate::rtnetlink::{self, Change, Link, LinkType, Links};

/// The first letter of an IFB device's name. The rest is that of its tap.
const PREFIX: char = 'q';
/// The alias of an IFB device while the limits change.
pub(crate) const CHANGING: &str = "changing";
/// The smallest bucket: it holds the largest frame.
const BURST_BYTES_MIN: u64 = 16 * 1024;
const BURST_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The smallest queue: it holds two segmentation offload packets.
const QUEUE_BYTES_MIN: u64 = 128 * 1024;
const QUEUE_BYTES_MAX: u64 = 16 * 1024 * 1024;

fn ifb_of(tap: &str) -> String {
    format!("{PREFIX}{}", tap.get(1..).unwrap_or_default())
}

/// The limits of the traffic to and from the guest, if it has any.
fn limits(port: &PortState) -> Option<[Option<BandwidthLimit>; 2]> {
    port.qos.as_ref().map(|qos| [qos.ingress, qos.egress]).filter(|limits| *limits != [None, None])
}

/// Whether a port gets an IFB device with its tap.
pub(crate) fn has_limits(port: &PortState) -> bool {
    limits(port).is_some()
}

fn bytes_in(limit: BandwidthLimit, milliseconds: u64) -> u64 {
    u64::from(limit.kbps.get()) * milliseconds / 8
}

/// The size of a limit's token bucket. It holds 20 ms of traffic by default.
pub(crate) fn burst_bytes(limit: BandwidthLimit) -> u64 {
    let requested = if limit.burst_kbits == 0 { bytes_in(limit, 20) } else { u64::from(limit.burst_kbits) * 125 };
    // The timer cannot sustain the rate with a smaller bucket, and the kernel cannot represent a much larger one.
    requested.clamp(bytes_in(limit, 1), bytes_in(limit, 60_000)).clamp(BURST_BYTES_MIN, BURST_BYTES_MAX)
}

/// The size of a limit's queue. It holds 50 ms of traffic.
pub(crate) fn queue_bytes(limit: BandwidthLimit) -> u64 {
    bytes_in(limit, 50).clamp(QUEUE_BYTES_MIN, QUEUE_BYTES_MAX)
}

/// The parameters of a TBF.
fn tbf(limit: BandwidthLimit) -> String {
    let burst = burst_bytes(limit);
    let queue = queue_bytes(limit);
    let rate = limit.kbps;
    // A second bucket, of 20 ms at the peak rate, paces the bursts.
    let peak_bucket =
        limit.peak_kbps.map_or(burst, |peak| (u64::from(peak.max(rate).get()) * 20 / 8).max(BURST_BYTES_MIN));
    match limit.peak_kbps.filter(|peak| *peak > rate && peak_bucket < burst) {
        Some(peak) => format!("tbf rate {rate}kbit burst {burst} limit {queue} peakrate {peak}kbit mtu {peak_bucket}"),
        // The kernel refuses a peak at or below the rate. Such a peak allows no burst.
        None => format!("tbf rate {rate}kbit burst {} limit {queue}", burst.min(peak_bucket)),
    }
}

/// The `tc` commands that lead from any state to these limits. A qdisc is replaced before it is deleted, since deleting
/// an absent one fails.
fn commands(tap: &str, [ingress, egress]: [Option<BandwidthLimit>; 2]) -> String {
    let (root, ifb) = (format!("qdisc replace dev {tap} root handle 1:"), ifb_of(tap));
    let to_guest = match ingress {
        Some(limit) => format!("{root} {}", tbf(limit)),
        None => format!("{root} tbf rate 1tbit burst 128mb limit 16mb\nqdisc del dev {tap} root"),
    };
    let from_guest = match egress {
        Some(limit) => format!(
            "qdisc replace dev {ifb} root handle 1: {}\nfilter replace dev {tap} parent ffff: protocol all prio 1 \
             handle 800::800 u32 match u32 0 0 action mirred egress redirect dev {ifb}",
            tbf(limit)
        ),
        None => format!("qdisc del dev {tap} ingress"),
    };
    format!("{to_guest}\nqdisc replace dev {tap} handle ffff: ingress\n{from_guest}\n")
}

/// Applies a port's limits to its tap. `ifb` is its IFB device, if that exists.
fn apply(namespace: &str, port: &PortState, tap: &Link, ifb: Option<&Link>) -> Result<(), NetError> {
    let limits = limits(port);
    if limits.is_none() && ifb.is_none() {
        return Ok(());
    }
    let tap_name = names::tap(port.id);
    let (name, commands) = (ifb_of(&tap_name), commands(&tap_name, limits.unwrap_or_default()));
    // A new tap has none of its predecessor's qdiscs.
    let record = format!("{} {}", tap.index, digest(&commands));
    if ifb.is_some_and(|ifb| ifb.alias.as_ref() == Some(&record)) {
        return Ok(());
    }
    let create = ifb.is_none().then(|| Change::AddLink(&name, Vec::new(), LinkType::Ifb));
    let begin: Vec<_> =
        create.into_iter().chain([Change::SetLink(&name, vec![Alias(CHANGING.to_owned()), Up])]).collect();
    rtnetlink::apply(Some(namespace), &begin)?;
    programs::run(Some(namespace), "tc", &["-batch", "-"], &commands)?;
    let end = if limits.is_some() { Change::SetLink(&name, vec![Alias(record)]) } else { Change::DeleteLink(&name) };
    rtnetlink::apply(Some(namespace), &[end])
}

/// Applies the limits of all ports with a tap among `found`, and removes the IFB devices whose tap is gone.
pub(crate) fn ensure(namespace: &str, plan: &Plan<'_>, found: &Links) -> Result<(), NetError> {
    let ifbs = found.iter().filter(|(name, _)| name.len() == 15 && name.starts_with(PREFIX));
    let by_tap: BTreeMap<String, (&String, &Link)> =
        ifbs.map(|(name, link)| (name.replacen(PREFIX, "t", 1), (name, link))).collect();
    for port in &plan.ports {
        if let Some(tap) = found.get(&port.tap) {
            apply(namespace, port.state, tap, by_tap.get(&port.tap).map(|(_, link)| *link))?;
        }
    }
    let orphans = by_tap.iter().filter(|(tap, _)| !found.contains_key(*tap));
    rtnetlink::apply(Some(namespace), &orphans.map(|(_, (name, _))| Change::DeleteLink(name)).collect::<Vec<_>>())
}

/// Applies a port's limits to a tap that may be new.
pub(crate) fn plug(namespace: &str, port: &PortState) -> Result<(), NetError> {
    if !has_limits(port) {
        return Ok(());
    }
    let name = names::tap(port.id);
    let Some(tap) = rtnetlink::link(Some(namespace), &name)? else { return Ok(()) };
    update(namespace, port, &tap)
}

/// Applies or removes the limits of a port with this tap.
pub(crate) fn update(namespace: &str, port: &PortState, tap: &Link) -> Result<(), NetError> {
    let ifb = rtnetlink::link(Some(namespace), &ifb_of(&names::tap(port.id)))?;
    apply(namespace, port, tap, ifb.as_ref())
}

/// Removes the IFB device of a deleted tap, if any.
pub(crate) fn unplug(namespace: &str, tap: &str) -> Result<(), NetError> {
    let name = ifb_of(tap);
    let found = rtnetlink::link(Some(namespace), &name)?;
    rtnetlink::apply(Some(namespace), found.map(|_| Change::DeleteLink(&name)).as_slice())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_and_queue_stay_within_the_kernels_bounds() {
        for (kbps, burst_kbits, expected) in [
            (100_000, 0, "tbf rate 100000kbit burst 250000 limit 625000"),
            (100_000, 8000, "tbf rate 100000kbit burst 1000000 limit 625000"),
            (1_000_000, 1, "tbf rate 1000000kbit burst 125000 limit 6250000"),
            (1, u32::MAX, "tbf rate 1kbit burst 16384 limit 131072"),
            (u32::MAX, 0, "tbf rate 4294967295kbit burst 268435456 limit 16777216"),
        ] {
            assert_eq!(tbf(BandwidthLimit::new(kbps, burst_kbits).unwrap()), expected);
        }
    }

    #[test]
    fn peak_rate_paces_a_burst() {
        let with_peak = |kbps: u32| {
            tbf(BandwidthLimit { peak_kbps: kbps.try_into().ok(), ..BandwidthLimit::new(8000, 8000).unwrap() })
        };
        assert_eq!(with_peak(16_000), "tbf rate 8000kbit burst 1000000 limit 131072 peakrate 16000kbit mtu 40000");
        assert_eq!(with_peak(1), "tbf rate 8000kbit burst 20000 limit 131072");
        assert_eq!(with_peak(u32::MAX), with_peak(0));
    }
}
