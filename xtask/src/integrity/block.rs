//! The blocks that guests write. Guests compile this file too, so it uses only the standard library.
//!
//! A block starts with its number, which is unique in a run. The rest is a checksum of that number and the block's
//! offset, as long as the block. So a torn or misplaced block is detected, and no block compresses.

pub(super) const BYTES: usize = 4096;
/// The number of a block of zeros.
pub(super) const ZEROS: u64 = 0;
/// The number of a block with a wrong checksum.
pub(super) const CORRUPT: u64 = 1;
/// The UDP port of the guests' program.
pub(super) const PORT: u16 = 7000;
/// Names the root disk in place of a serial number.
pub(super) const ROOT_DISK: &str = "root";

/// Returns the content of a block.
pub(super) fn encode(offset: u64, number: u64) -> [u8; BYTES] {
    let mut block = [0; BYTES];
    if number == ZEROS {
        return block;
    }
    block[..8].copy_from_slice(&number.to_le_bytes());
    let mut state = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ offset;
    for word in block[8..].as_chunks_mut::<8>().0 {
        // Xorshift, which is cheap under emulation.
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        word.copy_from_slice(&state.to_le_bytes());
    }
    block
}
