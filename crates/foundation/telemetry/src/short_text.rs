//! A string on the stack, for ids and the keys of metric series.

use std::fmt;

const CAPACITY: usize = 128;

/// A write that does not fit fails, and adds nothing.
pub(crate) struct ShortText {
    bytes: [u8; CAPACITY],
    length: usize,
}

impl Default for ShortText {
    fn default() -> ShortText {
        ShortText { bytes: [0; CAPACITY], length: 0 }
    }
}

impl ShortText {
    pub(crate) fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.length]).expect("only whole strings are written")
    }
}

impl fmt::Write for ShortText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = self.length + text.len();
        self.bytes.get_mut(self.length..end).ok_or(fmt::Error)?.copy_from_slice(text.as_bytes());
        self.length = end;
        Ok(())
    }
}
