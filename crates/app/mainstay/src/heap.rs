//! The allocator. A cell allocates for each request and frees on other threads, which mimalloc handles better than the C library.

use std::ffi::{c_int, c_long};

#[global_allocator]
static HEAP: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay`, for which the bindings have no constant.
const PURGE_DELAY: c_int = 15;
/// How long free memory stays with the process. With mimalloc's own second, a busy cell keeps returning pages to the kernel
/// and faulting them in again.
const PURGE_DELAY_MS: c_long = 10_000;

// SAFETY: these are the signatures in `mimalloc.h`. Both functions check the option's range, and access one integer.
#[expect(unsafe_code, reason = "mimalloc has no safe interface to its options")]
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// Sets the options that the environment has not set. It must be called before a second thread starts.
pub(crate) fn configure() {
    mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_is_the_purge_delay() {
        assert_eq!(mi_option_get(PURGE_DELAY), 1000, "mimalloc has changed the default, or renumbered its options");
        configure();
        assert_eq!(mi_option_get(PURGE_DELAY), PURGE_DELAY_MS);
    }
}
