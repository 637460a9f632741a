//! Bloom filters over the trigrams of server names, for searches by regular expression. Pure.
//!
//! A name that matches a pattern has all the [`pattern_bits`] among its [`name_bits`]. Other names may have them too, so the
//! caller still runs the pattern on the candidates.

/// The symbols before and after a name. No character has these numbers.
const START: u32 = 0x11_0000;
const END: u32 = 0x11_0001;

/// The filter of a name.
pub fn name_bits(name: &str) -> u128 {
    trigram_bits([START].into_iter().chain(name.chars().map(fold)).chain([END]))
}

/// The bits of every name that contains `part`, in any letter case.
pub fn part_bits(part: &str) -> u128 {
    trigram_bits(part.chars().map(fold))
}

/// The bits that distinguish the servers of a project from most others.
pub(crate) fn project_bits(project: &str) -> u128 {
    let hash = project.bytes().fold(0, |hash, byte| mix(hash ^ u64::from(byte)));
    (0..3).fold(0, |bits, part| bits | bit(hash << (7 * part)))
}

/// The bits of every name that a valid, case-insensitive regular expression matches; zero if it requires no trigram. Only
/// the literals before its first group, class or counted repetition are used.
pub fn pattern_bits(pattern: &str) -> u128 {
    if pattern.contains('|') {
        return 0;
    }
    let (mut literal, rest) = pattern.strip_prefix('^').map_or((Vec::new(), pattern), |rest| (vec![START], rest));
    let (mut chars, mut bits) = (rest.chars(), 0);
    while let Some(next) = chars.next() {
        let symbol = match next {
            '$' if chars.as_str().is_empty() => END,
            '.' | '^' | '$' | '*' | '+' | '?' | '(' | '[' | '{' => {
                // A repetition may make the last symbol optional.
                if matches!(next, '*' | '+' | '?' | '{') {
                    literal.pop();
                }
                bits |= trigram_bits(literal.drain(..));
                if matches!(next, '(' | '[' | '{') {
                    break;
                }
                continue;
            }
            '\\' => match chars.next() {
                Some(escaped) if escaped.is_ascii_punctuation() && !matches!(escaped, '<' | '>') => fold(escaped),
                Some(_) | None => break,
            },
            other => fold(other),
        };
        literal.push(symbol);
    }
    bits | trigram_bits(literal)
}

/// The same symbol for all characters that differ only in case.
fn fold(character: char) -> u32 {
    if character.is_ascii() {
        return character.to_ascii_lowercase().into();
    }
    let lower = |it: char| it.to_lowercase().next().unwrap_or(it);
    let first = lower(character);
    lower(first.to_uppercase().next().unwrap_or(first)).into()
}

fn trigram_bits(symbols: impl IntoIterator<Item = u32>) -> u128 {
    let (mut window, mut bits) = (0_u64, 0);
    for (position, symbol) in symbols.into_iter().enumerate() {
        // Three symbols of 21 bits.
        window = ((window << 21) | u64::from(symbol)) & (u64::MAX >> 1);
        if position >= 2 {
            bits |= bit(mix(window));
        }
    }
    bits
}

fn mix(number: u64) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let product = number.wrapping_mul(ODD);
    (product ^ (product >> 32)).wrapping_mul(ODD)
}

fn bit(hash: u64) -> u128 {
    1 << (hash >> 57)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_name_among_many_leaves_few_candidates() {
        let names = Vec::from_iter((0..20_000).map(|number| name_bits(&format!("worker-{number}"))));
        for pattern in ["worker-12345", "^worker-12345$", r"^WORKER\-7$", "^worker-123$", "^wor.*-19876"] {
            let bits = pattern_bits(pattern);
            let candidates = names.iter().filter(|name| **name & bits == bits).count();
            assert!((1..500).contains(&candidates), "{pattern}: {candidates}");
        }
    }
}
