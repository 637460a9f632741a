//! The requirements of a flavor on the metadata of aggregates, in the syntax of Nova's extra specs.
//!
//! Usually a plain value, which must be equal. `<or> a <or> b`: one of these. `<in> a`: contains `a`; `<all-in> a b`:
//! contains all. `=`, `==`, `!=`, `>=`, `<=` compare numbers (a single `=` means at least), and operators prefixed with
//! `s` compare strings.

/// Whether `value` satisfies the spec `wanted`.
pub fn matches(value: &str, wanted: &str) -> bool {
    let mut words = wanted.split_whitespace();
    let Some(operator) = words.next() else { return value.trim() == wanted.trim() };
    let operand = words.next();
    let numbers = |holds: fn(f64, f64) -> bool| {
        let operand = operand.and_then(|operand| operand.parse().ok());
        value.parse().ok().zip(operand).is_some_and(|(value, operand)| holds(value, operand))
    };
    let texts = |holds: fn(&str, &str) -> bool| operand.is_some_and(|operand| holds(value, operand));
    match operator {
        "<or>" => wanted.split("<or>").map(str::trim).any(|one| !one.is_empty() && one == value),
        "<in>" => texts(|value, operand| value.contains(operand)),
        "<all-in>" => operand.into_iter().chain(words).all(|word| value.contains(word)),
        "=" | ">=" => numbers(|value, operand| value >= operand),
        "==" => numbers(|value, operand| value == operand),
        "!=" => numbers(|value, operand| value != operand),
        "<=" => numbers(|value, operand| value <= operand),
        "s==" => texts(|value, operand| value == operand),
        "s!=" => texts(|value, operand| value != operand),
        "s>=" => texts(|value, operand| value >= operand),
        "s>" => texts(|value, operand| value > operand),
        "s<=" => texts(|value, operand| value <= operand),
        "s<" => texts(|value, operand| value < operand),
        _ => value == wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn specs_are_understood_as_nova_does() {
        let holds = [
            ("ssd", "ssd"),
            ("ssd", "<or> hdd <or> ssd"),
            ("fast ssd", "<in> ssd"),
            ("aes avx sse", "<all-in> aes sse"),
            ("8", "= 4"),
            ("4.0", "== 4"),
            ("4", "!= 5"),
            ("4", "<= 4"),
            ("b", "s> a"),
            ("a", "s== a"),
            ("two words", "two words"),
        ];
        assert!(holds.iter().all(|(value, wanted)| matches(value, wanted)), "{holds:?}");
        let fails =
            [("ssd", "hdd"), ("ssd", "<or> a <or> b"), ("3", "= 4"), ("many", "== 4"), ("a", "s!= a"), ("a", "s<")];
        assert!(!fails.iter().any(|(value, wanted)| matches(value, wanted)), "{fails:?}");
    }
}
