//! The limits that a flavor puts on a guest's vCPUs, disks, NICs and RNG, under the names of Nova's extra specs.
//!
//! The values have libvirt's units. The accessors convert them, and clamp them to the ranges of QEMU and the kernel.

use std::collections::BTreeMap;

use super::Properties;
use super::devices::{PropertyError, parse_amount};
use crate::qos::{BandwidthLimit, PortQos};

const CPU_QUOTA: &str = "quota:cpu_quota";
/// The kernel's default period, and its bounds. The lower one applies to the quota too.
const CPU_PERIOD_US: u64 = 100_000;
const CPU_TIME_US_MIN: u64 = 1000;
const CPU_PERIOD_US_MAX: u64 = 1_000_000;
/// libvirt's default.
const RNG_PERIOD_MS: u64 = 1000;
/// The size of a request by Linux's virtio-rng driver.
const RNG_BUFFER_BYTES: u64 = 64;
/// The highest rate of QEMU's disk throttle.
const DISK_RATE_MAX: u64 = 1_000_000_000_000_000;

/// A guest's limits. 0 means no limit, and is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlavorLimits(BTreeMap<&'static str, u64>);

/// The CPU time of each vCPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CpuQuota {
    /// The microseconds that it may run in each period.
    pub quota_us: u64,
    /// The period in microseconds.
    pub period_us: u64,
}

/// The entropy that a guest may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RngRate {
    /// The bytes in each period.
    pub bytes: u64,
    /// The period in milliseconds.
    pub period_ms: u32,
}

/// The bytes or requests per second of one disk; 0: no limit. With a total, the other two are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskRates {
    /// Of reads and writes together.
    pub total: u64,
    /// Of reads.
    pub read: u64,
    /// Of writes.
    pub write: u64,
}

impl FlavorLimits {
    /// Its properties' names.
    pub const PROPERTIES: [&str; 17] = [
        "hw_rng:rate_bytes",
        "hw_rng:rate_period",
        "quota:cpu_period",
        CPU_QUOTA,
        "quota:cpu_shares",
        "quota:disk_read_bytes_sec",
        "quota:disk_read_iops_sec",
        "quota:disk_total_bytes_sec",
        "quota:disk_total_iops_sec",
        "quota:disk_write_bytes_sec",
        "quota:disk_write_iops_sec",
        "quota:vif_inbound_average",
        "quota:vif_inbound_burst",
        "quota:vif_inbound_peak",
        "quota:vif_outbound_average",
        "quota:vif_outbound_burst",
        "quota:vif_outbound_peak",
    ];

    /// The limits among a guest's hardware properties.
    pub fn of(hardware: &Properties) -> FlavorLimits {
        let mut limits = FlavorLimits::default();
        for (key, value) in hardware {
            // A guest with a malformed limit is refused when it starts.
            let _other_hardware = limits.set(key, value);
        }
        limits
    }

    /// Applies one of its properties.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), PropertyError> {
        let key = Self::PROPERTIES.into_iter().find(|name| *name == key).ok_or(PropertyError::Unknown)?;
        let amount = match value.strip_prefix('-') {
            // A negative quota means unlimited.
            Some(digits) if key == CPU_QUOTA => parse_amount(digits).map(|_| 0)?,
            Some(_) | None => parse_amount(value)?,
        };
        if amount > 0 {
            self.0.insert(key, amount);
        }
        Ok(())
    }

    /// Its properties.
    pub fn properties(&self) -> impl Iterator<Item = (String, String)> {
        self.0.iter().map(|(key, amount)| ((*key).to_owned(), amount.to_string()))
    }

    /// The guest's CPU weight, on the scale of cgroup v1.
    pub fn cpu_shares(&self) -> Option<u64> {
        self.get("quota:cpu_shares")
    }

    /// The CPU time of each vCPU, if that is less than a thread can use.
    pub fn cpu_quota(&self) -> Option<CpuQuota> {
        let quota_us = self.get(CPU_QUOTA)?.max(CPU_TIME_US_MIN);
        let period_us = self.get("quota:cpu_period").unwrap_or(CPU_PERIOD_US).clamp(CPU_TIME_US_MIN, CPU_PERIOD_US_MAX);
        (quota_us < period_us).then_some(CpuQuota { quota_us, period_us })
    }

    /// The rate of the RNG.
    pub fn rng(&self) -> Option<RngRate> {
        let requested = u64::from(saturate(self.get("hw_rng:rate_bytes")?));
        let period_ms = self.get("hw_rng:rate_period").unwrap_or(RNG_PERIOD_MS);
        // Linux 6.1 stops reading for good after a partly filled buffer. So it gets whole ones, in a longer period.
        let bytes = requested.next_multiple_of(RNG_BUFFER_BYTES);
        Some(RngRate { bytes, period_ms: saturate(period_ms.saturating_mul(bytes) / requested) })
    }

    /// The throughput of each of the guest's own disks.
    pub fn disk_bytes(&self) -> DiskRates {
        self.disk_rates("bytes")
    }

    /// The IOPS of each of them.
    pub fn disk_requests(&self) -> DiskRates {
        self.disk_rates("iops")
    }

    /// The limits of each NIC.
    pub fn nics(&self) -> Option<PortQos> {
        // An agent asks this for every guest, and most have no limits.
        if self.0.is_empty() {
            return None;
        }
        let qos = PortQos { ingress: self.bandwidth("inbound"), egress: self.bandwidth("outbound"), dscp: None };
        (qos != PortQos::default()).then_some(qos)
    }

    fn disk_rates(&self, unit: &str) -> DiskRates {
        let rate =
            |direction: &str| self.get(&format!("quota:disk_{direction}_{unit}_sec")).map(|it| it.min(DISK_RATE_MAX));
        let Some(total) = rate("total") else {
            return DiskRates { total: 0, read: rate("read").unwrap_or(0), write: rate("write").unwrap_or(0) };
        };
        // QEMU refuses a total beside the limit of a direction. Each replacement exceeds none of the three limits, and
        // allows at least half of each.
        let read = rate("read").unwrap_or(total).min(total);
        let write = rate("write").unwrap_or(total).min(total);
        let lower = read.min(write);
        if lower > total / 2 {
            return DiskRates { total: lower, read: 0, write: 0 };
        }
        DiskRates { total: 0, read: read.min(total - lower), write: write.min(total - lower) }
    }

    /// libvirt passes the values to `tc`, where a rate counts 1,000 bytes per second and a size 1,024 bytes.
    fn bandwidth(&self, direction: &str) -> Option<BandwidthLimit> {
        let amount = |name: &str| self.get(&format!("quota:vif_{direction}_{name}")).unwrap_or(0);
        let kbps = |name: &str| saturate(amount(name).saturating_mul(8));
        let burst_kbits = saturate(amount("burst").saturating_mul(1024) / 125);
        Some(BandwidthLimit {
            peak_kbps: kbps("peak").try_into().ok(),
            ..BandwidthLimit::new(kbps("average"), burst_kbits)?
        })
    }

    fn get(&self, key: &str) -> Option<u64> {
        self.0.get(key).copied()
    }
}

fn saturate(amount: u64) -> u32 {
    u32::try_from(amount).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(prefix: &str, text: &str) -> FlavorLimits {
        let mut limits = FlavorLimits::default();
        for (key, value) in text.split(' ').map(|pair| pair.split_once('=').unwrap()) {
            limits.set(&format!("{prefix}{key}"), value).unwrap();
        }
        limits
    }

    #[test]
    fn cpu_quota_stays_within_the_kernels_bounds() {
        for (text, expected) in [
            ("quota=10000 period=20000", Some((10_000, 20_000))),
            ("quota=1 period=0", Some((1000, 100_000))),
            ("quota=5000 period=9000000", Some((5000, 1_000_000))),
            ("quota=-1", None),
            ("quota=18446744073709551616", None),
            ("period=20000", None),
        ] {
            assert_eq!(parse("quota:cpu_", text).cpu_quota().map(|it| (it.quota_us, it.period_us)), expected, "{text}");
        }
    }

    #[test]
    fn disk_total_beside_a_direction_exceeds_neither() {
        for (text, [total, read, write]) in [
            ("read_iops_sec=5 total_bytes_sec=9", [0, 5, 0]),
            ("total_iops_sec=9 read_iops_sec=20", [9, 0, 0]),
            ("total_iops_sec=9 write_iops_sec=3", [0, 6, 3]),
            ("total_iops_sec=9 read_iops_sec=4 write_iops_sec=5", [0, 4, 5]),
            ("total_iops_sec=9 read_iops_sec=8 write_iops_sec=7", [7, 0, 0]),
            ("total_iops_sec=1 write_iops_sec=1", [1, 0, 0]),
            ("total_iops_sec=9223372036854775807", [DISK_RATE_MAX, 0, 0]),
        ] {
            assert_eq!(parse("quota:disk_", text).disk_requests(), DiskRates { total, read, write }, "{text}");
        }
    }

    #[test]
    fn nic_limits_are_converted_from_kilobytes() {
        let qos = parse("quota:vif_", "inbound_average=100 inbound_peak=200 inbound_burst=125 outbound_peak=7")
            .nics()
            .unwrap();
        let limit = qos.ingress.unwrap();
        assert_eq!([limit.kbps.get(), limit.peak_kbps.unwrap().get(), limit.burst_kbits], [800, 1600, 1024]);
        assert_eq!(qos.egress, None);
    }
}
