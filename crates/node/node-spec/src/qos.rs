//! The rules of the QoS policy of a port, a floating IP or a router's gateway.

use std::num::NonZeroU32;

use proto::agent::v1 as message;

use crate::message::{DecodeError, Result, decode_error};

/// The highest DSCP value: the field has six bits.
const DSCP_MAX: u8 = 63;

/// The shaping and marking of traffic. Directions are from the guest's point of view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortQos {
    /// The limit of the traffic to the guest.
    pub ingress: Option<BandwidthLimit>,
    /// The limit of the traffic from the guest.
    pub egress: Option<BandwidthLimit>,
    /// The DSCP mark of the guest's packets; `None`: they keep their own.
    pub dscp: Option<u8>,
}

/// A bandwidth limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BandwidthLimit {
    /// The rate in kilobits per second.
    pub kbps: NonZeroU32,
    /// The burst size in kilobits; 0: the default.
    pub burst_kbits: u32,
    /// The highest rate of a burst. It is not in messages: a node derives it from the guest's flavor.
    pub peak_kbps: Option<NonZeroU32>,
}

impl BandwidthLimit {
    /// `None` if the rate is 0, which means unlimited.
    pub fn new(kbps: u32, burst_kbits: u32) -> Option<BandwidthLimit> {
        Some(BandwidthLimit { kbps: NonZeroU32::new(kbps)?, burst_kbits, peak_kbps: None })
    }

    /// A limit that keeps both: the slower one, with bursts at no more than the other's rate.
    fn combine(self, other: BandwidthLimit) -> BandwidthLimit {
        let slower = if self.kbps <= other.kbps { self } else { other };
        let peaks = [self.peak_kbps, other.peak_kbps, Some(self.kbps.max(other.kbps))];
        BandwidthLimit { peak_kbps: peaks.into_iter().flatten().min(), ..slower }
    }
}

impl PortQos {
    /// These rules within the bandwidth limits of `bounds`.
    #[must_use]
    pub fn limit_to(self, bounds: PortQos) -> PortQos {
        PortQos {
            ingress: self.ingress.into_iter().chain(bounds.ingress).reduce(BandwidthLimit::combine),
            egress: self.egress.into_iter().chain(bounds.egress).reduce(BandwidthLimit::combine),
            dscp: self.dscp,
        }
    }
}

impl From<&PortQos> for message::PortQos {
    fn from(qos: &PortQos) -> message::PortQos {
        let limit = |it: BandwidthLimit| message::BandwidthLimit { kbps: it.kbps.get(), burst_kbits: it.burst_kbits };
        let (ingress, egress) = (qos.ingress.map(limit), qos.egress.map(limit));
        message::PortQos { ingress, egress, dscp: qos.dscp.map(u32::from) }
    }
}

impl TryFrom<message::PortQos> for PortQos {
    type Error = DecodeError;
    fn try_from(qos: message::PortQos) -> Result<PortQos> {
        let limit = |it: message::BandwidthLimit| BandwidthLimit::new(it.kbps, it.burst_kbits);
        let mark = |mark: u32| {
            let valid = u8::try_from(mark).ok().filter(|mark| *mark <= DSCP_MAX);
            valid.ok_or_else(|| decode_error(format!("{mark} is not a DSCP mark")))
        };
        let dscp = qos.dscp.map(mark).transpose()?;
        Ok(PortQos { ingress: qos.ingress.and_then(limit), egress: qos.egress.and_then(limit), dscp })
    }
}
