//! The allocator of every process: mimalloc behind a cache of the small blocks that each thread has freed.
//!
//! A cell allocates for each request and frees on other threads. mimalloc handles that better than the C library, and
//! compiles in seconds. But it reuses a block only after the other free blocks of its page, when the block has left the
//! processor's cache, and it returns another thread's block with an atomic operation. The cache avoids both.
//!
//! Some threads free more than they allocate, such as the store's. Their surplus reaches the others through a shared stack.
//!
//! The cache saves about 8 % of the CPU of creates on the embedded store. jemalloc was no better, and mimalloc 2 worse.

#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use mimalloc::MiMalloc;

/// The alignment of cached blocks, and the step between their sizes.
const STEP_BYTES: usize = 16;
/// The number of cached sizes.
const CLASSES: usize = 64;
/// The most blocks of one size in a thread's cache.
const STACK_BLOCKS_MAX: usize = 64;
/// The most bytes of one size in a thread's cache. A thread thus retains less than 1 MiB.
const STACK_BYTES_MAX: usize = 16 << 10;
/// The most blocks of one size in the shared stack.
const SHARED_BLOCKS_MAX: usize = 4096;
/// The most bytes of one size in the shared stack. All sizes thus retain less than 16 MiB.
const SHARED_BYTES_MAX: usize = 256 << 10;

#[global_allocator]
static HEAP: CachingAllocator = CachingAllocator;

static SHARED: [SharedStack; CLASSES] = [const { SharedStack::new() }; CLASSES];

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

    /// The most blocks of this class in a thread's cache.
    fn capacity(self) -> usize {
        STACK_BLOCKS_MAX.min(STACK_BYTES_MAX / self.layout().size())
    }
}

/// A thread's free blocks of one class. A linked list would have to read the blocks, which may be in another core's cache.
struct BlockStack {
    length: Cell<usize>,
    blocks: [Cell<*mut u8>; STACK_BLOCKS_MAX],
}

impl BlockStack {
    const fn new() -> BlockStack {
        BlockStack { length: Cell::new(0), blocks: [const { Cell::new(ptr::null_mut()) }; STACK_BLOCKS_MAX] }
    }

    /// Removes the most recently freed block.
    fn pop(&self) -> Option<*mut u8> {
        let top = self.length.get().checked_sub(1)?;
        self.length.set(top);
        self.blocks.get(top).map(Cell::get)
    }

    /// Adds a free block. Returns whether there was space for it.
    fn push(&self, class: SizeClass, block: *mut u8) -> bool {
        let length = self.length.get();
        // The same bound as `capacity`, without a division in every `dealloc`.
        let has_space = length < STACK_BLOCKS_MAX && (length + 1) * class.layout().size() <= STACK_BYTES_MAX;
        if has_space {
            self.blocks[length].set(block);
            self.length.set(length + 1);
        }
        has_space
    }
}

/// A block in the shared stack.
#[derive(Clone, Copy)]
struct FreeBlock(*mut u8);

// SAFETY: a free block belongs to the stack that holds it, and mimalloc lets any thread use and free it.
unsafe impl Send for FreeBlock {}

/// The free blocks of one class that threads pass to each other, half a cache at a time. A thread never waits for the lock.
struct SharedStack {
    /// It changes only under the lock. Reading it without the lock spares an empty or full stack the contention.
    length: AtomicUsize,
    blocks: Mutex<[FreeBlock; SHARED_BLOCKS_MAX]>,
}

impl SharedStack {
    const fn new() -> SharedStack {
        SharedStack { length: AtomicUsize::new(0), blocks: Mutex::new([FreeBlock(ptr::null_mut()); SHARED_BLOCKS_MAX]) }
    }

    /// Moves some blocks to `empty`.
    #[cold]
    fn refill(&self, class: SizeClass, empty: &BlockStack) {
        if self.length.load(Ordering::Relaxed) == 0 {
            return;
        }
        let Ok(blocks) = self.blocks.try_lock() else { return };
        let length = self.length.load(Ordering::Relaxed);
        let left = length.saturating_sub(class.capacity() / 2);
        for (slot, block) in empty.blocks.iter().zip(&blocks[left..length]) {
            slot.set(block.0);
        }
        empty.length.set(length - left);
        self.length.store(left, Ordering::Relaxed);
    }

    /// Takes the older half of the blocks in `full`, if they fit.
    #[cold]
    fn relieve(&self, class: SizeClass, full: &BlockStack) {
        let count = full.length.get() / 2;
        let fits = |length: usize| length <= SHARED_BLOCKS_MAX && length * class.layout().size() <= SHARED_BYTES_MAX;
        if !fits(self.length.load(Ordering::Relaxed) + count) {
            return;
        }
        let Ok(mut blocks) = self.blocks.try_lock() else { return };
        let length = self.length.load(Ordering::Relaxed);
        if !fits(length + count) {
            return;
        }
        for (slot, block) in blocks[length..length + count].iter_mut().zip(&full.blocks) {
            *slot = FreeBlock(block.get());
        }
        self.length.store(length + count, Ordering::Relaxed);
        for (slot, newer) in full.blocks.iter().zip(&full.blocks[count..full.length.get()]) {
            slot.set(newer.get());
        }
        full.length.set(full.length.get() - count);
    }
}

struct ThreadCache([BlockStack; CLASSES]);

impl ThreadCache {
    /// Removes a free block.
    fn pop(&self, class: SizeClass) -> Option<*mut u8> {
        let stack = &self.0[class.0];
        stack.pop().or_else(|| {
            SHARED[class.0].refill(class, stack);
            stack.pop()
        })
    }

    /// Adds a free block. Returns whether there was space for it.
    fn push(&self, class: SizeClass, block: *mut u8) -> bool {
        let stack = &self.0[class.0];
        stack.push(class, block) || {
            SHARED[class.0].relieve(class, stack);
            stack.push(class, block)
        }
    }
}

impl Drop for ThreadCache {
    fn drop(&mut self) {
        for class in (0..CLASSES).map(SizeClass) {
            while let Some(block) = self.0[class.0].pop() {
                // SAFETY: the cache owned the block, which mimalloc allocated with this layout.
                unsafe { MiMalloc.dealloc(block, class.layout()) };
            }
        }
    }
}

struct CachingAllocator;

// SAFETY: every block is from mimalloc, and has at least the requested size and alignment. A cached block is in one stack
// until it is reused. Nothing unwinds: `try_with` fails during a thread's exit, and mimalloc is used instead.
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
        drop(black_box(Vec::from_iter((1..SIZE_MAX).map(|size| vec![vec![1_u8; size]; 64]))));
        let lengths = CACHE.with(|cache| cache.0.each_ref().map(|stack| stack.length.get()));
        let bytes: usize = (0..CLASSES).map(|index| lengths[index] * SizeClass(index).layout().size()).sum();
        assert!((384 << 10..1 << 20).contains(&bytes), "{bytes}");
    }

    #[test]
    fn shared_stack_returns_each_block_once_and_is_bounded() {
        for class in [0, 20, CLASSES - 1].map(SizeClass) {
            let shared = Box::new(SharedStack::new());
            let stack = BlockStack::new();
            // The stacks never access a block, so numbers stand for them.
            let is_stored = |number: &usize| {
                let block = ptr::without_provenance_mut(*number);
                stack.push(class, block) || {
                    shared.relieve(class, &stack);
                    stack.push(class, block)
                }
            };
            let stored = (1..).take_while(is_stored).count();
            let bound = SHARED_BLOCKS_MAX.min(SHARED_BYTES_MAX / class.layout().size());
            assert!((bound..=bound + class.capacity()).contains(&stored), "{stored}");

            let take = || {
                if stack.length.get() == 0 {
                    shared.refill(class, &stack);
                }
                stack.pop().map(|block| block.addr())
            };
            assert!(std::iter::from_fn(take).eq((1..=stored).rev()));
        }
    }

    #[test]
    fn blocks_that_other_threads_free_have_one_owner() {
        std::thread::scope(|scope| {
            for fill in 1..=4_u8 {
                let (sender, receiver) = std::sync::mpsc::sync_channel::<Vec<u8>>(500);
                scope.spawn(move || (0..20_000).for_each(|number| sender.send(vec![fill; 1 + number % 200]).unwrap()));
                scope.spawn(move || assert!(receiver.iter().all(|block| block.iter().all(|byte| *byte == fill))));
            }
        });
    }
}
