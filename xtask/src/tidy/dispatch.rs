//! Only the crate `dispatch` starts operations and sends commands to nodes.

use super::sources::Sources;

/// The code that does either.
const MARKS: [&str; 2] = ["NewOperation {", "PerformRequest {"];
/// The crates that define and that use them.
const ALLOWED: [&str; 2] = ["coordinator", "dispatch"];

pub(super) fn check(sources: &Sources) -> Vec<String> {
    let layers = ["crates/cloud/", "crates/openstack/", "crates/app/"];
    let control_plane = sources.rust().filter(|file| layers.iter().any(|layer| file.path.starts_with(layer)));
    let others = control_plane.filter(|file| !ALLOWED.contains(&file.crate_folder()) && !file.path.contains("/tests"));
    let found = others.filter_map(|file| {
        let product = file.text.split("#[cfg(test)]\nmod tests {").next()?;
        let mark = MARKS.iter().find(|mark| product.contains(**mark))?;
        Some(format!("{}: `{mark}` bypasses the crate dispatch", file.path))
    });
    found.collect()
}
