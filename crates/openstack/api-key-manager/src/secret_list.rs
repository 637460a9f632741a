//! The filters and orders of the list of secrets.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use api::{Fault, Param, Parameters};
use key_manager::Secret;
use world::Wall;

use crate::list::{ACL_ONLY, LIMIT, ListQuery, MARKER, NAME, OFFSET};

const TIME_SYNTAX: &str = "ISO 8601 times, separated by commas. Each may begin with `gt:`, `gte:`, `lt:` or `lte:`.";
const SORT_SYNTAX: &str = "Different ones of `algorithm`, `bit_length`, `created`, `expiration`, `mode`, `name`, \
                           `secret_type`, `status` and `updated`, separated by commas. Each may end with `:asc` or `:desc`.";

pub(crate) struct SecretParams;

impl Parameters for SecretParams {
    const ALL: &'static [Param] = &[
        LIMIT,
        OFFSET,
        MARKER,
        NAME,
        ACL_ONLY,
        Param::new("alg", "Only those with this algorithm."),
        Param::new("mode", "Only those with this mode."),
        Param::new("bits", "Only those with this bit length."),
        Param::new("secret_type", "Only those of this type."),
        Param::new("created", TIME_SYNTAX),
        Param::new("updated", TIME_SYNTAX),
        Param::new("expiration", TIME_SYNTAX),
        Param::new("sort", SORT_SYNTAX),
    ];
}

/// Filters and sorts `all`.
pub(crate) fn select(query: &ListQuery, all: &mut Vec<Secret>) -> Result<(), Fault> {
    query.retain_matching(all, "alg", |secret| secret.attributes.algorithm.as_deref());
    query.retain_matching(all, "mode", |secret| secret.attributes.mode.as_deref());
    query.retain_matching(all, "secret_type", |secret| Some(secret.attributes.secret_type.name()));
    if let Some(bits) = query.find_number("bits").filter(|bits| *bits > 0) {
        all.retain(|secret| secret.attributes.bit_length.map(i64::from) == Some(bits));
    }
    retain_in_period(query, all, "created", |secret| Some(secret.header.created))?;
    retain_in_period(query, all, "updated", |secret| Some(secret.header.updated))?;
    retain_in_period(query, all, "expiration", |secret| secret.attributes.expires)?;
    query.find("sort").map_or(Ok(()), |order| sort(all, order))
}

fn refuse(name: &str, syntax: &str) -> Fault {
    Fault::bad_request(format!("URI provided invalid query string parameters. `{name}` expects: {syntax}"))
}

fn retain_in_period(
    query: &ListQuery,
    all: &mut Vec<Secret>,
    name: &str,
    read: fn(&Secret) -> Option<Wall>,
) -> Result<(), Fault> {
    if let Some(text) = query.find(name) {
        let period = parse_period(text).ok_or_else(|| refuse(name, TIME_SYNTAX))?;
        all.retain(|secret| read(secret).is_some_and(|time| period.contains(&time.as_secs())));
    }
    Ok(())
}

/// The seconds that meet all conditions. Responses show whole seconds, and a client must find a time that it was shown.
fn parse_period(text: &str) -> Option<RangeInclusive<u64>> {
    text.split(',').try_fold(0..=u64::MAX, |period, condition| {
        let condition = condition.trim();
        let operator = ["gt:", "gte:", "lt:", "lte:"].into_iter().find(|operator| condition.starts_with(*operator));
        let second = api::time::parse(&condition[operator.map_or(0, str::len)..])?.as_secs();
        let own = match operator {
            Some("gt:") => second + 1..=u64::MAX,
            Some("gte:") => second..=u64::MAX,
            Some("lt:") => 0..=second.saturating_sub(1),
            Some(_) => 0..=second,
            None => second..=second,
        };
        Some(*period.start().max(own.start())..=*period.end().min(own.end()))
    })
}

fn sort(all: &mut [Secret], order: &str) -> Result<(), Fault> {
    let mut seen = BTreeSet::new();
    // The sorts are stable, so the first key is applied last.
    for term in order.rsplit(',').map(str::trim) {
        let descending = term.strip_suffix(":desc");
        let key = descending.or(term.strip_suffix(":asc")).unwrap_or(term);
        let compare = find_comparison(key).filter(|_| seen.insert(key)).ok_or_else(|| refuse("sort", SORT_SYNTAX))?;
        all.sort_by(|one, other| if descending.is_some() { compare(other, one) } else { compare(one, other) });
    }
    Ok(())
}

fn find_comparison(key: &str) -> Option<fn(&Secret, &Secret) -> Ordering> {
    let compare: fn(&Secret, &Secret) -> Ordering = match key {
        "algorithm" => |a, b| a.attributes.algorithm.cmp(&b.attributes.algorithm),
        "bit_length" => |a, b| a.attributes.bit_length.cmp(&b.attributes.bit_length),
        "created" => |a, b| a.header.created.sort_key().cmp(&b.header.created.sort_key()),
        "expiration" => |a, b| a.attributes.expires.map(Wall::sort_key).cmp(&b.attributes.expires.map(Wall::sort_key)),
        "mode" => |a, b| a.attributes.mode.cmp(&b.attributes.mode),
        "name" => |a, b| a.header.name.cmp(&b.header.name),
        "secret_type" => |a, b| a.attributes.secret_type.name().cmp(b.attributes.secret_type.name()),
        "status" => |_, _| Ordering::Equal,
        "updated" => |a, b| a.header.updated.sort_key().cmp(&b.header.updated.sort_key()),
        _ => return None,
    };
    Some(compare)
}
