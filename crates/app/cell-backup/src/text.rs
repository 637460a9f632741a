//! Counts, sizes and times in messages.

/// `1 image`, `2 images`.
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A size with a binary unit.
pub fn size(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => count(bytes, "byte"),
    }
}

/// RFC 3339 in UTC, to the second.
pub fn time(micros: u64) -> String {
    let precise = audit_archive::json::timestamp(micros);
    format!("{}Z", precise.split('.').next().unwrap_or_default())
}
