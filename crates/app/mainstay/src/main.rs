//! `mainstay`: a cloud in one binary. It sets the process up, and runs the crate `cli`.

mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    raise_file_limit();
    cli::run()
}

/// Raises the open file limit to the hard limit: the usual soft limit exists for programs that use `select`.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    // On failure fewer connections are possible; code that depends on the limit reads it.
    let _fewer = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
}
