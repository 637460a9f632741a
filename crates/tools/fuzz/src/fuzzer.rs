//! The program behind `cargo xtask fuzz`: runs targets under libFuzzer, each in a process of its own.
//!
//! libFuzzer is linked from the system's LLVM, and reads the coverage counters that the compiler adds to our crates.

#![expect(unsafe_code, reason = "libFuzzer has a C interface")]

use std::ffi::{CString, c_char, c_int, c_uint};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, ensure};
use clap::Parser;
use fuzz::{TARGETS, Target};

/// An input that takes more seconds is saved as a crash.
const INPUT_SECONDS_MAX: u32 = 25;
/// So is an input that takes the process above this many MiB.
const MEMORY_MIB_MAX: u32 = 1024;

/// The target of this process.
static TARGET: OnceLock<&Target> = OnceLock::new();

unsafe extern "C" {
    fn LLVMFuzzerRunDriver(
        argc: *mut c_int,
        argv: *mut *mut *mut c_char,
        callback: unsafe extern "C" fn(*const u8, usize) -> c_int,
    ) -> c_int;
    fn LLVMFuzzerMutate(data: *mut u8, size: usize, size_max: usize) -> usize;
}

/// Fuzzes Mainstay's parsers.
#[derive(Parser)]
struct Options {
    /// The target [default: all, one after the other].
    target: Option<String>,
    /// The time for each target.
    #[arg(long)]
    seconds: u32,
    /// The directory that retains the inputs which reached new code, for the next run.
    #[arg(long)]
    corpus: PathBuf,
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let Some(name) = &options.target else { return run_all() };
    let target = TARGETS.iter().find(|target| target.name == name.as_str()).with_context(|| {
        let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
        format!("there is no fuzz target {name}; the targets are {}", names.join(", "))
    })?;
    run(target, &options)
}

fn run_all() -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for target in TARGETS {
        eprintln!("--- {}", target.name);
        let status =
            Command::new(std::env::current_exe()?).args(std::env::args_os().skip(1)).arg(target.name).status()?;
        failed.extend((!status.success()).then(|| target.crashes().display().to_string()));
    }
    ensure!(failed.is_empty(), "inputs failed, and `cargo test -p fuzz` replays them from {}", failed.join(", "));
    Ok(())
}

/// Hands this process over to libFuzzer, which ends it.
fn run(target: &'static Target, options: &Options) -> anyhow::Result<()> {
    TARGET.get_or_init(|| target);
    let (corpus, seeds) = (options.corpus.join(target.name), options.corpus.join(format!("{}.seeds", target.name)));
    fs::create_dir_all(&corpus)?;
    fs::create_dir_all(target.crashes())?;
    write_seeds(target, &seeds).with_context(|| format!("cannot write {}", seeds.display()))?;
    // libFuzzer saves the input on SIGABRT. A panic must not be caught on its way, as the API and tokio would.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
    let arguments = [
        target.name.to_owned(),
        format!("-max_total_time={}", options.seconds.max(1)),
        format!("-max_len={}", target.bytes_max),
        format!("-timeout={INPUT_SECONDS_MAX}"),
        format!("-report_slow_units={}", 2 * INPUT_SECONDS_MAX),
        format!("-rss_limit_mb={MEMORY_MIB_MAX}"),
        format!("-artifact_prefix={}/", target.crashes().display()),
        "-verbosity=0".to_owned(),
        "-print_funcs=0".to_owned(),
        "-print_final_stats=1".to_owned(),
        corpus.display().to_string(),
        seeds.display().to_string(),
    ];
    let pointers = arguments.into_iter().map(|argument| CString::new(argument).map(CString::into_raw));
    let mut pointers = pointers.collect::<Result<Vec<_>, _>>()?;
    let mut count = c_int::try_from(pointers.len())?;
    pointers.push(std::ptr::null_mut());
    let mut vector = pointers.as_mut_ptr();
    // SAFETY: `vector` holds `count` C strings and a null pointer, which outlive the call.
    let status = unsafe { LLVMFuzzerRunDriver(&raw mut count, &raw mut vector, test_one_input) };
    ensure!(status == 0, "libFuzzer exited with {status}");
    Ok(())
}

/// Replaces the seeds of an earlier run: some contain keys that only this process has.
fn write_seeds(target: &Target, dir: &Path) -> std::io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(dir)?;
    (target.seeds)().iter().enumerate().try_for_each(|(number, seed)| fs::write(dir.join(number.to_string()), seed))
}

unsafe extern "C" fn test_one_input(data: *const u8, size: usize) -> c_int {
    // SAFETY: libFuzzer passes `size` readable bytes.
    let input = if size == 0 { &[][..] } else { unsafe { std::slice::from_raw_parts(data, size) } };
    (TARGET.wait().run)(input);
    0
}

/// libFuzzer finds this function by its name, and calls it instead of its own mutator.
#[unsafe(export_name = "LLVMFuzzerCustomMutator")]
unsafe extern "C" fn mutate(data: *mut u8, size: usize, size_max: usize, seed: c_uint) -> usize {
    // SAFETY: libFuzzer passes a buffer of `size_max` bytes, of which the first `size` are the input.
    unsafe {
        let input = std::slice::from_raw_parts(data, size);
        let mutant = TARGET.wait().mutator.and_then(|mutator| mutator(input, seed, mutate_bytes));
        match mutant.filter(|mutant| (1..=size_max).contains(&mutant.len())) {
            Some(mutant) => {
                data.copy_from_nonoverlapping(mutant.as_ptr(), mutant.len());
                mutant.len()
            }
            None => LLVMFuzzerMutate(data, size, size_max),
        }
    }
}

fn mutate_bytes(bytes: &[u8]) -> Vec<u8> {
    let mut buffer = bytes.to_vec();
    buffer.resize(bytes.len() + 64, 0);
    // SAFETY: the buffer has the stated size.
    let size = unsafe { LLVMFuzzerMutate(buffer.as_mut_ptr(), bytes.len(), buffer.len()) };
    buffer.truncate(size);
    buffer
}
