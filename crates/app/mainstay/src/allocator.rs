//! The allocator of every process: mimalloc behind a cache of the small blocks that each thread has freed.
//!
//! A cell allocates for each request and frees on other threads. mimalloc handles that better than the C library, and
//! compiles in seconds. But it reuses a block only after the other free blocks of its page, when the block has left the
//! processor's cache, and it returns another thread's block with an atomic operation. The cache avoids both.

#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;

use mimalloc::MiMalloc;

/// The alignment of cached blocks, and the step between their sizes.
const STEP_BYTES: usize = 16;
/// The number of cached sizes.
const CLASSES: usize = 64;
/// The most blocks of one size in a thread's cache.
const STACK_BLOCKS_MAX: usize = 48;
/// The most bytes of one size in a thread's cache. A thread thus retains less than 512 KiB.
const STACK_BYTES_MAX: usize = 8192;

#[global_allocator]
static HEAP: CachingAllocator = CachingAllocator;

thread_local! {
    // Since Rust 1.93, registering the destructor does not call the global allocator.
    static CACHE: ThreadCache = const { ThreadCache([const { BlockStack::new() }; CLASSES]) };
}

/// A size of cached blocks. Each block of a class is allocated with the class's layout, also if it bypasses the cache,
/// because any thread may free it and reuse it for the largest request of that class.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SizeClass(usize);

impl SizeClass {
    fn of(layout: Layout) -> Option<SizeClass> {
        let index = layout.size().wrapping_sub(1) / STEP_BYTES;
        (index < CLASSES && layout.align() <= STEP_BYTES).then_some(SizeClass(index))
    }

    fn layout(self) -> Layout {
        // SAFETY: the alignment is a power of two, and the size is small.
        unsafe { Layout::from_size_align_unchecked((self.0 + 1) * STEP_BYTES, STEP_BYTES) }
    }
}

/// Free blocks of one class. A linked list would have to read the blocks, which may be in another core's cache.
struct BlockStack {
    length: Cell<usize>,
    blocks: [Cell<*mut u8>; STACK_BLOCKS_MAX],
}

impl BlockStack {
    const fn new() -> BlockStack {
        BlockStack { length: Cell::new(0), blocks: [const { Cell::new(ptr::null_mut()) }; STACK_BLOCKS_MAX] }
    }
}

struct ThreadCache([BlockStack; CLASSES]);

impl ThreadCache {
    /// Removes the most recently freed block.
    fn pop(&self, class: SizeClass) -> Option<*mut u8> {
        let stack = &self.0[class.0];
        let top = stack.length.get().checked_sub(1)?;
        stack.length.set(top);
        stack.blocks.get(top).map(Cell::get)
    }

    /// Adds a free block. Returns whether there was space for it.
    fn push(&self, class: SizeClass, block: *mut u8) -> bool {
        let stack = &self.0[class.0];
        let length = stack.length.get();
        let has_space = length < STACK_BLOCKS_MAX && (length + 1) * class.layout().size() <= STACK_BYTES_MAX;
        if has_space {
            stack.blocks[length].set(block);
            stack.length.set(length + 1);
        }
        has_space
    }
}

impl Drop for ThreadCache {
    fn drop(&mut self) {
        for class in (0..CLASSES).map(SizeClass) {
            while let Some(block) = self.pop(class) {
                // SAFETY: the cache owned the block, which mimalloc allocated with this layout.
                unsafe { MiMalloc.dealloc(block, class.layout()) };
            }
        }
    }
}

struct CachingAllocator;

// SAFETY: every block is from mimalloc, and has at least the requested size and alignment. A cached block is in one stack
// of one thread until it is reused. Nothing unwinds: `try_with` fails during a thread's exit, and mimalloc is used instead.
// The methods are not inlined, because they have very many callers.
unsafe impl GlobalAlloc for CachingAllocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = SizeClass::of(layout);
        if let Some(class) = class
            && let Ok(Some(block)) = CACHE.try_with(|cache| cache.pop(class))
        {
            return block;
        }
        // SAFETY: neither layout is empty.
        unsafe { MiMalloc.alloc(class.map_or(layout, SizeClass::layout)) }
    }

    #[inline(never)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: neither layout is empty.
        unsafe { MiMalloc.alloc_zeroed(SizeClass::of(layout).map_or(layout, SizeClass::layout)) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let class = SizeClass::of(layout);
        let is_cached = class.is_some_and(|class| CACHE.try_with(|cache| cache.push(class, block)) == Ok(true));
        if !is_cached {
            // SAFETY: mimalloc allocated the block with this layout.
            unsafe { MiMalloc.dealloc(block, class.map_or(layout, SizeClass::layout)) };
        }
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new size is valid for this alignment.
        let new_layout = unsafe { Layout::from_size_align_unchecked(new_size, layout.align()) };
        match (SizeClass::of(layout), SizeClass::of(new_layout)) {
            // SAFETY: mimalloc allocated the block with this layout.
            (None, None) => unsafe { MiMalloc.realloc(block, layout, new_size) },
            (old, new) if old == new => block,
            // SAFETY: the blocks are distinct, and both have the copied size. After a failure the old one remains valid.
            _ => unsafe {
                let moved = self.alloc(new_layout);
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(block, moved, layout.size().min(new_size));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    /// Beyond the largest class.
    const SIZE_MAX: usize = (CLASSES + 2) * STEP_BYTES;

    #[test]
    fn last_freed_block_is_reused_first() {
        let first = black_box(vec![1_u8; 33]);
        let address = first.as_ptr().addr();
        drop(first);
        let second = black_box(vec![2_u8; 48]);
        assert_eq!(second.as_ptr().addr(), address);
    }

    #[test]
    fn class_fits_each_of_its_layouts() {
        for size in 1..SIZE_MAX {
            for align in [1, 8, 16, 32, 4096] {
                let layout = Layout::from_size_align(size, align).unwrap();
                let used = SizeClass::of(layout).map_or(layout, SizeClass::layout);
                assert!((size..size + STEP_BYTES).contains(&used.size()) && used.align() >= align, "{layout:?}");
            }
        }
    }

    #[test]
    fn resized_blocks_keep_their_content() {
        let mut blocks = Vec::from_iter((1..SIZE_MAX).map(|size| vec![size as u8; size]));
        for round in 1..20 {
            for (number, block) in (1..SIZE_MAX).zip(&mut blocks) {
                assert!(block.iter().all(|byte| *byte == number as u8));
                block.resize(number * round % SIZE_MAX + 1, number as u8);
                block.shrink_to_fit();
                assert!(black_box(vec![0_u8; number]).iter().all(|byte| *byte == 0));
            }
        }
    }

    #[test]
    fn cache_of_a_thread_is_bounded() {
        drop(black_box(Vec::from_iter((1..SIZE_MAX).map(|size| vec![vec![1_u8; size]; 8]))));
        let lengths = CACHE.with(|cache| cache.0.each_ref().map(|stack| stack.length.get()));
        let bytes: usize = (0..CLASSES).map(|index| lengths[index] * SizeClass(index).layout().size()).sum();
        assert!((256 << 10..512 << 10).contains(&bytes), "{bytes}");
    }
}
