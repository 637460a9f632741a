//! The query parameter `limit`.

use crate::error::ConsoleError;

const PAGE_DEFAULT: u32 = 50;
const PAGE_MAX: u32 = 1000;

/// The number of rows of a page.
pub(super) fn of_page(requested: Option<u32>) -> Result<u32, ConsoleError> {
    at_most(requested.unwrap_or(PAGE_DEFAULT), PAGE_MAX)
}

pub(super) fn at_most(limit: u32, max: u32) -> Result<u32, ConsoleError> {
    let invalid = || ConsoleError::bad_request(format!("The limit must be 1 to {max}."));
    (1..=max).contains(&limit).then_some(limit).ok_or_else(invalid)
}
