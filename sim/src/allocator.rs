//! An allocator that counts the allocations of each thread. A simulated cell runs on one.

#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    static TOTALS: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
    static FREED_BYTES: Cell<u64> = const { Cell::new(0) };
}

/// The number and the bytes of this thread's allocations so far.
pub fn totals() -> (u64, u64) {
    TOTALS.get()
}

/// The bytes that this thread has allocated and not freed.
pub fn live_bytes() -> u64 {
    TOTALS.get().1.saturating_sub(FREED_BYTES.get())
}

/// The global allocator of a test that reads these figures.
pub struct Counting;

// SAFETY: every call is passed to the system's allocator unchanged. The provided `realloc` and `alloc_zeroed` call `alloc`.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (count, bytes) = TOTALS.get();
        TOTALS.set((count + 1, bytes + layout.size() as u64));
        // SAFETY: the caller's guarantees are those that `System` requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        FREED_BYTES.set(FREED_BYTES.get() + layout.size() as u64);
        // SAFETY: `pointer` is from `System`, with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}
