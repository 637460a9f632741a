//! Non-negative numbers as spreadsheets write them: with a decimal point or comma, digit groups or an exponent.
//!
//! `1,024` is 1024 in English and 1.024 in German. Such a number takes the decimal separator of the file's other numbers.

/// Characters that only ever separate groups of digits.
const GROUP_SEPARATORS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];

/// Whether `text` is a number with either decimal separator, with different values.
pub(super) fn is_ambiguous(text: &str) -> bool {
    matches!((thousandths(text, '.'), thousandths(text, ',')), (Some(one), Some(other)) if one != other)
}

/// The decimal separator, if `text` is a number with only one of them.
pub(super) fn implied_separator(text: &str) -> Option<char> {
    match (thousandths(text, '.'), thousandths(text, ',')) {
        (Some(_), None) => Some('.'),
        (None, Some(_)) => Some(','),
        _ => None,
    }
}

/// The value in thousandths, with finer digits truncated.
pub(super) fn thousandths(text: &str, decimal: char) -> Option<u128> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i8>().ok()?),
        None => (text, 0),
    };
    let (whole, fraction) = mantissa.split_once(decimal).unwrap_or((mantissa, ""));
    let is_separator = |char: char| matches!(char, '.' | ',') || GROUP_SEPARATORS.contains(&char);
    let mut groups = whole.split(is_separator);
    let first = groups.next()?;
    let is_grouped = first.len() < whole.len();
    if is_grouped && (!(1..=3).contains(&first.len()) || first.starts_with('0') || groups.any(|it| it.len() != 3)) {
        return None;
    }
    let digits = || whole.chars().filter(|char| !is_separator(*char)).chain(fraction.chars());
    if digits().next().is_none() || !digits().all(|char| char.is_ascii_digit()) {
        return None;
    }
    let length = (digits().count() - fraction.len() + 3).saturating_add_signed(exponent.into());
    let mut significant = digits().chain(std::iter::repeat('0')).take(length);
    significant.try_fold(0u128, |value, digit| value.checked_mul(10)?.checked_add(digit.to_digit(10)?.into()))
}
