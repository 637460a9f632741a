//! TOTP (RFC 6238): six-digit passcodes with a 30-second time step. Pure.

use std::ops::Range;

use ring::hmac;
use world::Wall;

/// The length of a time step.
const STEP_SECS: u64 = 30;
/// Codes are below this.
const CODES: u32 = 1_000_000;
/// The number of past steps that are accepted, for lagging clocks and slow typing.
const EARLIER_STEPS: u64 = 1;
/// The most ranges of unused steps that are stored per credential.
const GAPS_MAX: usize = 32;

/// The time step that contains `now`.
pub(crate) fn step(now: Wall) -> u64 {
    now.as_secs() / STEP_SECS
}

/// Decodes a base32 secret, ignoring case and group separators.
pub(crate) fn secret(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut buffer, mut bits) = (Vec::new(), 0_u32, 0_u32);
    for letter in text.trim().trim_end_matches('=').bytes().filter(|byte| !matches!(byte, b' ' | b'-')) {
        let value = match letter.to_ascii_uppercase() {
            upper @ b'A'..=b'Z' => upper - b'A',
            digit @ b'2'..=b'7' => digit - b'2' + 26,
            _ => return None,
        };
        buffer = (buffer << 5 | u32::from(value)) & 0xfff;
        bits += 5;
        if bits >= 8 {
            bits -= 8;
            bytes.push((buffer >> bits & 0xff) as u8);
        }
    }
    (!bytes.is_empty()).then_some(bytes)
}

/// Parses a passcode as a user types it.
pub(crate) fn parse_code(passcode: &str) -> Option<u32> {
    let digits: String = passcode.chars().filter(|letter| !letter.is_whitespace()).collect();
    let plain = digits.len() == 6 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if plain { digits.parse().ok() } else { None }
}

/// The steps whose passcodes count as used: all up to the last one, except for some gaps.
///
/// A device and the cell may share a wrong time source. Without the gaps, one login a year ahead would use up the
/// passcodes of that year.
#[derive(Default)]
pub(crate) struct UsedSteps {
    pub(crate) last: u64,
    /// Oldest first.
    pub(crate) gaps: Vec<Range<u64>>,
}

impl UsedSteps {
    fn is_free(&self, step: u64, present: u64) -> bool {
        // Another host may be one step ahead without any clock being wrong.
        let was_set_back = present + 1 < self.last;
        step > self.last || (was_set_back && self.gaps.iter().any(|gap| gap.contains(&step)))
    }

    /// Marks `step` as used.
    pub(crate) fn insert(&mut self, step: u64) {
        if step > self.last {
            self.gaps.push(self.last + 1..step);
            self.last = step;
        } else if let Some(index) = self.gaps.iter().position(|gap| gap.contains(&step)) {
            let end = std::mem::replace(&mut self.gaps[index].end, step);
            self.gaps.insert(index + 1, step + 1..end);
        }
        // If a jump caused a gap, true time has left it after as many steps as it is long. So few gaps remain.
        self.gaps.retain(|gap| step.saturating_sub(gap.end) < gap.end.saturating_sub(gap.start));
        self.gaps.truncate(GAPS_MAX);
    }
}

/// The step that `code` matches, if it is acceptable at `now`. Codes are single-use: `used` steps are rejected.
pub(crate) fn accepted(secret: &[u8], code: u32, now: Wall, used: &UsedSteps) -> Option<u64> {
    let present = step(now);
    let steps = (present.saturating_sub(EARLIER_STEPS)..=present).filter(|step| used.is_free(*step, present));
    // Compare all steps, without returning early.
    steps.fold(None, |found, step| if code_at(secret, step) == code { Some(step) } else { found })
}

/// The passcode of a step.
pub(crate) fn code_at(secret: &[u8], step: u64) -> u32 {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret);
    let tag = hmac::sign(&key, &step.to_be_bytes());
    let tag = tag.as_ref();
    let at = usize::from(tag[tag.len() - 1] & 0xf);
    let word = tag[at..at + 4].iter().fold(0, |word, byte| word << 8 | u32::from(*byte));
    (word & 0x7fff_ffff) % CODES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Wall {
        Wall::from_micros(secs * 1_000_000)
    }

    fn up_to(last: u64) -> UsedSteps {
        UsedSteps { last, gaps: Vec::new() }
    }

    /// The last six digits of the test vectors in RFC 6238.
    #[test]
    fn passcodes_match_rfc_6238() {
        let secret = secret("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ").unwrap();
        assert_eq!(secret, b"12345678901234567890");
        for (secs, code) in [(59, 287_082), (1_111_111_109, 81_804), (2_000_000_000, 279_037)] {
            assert_eq!(accepted(&secret, code, at(secs), &up_to(0)), Some(secs / 30), "{secs}");
        }
    }

    #[test]
    fn passcode_is_valid_for_two_steps_and_once() {
        let secret = b"12345678901234567890";
        let (code, step) = (81_804, 1_111_111_109 / 30);
        assert_eq!(accepted(secret, code, at((step + 1) * 30), &up_to(0)), Some(step));
        assert_eq!(accepted(secret, code, at((step + 2) * 30), &up_to(0)), None, "it is too old");
        assert_eq!(accepted(secret, code, at((step - 1) * 30), &up_to(0)), None, "it is from the future");
        assert_eq!(accepted(secret, code, at(step * 30), &up_to(step)), None, "it was used");
        assert_eq!(accepted(secret, code, at(step * 30), &up_to(step - 1)), Some(step));
    }

    #[test]
    fn secrets_and_codes_are_read_as_people_type_them() {
        assert_eq!(secret("gezd gnbv-gy3t qojq====\n"), Some(b"1234567890".to_vec()));
        assert_eq!((secret("GEZD1"), secret(""), secret("A")), (None, None, None));
        assert_eq!(
            (parse_code(" 081 804\n"), parse_code("81804"), parse_code("+81804"), parse_code("0818044")),
            (Some(81_804), None, None, None)
        );
    }

    #[test]
    fn steps_used_ahead_leave_the_present_usable() {
        let mut used = UsedSteps::default();
        let steps = [1000, 9000, 9002, 1005, 5000, 1010, 9500];
        for step in steps {
            assert!(used.is_free(step, step), "{step}");
            used.insert(step);
        }
        assert_eq!(steps.map(|step| used.is_free(step, step)), [false; 7]);
        (10..5000).for_each(|login| used.insert(login * 1000));
        assert_eq!(used.gaps.len(), 1, "regular logins accumulate no gaps");
    }
}
