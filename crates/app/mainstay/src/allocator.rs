//! The allocator of every process.
//!
//! A cell allocates for each request and frees on other threads. mimalloc handles that better than the C library, and
//! compiles in seconds.

#[global_allocator]
static HEAP: mimalloc::MiMalloc = mimalloc::MiMalloc;
