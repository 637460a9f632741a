//! Set arithmetic on address ranges. Pure.

use std::cmp::Reverse;

use ipnet::IpNet;

use crate::address::overlap;

/// The same addresses in as few ranges as possible, in order.
pub(super) fn compact(ranges: &[IpNet]) -> Vec<IpNet> {
    IpNet::aggregate(&ranges.iter().map(IpNet::trunc).collect())
}

/// `whole` minus `taken`. The result is sorted and aggregated if `whole` is.
pub(super) fn without(whole: &[IpNet], taken: &[IpNet]) -> Vec<IpNet> {
    let mut left = Vec::new();
    let taken: Vec<&IpNet> = taken.iter().collect();
    for range in whole {
        cut(*range, &taken, &mut left);
    }
    left
}

fn cut(range: IpNet, taken: &[&IpNet], left: &mut Vec<IpNet>) {
    let within: Vec<&IpNet> = taken.iter().copied().filter(|other| overlap(other, &range)).collect();
    if within.is_empty() {
        left.push(range);
    } else if !within.iter().any(|other| other.contains(&range)) {
        // All of them are smaller, so the range can be split.
        for half in range.subnets(range.prefix_len() + 1).into_iter().flatten() {
            cut(half, &within, left);
        }
    }
}

/// The first range of `length` bits in the smallest range of `free` that fits (best fit), which keeps large ranges
/// intact.
pub(super) fn first(free: &[IpNet], length: u8) -> Option<IpNet> {
    let fits = free.iter().filter(|range| range.prefix_len() <= length);
    let smallest = fits.min_by_key(|range| Reverse(range.prefix_len()))?;
    IpNet::new(smallest.network(), length).ok()
}

/// The number of addresses in a range. Saturates for `::/0`, which has one more.
pub(super) fn size(range: &IpNet) -> u128 {
    1_u128.checked_shl(u32::from(range.max_prefix_len() - range.prefix_len())).unwrap_or(u128::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nets(text: &str) -> Vec<IpNet> {
        text.split_whitespace().map(|net| net.parse().unwrap()).collect()
    }

    #[test]
    fn adjacent_and_nested_ranges_are_merged() {
        for (given, expected) in [
            ("10.0.1.0/24 10.0.0.0/24", "10.0.0.0/23"),
            ("10.0.0.0/8 10.1.0.0/16 192.168.0.9/24", "10.0.0.0/8 192.168.0.0/24"),
            ("fd00:1::/64 fd00::/64", "fd00::/64 fd00:1::/64"),
        ] {
            assert_eq!(compact(&nets(given)), nets(expected), "{given}");
        }
    }

    #[test]
    fn subtraction_leaves_the_largest_ranges() {
        for (whole, taken, expected) in [
            ("10.0.0.0/24", "", "10.0.0.0/24"),
            ("10.0.0.0/24", "10.0.0.64/26", "10.0.0.0/26 10.0.0.128/25"),
            ("10.0.0.0/24 10.9.0.0/24", "10.0.0.0/16 fd00::/64", "10.9.0.0/24"),
            ("10.0.0.0/30", "10.0.0.0/32 10.0.0.3/32", "10.0.0.1/32 10.0.0.2/32"),
            ("fd00::/62", "fd00:0:0:1::/64", "fd00::/64 fd00:0:0:2::/63"),
        ] {
            assert_eq!(without(&nets(whole), &nets(taken)), nets(expected), "{whole} without {taken}");
        }
    }

    #[test]
    fn a_range_is_cut_from_the_smallest_that_has_it() {
        let free = nets("10.0.0.0/16 10.2.0.0/24 10.3.0.0/24 10.4.0.0/26");
        for (length, expected) in [(25, "10.2.0.0/25"), (27, "10.4.0.0/27"), (20, "10.0.0.0/20")] {
            assert_eq!(first(&free, length), Some(expected.parse().unwrap()));
        }
        assert_eq!(first(&free, 15), None);
        assert_eq!((size(&free[1]), size(&nets("::/0")[0])), (256, u128::MAX));
    }
}
