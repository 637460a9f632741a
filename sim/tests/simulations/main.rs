//! The simulator's tests that take minutes: the long suites `simulation` and `planted`.

mod planted;
mod replays;
mod samples;
mod storms;
mod years;
