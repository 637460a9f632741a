//! Sizes and data rates as people write them.
//!
//! `G`, `Gi` and `GiB` are powers of 1024, in any letter case. `GB` is that in OpenStack, but a power of 1000 in SI, so it
//! is accepted only in values that OpenStack defines.

use crate::number::{Decimal, QuantityError, divide, parse_count};

/// The bytes of a kibibyte.
pub const KIB: u64 = 1 << 10;
/// The bytes of a mebibyte.
pub const MIB: u64 = 1 << 20;
/// The bytes of a gibibyte.
pub const GIB: u64 = 1 << 30;

/// Parses a size such as `4096`, `4G` or `1.5 GiB` into a whole number of `unit` bytes, which a bare number counts.
pub fn parse(text: &str, unit: u64) -> Result<u64, QuantityError> {
    if !text.contains(char::is_alphabetic) {
        return parse_count(text);
    }
    let (number, name) = Decimal::split(text.trim())?;
    let lower = name.to_ascii_lowercase();
    let power = match split_prefix(&lower) {
        (0, "b" | "byte" | "bytes") => 0,
        (power @ 1.., "" | "i" | "ib") => power,
        (1.., "b" | "byte" | "bytes") => {
            return Err(QuantityError::DecimalOrBinary(name.as_bytes()[0].to_ascii_uppercase().into()));
        }
        _ => return Err(QuantityError::UnknownUnit(name.to_owned())),
    };
    divide(number.scale(KIB.pow(power))?, unit.into())
}

/// Like [`parse`], for a value of OpenStack, where `MB` means MiB.
pub fn parse_binary(text: &str, unit: u64) -> Result<u64, QuantityError> {
    match parse(text, unit) {
        Err(QuantityError::DecimalOrBinary(_)) => parse(text.trim().trim_end_matches(['b', 'B']), unit),
        result => result,
    }
}

/// Parses a rate such as `100`, `1GiB/s` or `10 Gbit/s` into `unit` bytes per second. A bit rate is rounded down.
pub fn parse_rate(text: &str, unit: u64) -> Result<u64, QuantityError> {
    let text = text.trim();
    let per_second = ["/s", "/S", "/sec", "/second", " per second", "ps"].iter().find_map(|end| text.strip_suffix(end));
    let amount = per_second.unwrap_or(text);
    let Ok((number, name)) = Decimal::split(amount) else { return parse(amount, unit) };
    let lower = name.to_ascii_lowercase();
    let (power, base) = split_prefix(&lower);
    // `Mbps` and `Mb/s` count bits, but `mb/s` is as often a careless `MB/s`.
    let is_short_form = base == "b" && (text.ends_with("bps") || (text.ends_with("b/s") && name != lower));
    if !is_short_form && !matches!(base, "bit" | "bits") {
        return parse(amount, unit);
    }
    let bits = number.scale(1000_u64.pow(power))?;
    match bits / 8 / u128::from(unit) {
        // Zero often means no limit.
        0 if bits > 0 => Err(QuantityError::Fractional),
        rate => divide(rate, 1),
    }
}

/// Splits a unit in lower case into the power of its prefix, and the rest.
fn split_prefix(name: &str) -> (u32, &str) {
    let mut prefixes = (1..).zip("kmgtpe".chars());
    prefixes.find_map(|(power, prefix)| Some((power, name.strip_prefix(prefix)?))).unwrap_or((0, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_converted_exactly() {
        for text in ["1536", "1,536", "1536MiB", "1536 mib", "1536M", "1.5g", "1,5 Gi", "1572864K", "1610612736 bytes"]
        {
            assert_eq!(parse(text, MIB), Ok(1536), "{text}");
        }
        assert_eq!(parse("2TiB", GIB), Ok(2048));
        assert_eq!(parse("4 gb", MIB), Err(QuantityError::DecimalOrBinary('G')));
        assert_eq!(parse_binary("2MB", KIB), Ok(2048));
        for text in ["", "G", "512K", "-1G", "10%", "4Gbit", "1G/s", "4 é", "1,024M", "99999999999999999999999E"] {
            assert!(parse(text, MIB).is_err(), "{text}");
        }
    }

    #[test]
    fn rates_distinguish_bits_from_bytes() {
        for text in ["119", "119M", "119 MiB/s", "119MiBps", "119 MiB per second", "1Gbit/s", "1000 mbps", "1Gb/s"] {
            assert_eq!(parse_rate(text, MIB), Ok(119), "{text}");
        }
        for text in ["100MB/s", "100mb/s", "100MBps", "1Mbit/s", "1GiB/h"] {
            assert!(parse_rate(text, MIB).is_err(), "{text}");
        }
    }
}
