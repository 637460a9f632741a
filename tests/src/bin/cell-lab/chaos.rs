//! `cargo xtask chaos`: interactive chaos runs. Prints one line per event and a summary table.

use std::process::ExitCode;
use std::time::Duration;

use cell_tests::chaos::{self, Layout, Storm};
use clap::{Parser, ValueEnum};
use tokio::signal::unix::{SignalKind, signal};

/// Kill, pause and starve the processes of real cells under load, and verify that every acknowledged request took
/// effect.
#[derive(Parser)]
pub(crate) struct Args {
    /// Duration of each run [default: one round of the short plan, as in the tests].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=45))]
    minutes: Option<u64>,
    /// Seed of the fault plan [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// The hypervisor driver to test.
    #[arg(long, value_enum, default_value = "both")]
    driver: Driver,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Driver {
    /// Fake nodes: first with all control roles in one process, then with one process per role.
    Fake,
    /// Real guests.
    Qemu,
    /// One after the other.
    Both,
}

/// The first interrupt aborts the run and cleans up; a second one exits immediately.
fn handle_interrupts() {
    std::thread::spawn(|| {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be built");
        runtime.block_on(async {
            let mut terminate = signal(SignalKind::terminate()).expect("a signal handler can be installed");
            let mut interrupt = signal(SignalKind::interrupt()).expect("a signal handler can be installed");
            let mut next = async || tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} };
            next().await;
            chaos::abort();
            next().await;
            std::process::exit(130);
        });
    });
}

pub(crate) fn run(args: &Args) -> ExitCode {
    handle_interrupts();
    let seed = args.seed.unwrap_or_else(chaos::any_seed);
    let layouts: &[Layout] = match args.driver {
        Driver::Fake => &[Layout::Together, Layout::Split],
        Driver::Qemu => &[Layout::Guests],
        Driver::Both => &[Layout::Together, Layout::Split, Layout::Guests],
    };
    for layout in layouts {
        let span = args.minutes.map(|minutes| Duration::from_secs(60 * minutes));
        let tally = chaos::run(&Storm { layout: *layout, seed, span });
        println!("\n{}, seed {seed}, {tally}", layout.name());
    }
    ExitCode::SUCCESS
}
