//! Every file that compares wall times is listed in the manual, and none computes with their raw numbers.

use super::sources::Sources;

const PAGE: &str = "docs/internals/clocks.md";
/// This crate is pure, and has an `is_before` of its own.
const WITHOUT_CLOCK: &str = "scheduler-core";
/// The ways to compare or subtract two timestamps.
const COMPARISONS: [&str; 6] = [
    ".is_before(",
    ".apparent_since(",
    "ly_passed(",
    ".may_have_passed(",
    ".as_micros().saturating_sub(",
    ".as_secs().saturating_sub(",
];
/// Arithmetic that bypasses the types.
const BYPASSES: [&str; 6] = [
    "wall().as_micros().",
    "wall().as_micros()-",
    "wall().as_secs().saturating",
    "wall().as_secs()-",
    "sort_key().saturating",
    "sort_key()-",
];

pub(super) fn check(sources: &Sources) -> Vec<String> {
    let page = sources.get(PAGE).map_or("", |page| &page.text);
    let listed: Vec<&str> = page.split('`').skip(1).step_by(2).filter(|path| path.contains("/src/")).collect();
    let is_product =
        |path: &str| path.starts_with("crates/") && !path.starts_with("crates/tools/") && !path.contains("tests");
    let found = sources
        .rust()
        .filter(|file| is_product(&file.path) && file.crate_folder() != WITHOUT_CLOCK)
        .filter_map(|file| {
            let is_listed = listed.iter().any(|path| file.path.contains(&format!("/{path}")));
            Some(format!("{}: {}", file.path, find_violation(&file.text, is_listed)?))
        });
    found.collect()
}

fn find_violation(text: &str, is_listed: bool) -> Option<String> {
    let product: String = text.split("#[cfg(test)]\nmod tests {").next()?.split_whitespace().collect();
    if let Some(bypass) = BYPASSES.iter().find(|mark| product.contains(**mark)) {
        return Some(format!("`{bypass}` computes with the wall clock: use `World::now` or `World::time`"));
    }
    let comparison = COMPARISONS.iter().find(|mark| !is_listed && product.contains(**mark))?;
    Some(format!("`{comparison}` depends on wall time: list the file in {PAGE}, with the effect of a wrong clock"))
}

#[cfg(test)]
mod tests {
    use super::find_violation;

    #[test]
    fn unlisted_comparison_and_raw_arithmetic_are_found() {
        assert!(find_violation("now.apparent_since(since) > delay", false).is_some());
        assert!(find_violation("now.apparent_since(since)", true).is_none());
        assert!(find_violation("world.wall()\n.as_micros() - since_us", true).is_some());
    }
}
