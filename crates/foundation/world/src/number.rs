//! The numbers in durations, sizes and settings. Arithmetic is exact, so that no value is rounded unnoticed.

/// Why a text is not the number, duration or size that was expected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// It has no digits where they belong.
    #[error("a number is expected")]
    NoNumber,
    /// It has a minus sign.
    #[error("it must not be negative")]
    Negative,
    /// As in `1,500`.
    #[error("its separator can mark thousands or decimals; write the number without it")]
    AmbiguousSeparator,
    /// It overflows.
    #[error("the number has too many digits")]
    TooLarge,
    /// A number stands alone.
    #[error("each number needs a unit, as in 90s or 1h30m")]
    NoUnit,
    /// The unit is unknown, or measures something else.
    #[error("{0:?} is not a unit of this value")]
    UnknownUnit(String),
    /// As in `3M`.
    #[error("M is ambiguous; write min for minutes, or months")]
    MinutesOrMonths,
    /// As in `1:30`.
    #[error("a colon is ambiguous; write units, as in 1h30m or 1m30s")]
    Colon,
    /// As in `4GB`; the letter is the prefix.
    #[error("{0}B is ambiguous, since it can be a power of 1000 or of 1024; write {0}iB")]
    DecimalOrBinary(char),
    /// It would have to be rounded.
    #[error("it would have to be rounded")]
    Fractional,
}

/// A non-negative decimal number.
#[derive(Clone, Copy, Debug)]
pub struct Decimal {
    numerator: u128,
    denominator: u128,
}

impl Decimal {
    /// Splits `text` into its leading number, such as `2`, `.5` or `1,5`, and the rest without leading white space.
    pub fn split(text: &str) -> Result<(Decimal, &str), QuantityError> {
        if text.starts_with(['-', '\u{2212}']) {
            return Err(QuantityError::Negative);
        }
        let (whole, rest) = split_digits(text.strip_prefix('+').unwrap_or(text));
        let has_comma = rest.starts_with(',');
        let (fraction, rest) = rest.strip_prefix(['.', ',']).map_or(("", rest), split_digits);
        if whole.is_empty() && fraction.is_empty() {
            return Err(QuantityError::NoNumber);
        }
        if has_comma && fraction.len() == 3 {
            return Err(QuantityError::AmbiguousSeparator);
        }
        let numerator = format!("{whole}{fraction}").parse().map_err(|_| QuantityError::TooLarge)?;
        let denominator = u32::try_from(fraction.len()).ok().and_then(|digits| 10_u128.checked_pow(digits));
        Ok((Decimal { numerator, denominator: denominator.ok_or(QuantityError::TooLarge)? }, rest.trim_start()))
    }

    /// Multiplies it by `factor`. The product must be whole.
    pub fn scale(self, factor: u64) -> Result<u128, QuantityError> {
        divide(self.numerator.checked_mul(factor.into()).ok_or(QuantityError::TooLarge)?, self.denominator)
    }
}

/// Divides without a remainder.
pub(crate) fn divide<T: TryFrom<u128>>(amount: u128, unit: u128) -> Result<T, QuantityError> {
    if !amount.is_multiple_of(unit) {
        return Err(QuantityError::Fractional);
    }
    T::try_from(amount / unit).map_err(|_| QuantityError::TooLarge)
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// Parses a whole number without a unit, such as `10000`, `10,000`, `10_000` or `10000.0`.
pub fn parse_count(text: &str) -> Result<u64, QuantityError> {
    let text = text.trim();
    // `10.000` is ten thousand in much of Europe.
    if text.split('.').skip(1).any(|group| group.len() == 3) {
        return Err(QuantityError::AmbiguousSeparator);
    }
    let groups: Vec<&str> = text.split(|letter: char| letter.is_whitespace() || ",_'".contains(letter)).collect();
    let is_grouped = (1..=3).contains(&groups[0].len()) && groups[1..].iter().all(|group| group.len() == 3);
    let joined = groups.concat();
    match Decimal::split(if is_grouped { &joined } else { text })? {
        (number, "") => divide(number.scale(1)?, 1),
        (_, unit) => Err(QuantityError::UnknownUnit(unit.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_may_be_grouped_but_are_never_rounded() {
        for text in ["10000", " +010000 ", "10,000", "10_000", "10\u{202f}000", "10'000", "10000.0"] {
            assert_eq!(parse_count(text), Ok(10_000), "{text}");
        }
        assert_eq!(parse_count("10.000"), Err(QuantityError::AmbiguousSeparator));
        for text in ["", ".", "1,5", "1.5", "1 2", "-1", "1e3", "0x10", "10k", "18446744073709551616"] {
            assert!(parse_count(text).is_err(), "{text}");
        }
    }
}
