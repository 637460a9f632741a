//! Content negotiation with the `NewOperation` header, as in RFC 9110.

use http::HeaderMap;
use http::header::ACCEPT;

/// The client's preferred one of `offers`, the earliest on a tie; `None`: none is acceptable. A missing or malformed
/// header accepts everything.
pub fn best<'a>(headers: &HeaderMap, offers: &[&'a str]) -> Option<&'a str> {
    let first = offers.first().copied();
    let Some(accept) = headers.get(ACCEPT) else { return first };
    let ranges: Option<Vec<Range<'_>>> = match accept.to_str() {
        Ok(text) => text.split(',').map(str::trim).filter(|range| !range.is_empty()).map(Range::parse).collect(),
        Err(_) => None,
    };
    let Some(ranges) = ranges else { return first };
    let mut best: Option<(&str, u16)> = None;
    for offer in offers {
        let weight = quality(&ranges, offer);
        if weight > best.map_or(0, |(_, weight)| weight) {
            best = Some((offer, weight));
        }
    }
    best.map(|(offer, _)| offer)
}

/// A media range and its quality, in thousandths.
struct Range<'a> {
    kind: &'a str,
    subtype: &'a str,
    /// It has media type parameters, which no offer has.
    has_params: bool,
    quality: u16,
}

impl Range<'_> {
    fn parse(text: &str) -> Option<Range<'_>> {
        let mut parts = text.split(';').map(str::trim);
        let (kind, subtype) = parts.next()?.split_once('/')?;
        let mut range = Range { kind, subtype, has_params: false, quality: 1000 };
        for part in parts {
            let (name, value) = part.split_once('=')?;
            if name.eq_ignore_ascii_case("q") {
                let quality: f32 = value.parse().ok()?;
                range.quality = (0.0..=1.0).contains(&quality).then_some((quality * 1000.0) as u16)?;
                // Later parameters are accept extensions.
                break;
            }
            range.has_params = true;
        }
        (!kind.is_empty() && !subtype.is_empty()).then_some(range)
    }

    /// How specifically it matches `kind/subtype`; 0: not at all.
    fn specificity(&self, kind: &str, subtype: &str) -> u8 {
        match (self.kind.eq_ignore_ascii_case(kind), self.subtype.eq_ignore_ascii_case(subtype)) {
            (true, true) if !self.has_params => 3,
            (true, _) if self.subtype == "*" => 2,
            (_, _) if self.kind == "*" && self.subtype == "*" => 1,
            (_, _) => 0,
        }
    }
}

fn quality(ranges: &[Range<'_>], offer: &str) -> u16 {
    let (kind, subtype) = offer.split_once('/').unwrap_or((offer, ""));
    let mut most_specific = (0, 0);
    for range in ranges {
        let specificity = range.specificity(kind, subtype);
        if specificity > most_specific.0 {
            most_specific = (specificity, range.quality);
        }
    }
    most_specific.1
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn preferred_media_type_is_chosen() {
        let (html, json) = ("text/html", "application/json");
        for (accept, wanted) in [
            ("*/*", Some(html)),
            ("application/json", Some(json)),
            ("text/html;q=0.5, application/json", Some(json)),
            ("text/html;q=0, */*", Some(json)),
            ("text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", Some(html)),
            ("application/*", Some(json)),
            ("text/plain", None),
            ("application/json;charset=utf-8", None),
            ("application/json;q=0", None),
            (",", None),
            ("garbage", Some(html)),
            ("application/json; q=1.5", Some(html)),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
            assert_eq!(best(&headers, &[html, json]), wanted, "{accept}");
        }
        assert_eq!(best(&HeaderMap::new(), &[html, json]), Some(html));
    }
}
