//! This package is only its manifest, which enables the features that otherwise only tests and the simulator enable.
//!
//! `cargo xtask` selects it in every unoptimised build, so that a build with tests reuses one without them. Releases
//! do not select it. It is a program because `--lib` would build a library, with all of its dependencies.

fn main() {}
