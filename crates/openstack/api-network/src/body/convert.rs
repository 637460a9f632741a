//! Converts the spellings that Neutron accepts to those of the schemas. Any other value is left for validation.

use std::net::IpAddr;

use api::schema::{Object, Schema};
use ipnet::IpNet;
use networks::Mac;
use serde_json::{Map, Value};

/// The attributes for which an empty value of any type means null.
const BLANK_IS_NULL: [&str; 5] =
    ["allocation_pools", "dns_nameservers", "service_types", "external_gateway_info", "remote_ip_prefix"];
/// The hexadecimal digits of a MAC address.
const MAC_DIGITS: usize = 12;

/// Converts a whole body, and removes the unknown members of its outermost object.
pub(super) fn convert_body(body: &mut Value, schema: &Schema) {
    let Value::Object(members) = body else { return };
    let object: &Object = if let Schema::OneOrMany(one, many) = schema {
        match many.known.first().and_then(|plural| members.get_mut(plural.name)) {
            Some(items) => {
                items.as_array_mut().into_iter().flatten().for_each(|item| unwrap_item(item, one));
                many
            }
            None => one,
        }
    } else if let Schema::Object(object) = schema {
        object
    } else {
        return;
    };
    members.retain(|name, _| object.known.iter().any(|known| known.name == name));
    convert_members(members, object);
}

/// An item of a bulk request may be the whole body of a `single` one.
fn unwrap_item(item: &mut Value, single: &Object) {
    if let Some(inner) = single.known.first().and_then(|wrapper| item.get_mut(wrapper.name)).map(Value::take) {
        *item = inner;
    }
}

fn convert_members(members: &mut Map<String, Value>, object: &Object) {
    // An empty owner selects the default.
    members.retain(|name, value| !(matches!(name.as_str(), "project_id" | "tenant_id") && *value == ""));
    for known in object.known {
        let Some(value) = members.get_mut(known.name) else { continue };
        if BLANK_IS_NULL.contains(&known.name) && is_blank(value) {
            *value = Value::Null;
        } else if let Some(text) = value.as_str().and_then(|text| convert_text(known.name, text)) {
            *value = Value::String(text);
        } else {
            convert_value(value, &known.schema);
        }
    }
}

fn convert_value(value: &mut Value, schema: &Schema) {
    match (schema, value) {
        (Schema::Nullable(inner) | Schema::OrBlank(inner), value) => convert_value(value, inner),
        (Schema::List(inner, ..), Value::Array(items)) => items.iter_mut().for_each(|item| convert_value(item, inner)),
        (Schema::Object(object), Value::Object(members)) => convert_members(members, object),
        (Schema::LenientBool, Value::String(text)) => *text = text.trim().to_owned(),
        (Schema::Count(..), value) => {
            if let Some(number) = parse_integer(value) {
                *value = Value::from(number);
            }
        }
        _ => {}
    }
}

fn convert_text(attribute: &str, text: &str) -> Option<String> {
    match attribute {
        "mac_address" => parse_mac(text).map(|mac| mac.to_string()),
        "cidr" | "remote_ip_prefix" => parse_without_length(text).map(|range| range.to_string()),
        "dns_name" | "dns_domain" => Some(text.to_ascii_lowercase()),
        _ => None,
    }
}

fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
    }
}

/// Parses an integer as Python's `int` does, which drops a fraction.
pub(crate) fn parse_integer(value: &Value) -> Option<i64> {
    match value {
        Value::Bool(flag) => Some(i64::from(*flag)),
        // The cast saturates, and such a value is out of every range.
        Value::Number(number) => number.as_i64().or_else(|| number.as_f64().map(|number| number as i64)),
        Value::String(text) => text.trim().parse().ok(),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Parses a MAC address in one, two, three or six groups. Those of the last two forms may omit leading zeros.
pub(crate) fn parse_mac(text: &str) -> Option<Mac> {
    let groups: Vec<&str> = text.splitn(7, [':', '-', '.']).collect();
    let width = MAC_DIGITS / groups.len();
    let lengths = match groups.len() {
        1 | 2 => width..=width,
        3 | 6 => 1..=width,
        _ => return None,
    };
    let is_valid = |group: &&str| lengths.contains(&group.len()) && group.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !groups.iter().all(is_valid) {
        return None;
    }
    let digits = groups.iter().map(|group| format!("{group:0>width$}")).collect::<Vec<_>>().concat();
    let pairs: Vec<&str> = (0..MAC_DIGITS).step_by(2).map(|start| &digits[start..start + 2]).collect();
    pairs.join(":").parse().ok()
}

/// Parses a single address, or one with a netmask.
fn parse_without_length(text: &str) -> Option<IpNet> {
    let Some((address, mask)) = text.split_once('/') else { return text.parse::<IpAddr>().ok().map(IpNet::from) };
    let address: IpAddr = address.parse().ok()?;
    let mask: IpAddr = mask.parse().ok()?;
    IpNet::with_netmask(address, mask).ok().filter(|_| address.is_ipv4() == mask.is_ipv4())
}
