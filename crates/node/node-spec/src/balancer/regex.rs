//! Recognizes the regular expressions that an L7 rule may have: a subset of PCRE2 that HAProxy compiles. Pure.
//!
//! HAProxy matches bytes and captures nothing, so there are no back references and no Unicode classes. Verbs,
//! recursion, conditions, comments and quoting are refused too. Errors do not repeat the pattern.

use super::text::SpecError;

/// PCRE2 copies a repeated group, and compiles at most 64 KiB. The sizes are upper bounds, in bytes.
const SIZE_MAX: usize = 60_000;
const ITEM_SIZE: usize = 12;
const CLASS_SIZE: usize = 40;
const GROUP_SIZE: usize = 24;
const REPETITIONS_MAX: usize = 65_535;
const LOOKBEHIND_BYTES_MAX: usize = 255;
const NAME_BYTES_MAX: usize = 32;
const POSIX_CLASSES: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
/// The letters of escapes that match one of several bytes.
const SETS: &[u8] = b"dDhHsSvVwW";
const UNSUPPORTED_GROUP: &str = "it has an unsupported group or flag";

type Parsed<T> = Result<T, &'static str>;

/// The properties of a valid pattern that a node needs. Each is false unless the syntax proves it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegexShape {
    /// If it matches anywhere in a line, it matches at the start too: `^a` or `.*a`.
    pub is_anchored: bool,
    /// Each match contains a dot or a slash, so it matches no bare file extension.
    pub needs_separator: bool,
}

impl RegexShape {
    /// Validates a pattern of at most 255 bytes.
    pub fn parse(pattern: &str) -> Result<RegexShape, SpecError> {
        let whole = check(pattern)
            .map_err(|cause| SpecError(format!("The regular expression of an L7 rule is invalid: {cause}")))?;
        Ok(RegexShape { is_anchored: whole.is_anchored, needs_separator: whole.needs_separator })
    }
}

fn check(pattern: &str) -> Parsed<Part> {
    let mut parser = Parser { rest: pattern.as_bytes(), names: Vec::new() };
    let whole = parser.alternatives()?;
    if !parser.rest.is_empty() {
        return Err("a closing parenthesis has no opening one");
    }
    if whole.size > SIZE_MAX { Err("it repeats a group too often") } else { Ok(whole) }
}

/// A part of a pattern.
#[derive(Clone, Copy)]
struct Part {
    size: usize,
    /// The length of its matches, if that is fixed.
    width: Option<usize>,
    is_group: bool,
    is_repeatable: bool,
    /// It only sets flags, as `(?i)` does.
    is_flag: bool,
    is_anchored: bool,
    needs_separator: bool,
}

struct Quantifier {
    min: usize,
    max: Option<usize>,
    is_possessive: bool,
}

const BYTE: Part = Part {
    size: ITEM_SIZE,
    width: Some(1),
    is_group: false,
    is_repeatable: true,
    is_flag: false,
    is_anchored: false,
    needs_separator: false,
};
const ASSERTION: Part = Part { width: Some(0), is_repeatable: false, ..BYTE };

struct Parser<'a> {
    rest: &'a [u8],
    /// The names of the groups so far.
    names: Vec<&'a [u8]>,
}

impl<'a> Parser<'a> {
    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix.as_bytes());
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn skip_while(&mut self, accepts: impl Fn(&u8) -> bool) -> &'a [u8] {
        let all = self.rest;
        let (skipped, rest) = all.split_at(all.iter().position(|byte| !accepts(byte)).unwrap_or(all.len()));
        self.rest = rest;
        skipped
    }

    fn alternatives(&mut self) -> Parsed<Part> {
        let mut all = self.sequence()?;
        while self.skip("|") {
            let other = self.sequence()?;
            all.size = all.size.saturating_add(other.size);
            all.width = all.width.filter(|_| all.width == other.width);
            all.is_anchored &= other.is_anchored;
            all.needs_separator &= other.needs_separator;
        }
        Ok(all)
    }

    fn sequence(&mut self) -> Parsed<Part> {
        let mut all = Part { size: GROUP_SIZE, width: Some(0), is_group: true, ..BYTE };
        let mut is_first = true;
        while !matches!(self.rest.first(), None | Some(b'|' | b')')) {
            let is_wildcard = self.rest.starts_with(b".");
            let mut part = self.atom()?;
            if let Some(Quantifier { min, max, is_possessive }) = self.quantifier()? {
                if !part.is_repeatable {
                    return Err("an anchor, assertion or flag cannot be repeated");
                }
                if part.is_group {
                    part.size = part.size.saturating_mul(max.unwrap_or(min).max(1));
                }
                part.width = part.width.filter(|_| max == Some(min)).map(|width| width.saturating_mul(min));
                // `.*` also consumes the bytes before any later start, provided that it can backtrack.
                let skips_any_prefix = is_wildcard && max.is_none();
                part.is_anchored = !is_possessive && (skips_any_prefix || (part.is_anchored && min > 0));
                part.needs_separator &= min > 0;
            }
            all.is_anchored |= is_first && part.is_anchored;
            is_first &= part.is_flag;
            all.needs_separator |= part.needs_separator;
            all.size = all.size.saturating_add(part.size);
            all.width = all.width.zip(part.width).map(|(before, width)| before.saturating_add(width));
        }
        Ok(all)
    }

    /// The quantifier that follows, if any.
    fn quantifier(&mut self) -> Parsed<Option<Quantifier>> {
        let (min, max) = if self.skip("*") {
            (0, None)
        } else if self.skip("+") {
            (1, None)
        } else if self.skip("?") {
            (0, Some(1))
        } else if matches!(self.rest, [b'{', b'0'..=b'9' | b',' | b' ', ..]) {
            self.bounds().ok_or("a repetition must be {n}, {n,} or {n,m}, in ascending order and at most 65535")?
        } else {
            return Ok(None);
        };
        let is_lazy = self.skip("?");
        Ok(Some(Quantifier { min, max, is_possessive: !is_lazy && self.skip("+") }))
    }

    fn bounds(&mut self) -> Option<(usize, Option<usize>)> {
        self.byte()?;
        let min = self.count()?;
        if self.skip(",}") {
            return Some((min, None));
        }
        let max = if self.skip(",") { self.count()? } else { min };
        (self.skip("}") && min <= max).then_some((min, Some(max)))
    }

    fn count(&mut self) -> Option<usize> {
        let digits = std::str::from_utf8(self.skip_while(u8::is_ascii_digit)).ok()?;
        digits.parse::<usize>().ok().filter(|count| *count <= REPETITIONS_MAX)
    }

    fn atom(&mut self) -> Parsed<Part> {
        if self.quantifier()?.is_some() {
            return Err("a quantifier has nothing to repeat");
        }
        if self.is_at_posix_class() {
            return Err("a POSIX class must be inside brackets");
        }
        if self.skip("^") || self.skip(r"\A") {
            Ok(Part { is_anchored: true, ..ASSERTION })
        } else if [r"\.", "[.]", r"[\.]", "/", r"\/"].iter().any(|separator| self.skip(separator)) {
            Ok(Part { needs_separator: true, ..BYTE })
        } else if ["$", r"\b", r"\B", r"\z", r"\Z"].iter().any(|assertion| self.skip(assertion)) {
            Ok(ASSERTION)
        } else if self.skip("(") {
            self.group()
        } else if self.skip("[") {
            self.class()
        } else {
            self.character().map(|_| BYTE)
        }
    }

    /// A literal or an escape. `None`: it matches one of several bytes.
    fn character(&mut self) -> Parsed<Option<u8>> {
        let first = self.byte().ok_or("a closing bracket is missing")?;
        if first != b'\\' {
            return Ok(Some(first));
        }
        Ok(Some(match self.byte().ok_or("it ends with a backslash")? {
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'x' => self.hex_byte().ok_or(r"\x needs two hexadecimal digits")?,
            letter if SETS.contains(&letter) => return Ok(None),
            other if other.is_ascii_alphanumeric() => return Err("it has a back reference or an unsupported escape"),
            other => other,
        }))
    }

    fn hex_byte(&mut self) -> Option<u8> {
        let (high, low) = (char::from(self.byte()?).to_digit(16)?, char::from(self.byte()?).to_digit(16)?);
        u8::try_from(high * 16 + low).ok()
    }

    fn group(&mut self) -> Parsed<Part> {
        let is_lookbehind = self.skip("?<=") || self.skip("?<!");
        let is_assertion = is_lookbehind || self.skip("?=") || self.skip("?!");
        let is_plain = is_assertion || self.skip("?>");
        if !is_plain && (self.skip("?<") || self.skip("?P<")) {
            self.name()?;
        } else if !is_plain && self.skip("?") {
            let is_flag = |byte: &u8| b"imsU".contains(byte);
            self.skip_while(is_flag);
            if self.skip("-") {
                self.skip_while(is_flag);
            }
            if self.skip(")") {
                return Ok(Part { is_flag: true, ..ASSERTION });
            }
            if !self.skip(":") {
                return Err(UNSUPPORTED_GROUP);
            }
        }
        let mut content = self.alternatives()?;
        // An atomic group cannot backtrack.
        content.is_anchored &= !is_plain;
        if !self.skip(")") {
            return Err("a closing parenthesis is missing");
        }
        if is_lookbehind && content.width.is_none_or(|width| width > LOOKBEHIND_BYTES_MAX) {
            return Err("a lookbehind needs a fixed length of at most 255");
        }
        Ok(if is_assertion { Part { size: content.size, ..ASSERTION } } else { content })
    }

    fn name(&mut self) -> Parsed<()> {
        let name = self.skip_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        let is_valid = name.len() <= NAME_BYTES_MAX && name.first().is_some_and(|first| !first.is_ascii_digit());
        if !is_valid || self.names.contains(&name) || !self.skip(">") {
            return Err("the name of a group is invalid or not unique");
        }
        self.names.push(name);
        Ok(())
    }

    fn class(&mut self) -> Parsed<Part> {
        self.skip("^");
        // The first item may be a bracket.
        loop {
            let first = self.class_item()?;
            if !self.rest.starts_with(b"-]") && self.skip("-") {
                let range = first.zip(self.class_item()?);
                if range.is_none_or(|(first, last)| first > last) {
                    return Err("a range in brackets is invalid; a literal hyphen must be last");
                }
            }
            if self.skip("]") {
                return Ok(Part { size: CLASS_SIZE, ..BYTE });
            }
        }
    }

    fn class_item(&mut self) -> Parsed<Option<u8>> {
        if !self.is_at_posix_class() {
            return self.character();
        }
        let is_known = POSIX_CLASSES.split(' ').any(|name| self.skip(&format!("[:{name}:]")));
        if is_known { Ok(None) } else { Err("it has an unknown POSIX class") }
    }

    /// Whether `[:name:]`, `[.name.]` or `[=name=]` follows.
    fn is_at_posix_class(&self) -> bool {
        let [b'[', delimiter @ (b':' | b'.' | b'='), rest @ ..] = self.rest else { return false };
        let end = rest.windows(2).find(|pair| pair[1] == b']' && pair[0] != b'\\');
        !rest.starts_with(b"]") && end.is_some_and(|pair| pair[0] == *delimiter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_patterns_are_accepted() {
        let patterns = r"^/api/(v1|v2)/ \.(?:jpe?g|png)$ (?i)^www\. (?i-s:a.)+? \( [(] []()] [^])] [.] [\w.-]++
            [a-c-e] [[:alpha:]()]+ (?<=ab|c{2})d (?!/x).* (?P<id>\d{1,5})(?<b>) ([0-9a-f]{4}-){3,}
            a{65535} /{id} \x2f\b é+ a|";
        for pattern in patterns.split_whitespace() {
            assert_eq!(check(pattern).err(), None, "{pattern}");
        }
    }

    #[test]
    fn patterns_that_haproxy_rejects_are_refused() {
        let patterns = r"( a) (a))( [a [] a\ *.jpg a|+ (*a) a** ^* {2} a{2,1} a{65536} [z-a] [\w-.] [a-\d] [:alpha:]
            [[:none:]] [[.a.]] (a)\1 \y \u0041 (?<=a+)b (?<=(a|bc))d (?z) (?i)* (?<a>)(?<a>)
            (?<1>) ((a{9}){999}){999} #(";
        for pattern in patterns.split_whitespace() {
            assert!(check(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn shape_holds_for_every_alternative() {
        let select = |patterns: &'static str, property: fn(RegexShape) -> bool| -> Vec<&str> {
            patterns.split(' ').filter(|pattern| property(RegexShape::parse(pattern).unwrap())).collect()
        };
        let starts = r"^a (?i)(.+)a ^a|.*?b a ^a|b (^a)?b .*+a (?>.*?a)b .?a \.*a \b.*a (?!^)a";
        assert_eq!(select(starts, |shape| shape.is_anchored), ["^a", "(?i)(.+)a", "^a|.*?b"]);
        let types = r"\.(a|b)$ [.]a|/b .a \.?a \.a|b [^/]+ (?!\.)a";
        assert_eq!(select(types, |shape| shape.needs_separator), [r"\.(a|b)$", "[.]a|/b"]);
    }
}
