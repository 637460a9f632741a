//! The context that is sent with a call: deadline, trace, request id, and the subject and operation that it belongs to.
//!
//! `grpc-timeout` as gRPC defines it, `traceparent` as W3C Trace Context does, `x-openstack-request-id`,
//! `mainstay-subject` and `mainstay-work`.

use std::io::Write;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use telemetry::{Cx, SpanId, TraceId};

static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
static TRACE: HeaderName = HeaderName::from_static("traceparent");
static REQUEST: HeaderName = HeaderName::from_static("x-openstack-request-id");
static SUBJECT: HeaderName = HeaderName::from_static("mainstay-subject");
static OPERATION: HeaderName = HeaderName::from_static("mainstay-work");
/// Those above, and the format level.
const HEADERS_ADDED: usize = 6;
/// The usual size of all values.
const VALUES_BYTES: usize = 192;
/// The longest id that is accepted.
const ID_BYTES_MAX: usize = 64;

/// Writes `cx` into the headers of a call.
pub(crate) fn write(headers: &mut HeaderMap, cx: &Cx) {
    // All values share one allocation.
    let mut values = Vec::with_capacity(VALUES_BYTES);
    let micros = u64::try_from(cx.left().as_micros()).unwrap_or(u64::MAX).max(1);
    // gRPC allows eight digits; larger values need a coarser unit.
    let (number, unit) = match micros {
        0..100_000_000 => (micros, 'u'),
        100_000_000..100_000_000_000 => (micros / 1000, 'm'),
        _ => ((micros / 1_000_000).min(99_999_999), 'S'),
    };
    let _infallible = write!(values, "{number}{unit}");
    let timeout = 0..values.len();
    let _infallible = write!(values, "00-{}-{:016x}-01", cx.trace(), cx.span_id().0);
    let trace = timeout.end..values.len();
    let [request, subject, operation] = [cx.request().map(|id| &**id), cx.subject(), cx.operation()].map(|id| {
        let start = values.len();
        values.extend_from_slice(id?.as_bytes());
        Some(start..values.len())
    });
    let values = Bytes::from(values);
    headers.reserve(HEADERS_ADDED);
    let ranges = [
        (&TIMEOUT, Some(timeout)),
        (&TRACE, Some(trace)),
        (&REQUEST, request),
        (&SUBJECT, subject),
        (&OPERATION, operation),
    ];
    for (name, range) in ranges {
        if let Some(Ok(mut value)) = range.map(|range| HeaderValue::from_maybe_shared(values.slice(range))) {
            // HPACK then leaves it out of its table, where values that never repeat would only displace the others.
            value.set_sensitive(true);
            headers.insert(name, value);
        }
    }
}

/// The names of context headers that are in the HPACK table of one connection, as a bit set.
#[derive(Default)]
pub(crate) struct IndexedNames(AtomicU8);

impl IndexedNames {
    /// Lets HPACK index the first value of each name, so that later calls send the name as an index, not as text.
    pub(crate) fn index_new(&self, headers: &mut HeaderMap) {
        let indexed = self.0.load(Ordering::Relaxed);
        for (bit, name) in [&TIMEOUT, &TRACE, &REQUEST, &SUBJECT, &OPERATION].into_iter().enumerate() {
            if indexed & (1 << bit) == 0
                && let Some(value) = headers.get_mut(name)
            {
                value.set_sensitive(false);
                self.0.fetch_or(1 << bit, Ordering::Relaxed);
            }
        }
    }
}

/// The context that came with a call.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct CallContext<'a> {
    pub(crate) timeout: Option<Duration>,
    pub(crate) trace: Option<(TraceId, SpanId)>,
    pub(crate) request: Option<&'a str>,
    pub(crate) subject: Option<&'a str>,
    pub(crate) operation: Option<&'a str>,
}

/// Reads the context of a call; values that cannot be parsed count as absent.
pub(crate) fn read(headers: &HeaderMap) -> CallContext<'_> {
    let text = |name: &HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let id = |name: &HeaderName| text(name).filter(|id| id.len() <= ID_BYTES_MAX);
    CallContext {
        timeout: text(&TIMEOUT).and_then(parse_timeout),
        trace: text(&TRACE).and_then(parse_trace),
        request: id(&REQUEST),
        subject: id(&SUBJECT),
        operation: id(&OPERATION),
    }
}

fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if number.is_empty() || number.len() > 8 || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: u64 = number.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

fn parse_trace(text: &str) -> Option<(TraceId, SpanId)> {
    let mut parts = text.split('-');
    let (version, trace, span) = (parts.next()?, parts.next()?, parts.next()?);
    if version != "00" || trace.len() != 32 || span.len() != 16 {
        return None;
    }
    Some((TraceId(u128::from_str_radix(trace, 16).ok()?), SpanId(u64::from_str_radix(span, 16).ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_parse_as_grpc_says() {
        assert_eq!(parse_timeout("200000u"), Some(Duration::from_millis(200)));
        assert_eq!(parse_timeout("3S"), Some(Duration::from_secs(3)));
        for bad in ["", "u", "123456789u", "-1S", "1x", "1é"] {
            assert_eq!(parse_timeout(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn context_survives_the_headers() {
        world_sim::run(async {
            let world = world_sim::world();
            let (ring, timeout) = (telemetry::Ring::new(&world, "api/one"), Duration::from_secs(200));
            let (trace, span) = (TraceId((0xab << 120) + 0x1f), SpanId(0x0c0d));
            let cx = Cx::continued(&ring, trace, span, Some("req-1".into()), world.now() + timeout);
            let mut headers = HeaderMap::new();
            write(&mut headers, &cx.about(&"no\nheader").within(&"boot"));
            assert_eq!(headers[&TRACE], format!("00-{trace}-0000000000000c0d-01").as_str());
            let (timeout, trace) = (Some(timeout), Some((trace, span)));
            let expected =
                CallContext { timeout, trace, request: Some("req-1"), subject: None, operation: Some("boot") };
            assert_eq!(read(&headers), expected);
        });
    }

    #[test]
    fn malformed_traceparent_is_ignored() {
        let good = "00-0000000000000000000000000000002a-0000000000000007-01";
        assert_eq!(parse_trace(good), Some((TraceId(42), SpanId(7))));
        for bad in ["", "00-2a-7-01", "01-0000000000000000000000000000002a-0000000000000007-01"] {
            assert_eq!(parse_trace(bad), None, "{bad:?}");
        }
    }
}
