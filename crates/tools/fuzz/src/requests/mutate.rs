//! Changes one value in a request's JSON body or query, so that the request stays well-formed and reaches its handler.

use serde_json::{Value, json};

use crate::ByteMutator;

/// Values at the limits of their types.
const EXTREMES: &str = r#"[null, true, 0, -1, 255, 65536, 2147483648, 4294967296, 9223372036854775807, -9223372036854775808,
    18446744073709551615, 0.5, 1e308, [], {}, [null], "", " ", "\u0000", "é", "ßİ", "-1", "18446744073709551615", "0.0.0.0/0",
    "255.255.255.255/32", "255.255.255.255", "::/0", "::", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128", "9999-12-31T23:59:59-23:59",
    "0000-01-01", "../a", "a:b,c"]"#;

/// See [`crate::Mutator`].
pub(super) fn mutate(input: &[u8], seed: u32, mutate_bytes: ByteMutator) -> Option<Vec<u8>> {
    let [action, extreme, position, _] = seed.to_le_bytes().map(usize::from);
    if action % 4 == 0 {
        return None;
    }
    let extremes: Vec<Value> = serde_json::from_str(EXTREMES).expect("the list is JSON");
    let extreme = &extremes[extreme % extremes.len()];
    let (head, body) = super::split(input);
    let Some(mut document) = serde_json::from_slice::<Value>(body).ok().filter(|document| *document != json!({}))
    else {
        return in_query(head, extreme);
    };
    let mut pointers = Vec::new();
    collect(&document, String::new(), &mut pointers);
    let value = document.pointer_mut(&pointers[position % pointers.len()])?;
    *value = match (&*value, action % 8) {
        (Value::String(text), 1) => json!(text.repeat(300)),
        (Value::String(text), 2 | 3 | 5) => json!(String::from_utf8_lossy(&mutate_bytes(text.as_bytes()))),
        (Value::Array(items), 1) => items.iter().cycle().take(120).cloned().collect(),
        (Value::Array(items), 2 | 3) => items.iter().chain(items).cloned().collect(),
        _ => extreme.clone(),
    };
    Some([head, b"\n\n", document.to_string().as_bytes()].concat())
}

/// Replaces the value of the last parameter.
fn in_query(head: &[u8], extreme: &Value) -> Option<Vec<u8>> {
    let (before, _) = str::from_utf8(head).ok()?.lines().next()?.rsplit_once('=')?;
    let text = extreme.as_str().map_or_else(|| extreme.to_string(), str::to_owned);
    let escaped: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
    Some(format!("{before}={escaped}").into_bytes())
}

/// Adds the JSON pointers of `value` and of all values in it.
fn collect(value: &Value, pointer: String, all: &mut Vec<String>) {
    for (name, member) in value.as_object().into_iter().flatten() {
        collect(member, format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1")), all);
    }
    for (number, item) in value.as_array().into_iter().flatten().enumerate() {
        collect(item, format!("{pointer}/{number}"), all);
    }
    all.push(pointer);
}
