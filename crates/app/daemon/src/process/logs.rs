//! Logs: structured, on standard error, one event per change of state. Recent lines are also retained for bundles.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use config::{Settings, keys};
use diagnostics::log::RetainedLog;
use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload::Handle;
use tracing_subscriber::util::SubscriberInitExt;
use world::World;

/// A handle for changing a running process's log level.
pub struct Logs(Option<SetLevel>);

/// Sets the log level.
type SetLevel = Arc<dyn Fn(&str) + Send + Sync>;

impl Logs {
    /// Follows the configured log level, unless the environment overrides it.
    pub fn follow(&self, world: &World, settings: &Arc<Settings>) {
        if let Some(set) = self.0.clone() {
            settings.follow(world, move |settings| set(settings.get(&keys::LOG_LEVEL)));
        }
    }
}

/// Starts logging for this process. `MAINSTAY_LOG` is a filter like `RUST_LOG` and overrides the configuration;
/// `MAINSTAY_LOG_FORMAT=json` selects JSON output.
pub fn start() -> Logs {
    let from_env = EnvFilter::try_from_env("MAINSTAY_LOG").ok();
    let configured = from_env.is_none();
    let filter = from_env.unwrap_or_else(|| EnvFilter::new("info"));
    let json = std::env::var("MAINSTAY_LOG_FORMAT").is_ok_and(|format| format == "json");
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_target(false);
    // A second start in one process (tests) finds logging on already.
    let (set, _already_on) = if json {
        let builder = builder.json().with_filter_reloading();
        (setter(builder.reload_handle()), builder.finish().with(retained().clone()).try_init())
    } else {
        let builder = builder.with_filter_reloading();
        (setter(builder.reload_handle()), builder.finish().with(retained().clone()).try_init())
    };
    Logs(configured.then_some(set))
}

/// The retained log. Like the subscriber that fills it, it exists once in a process.
pub fn retained() -> &'static RetainedLog {
    static LOG: LazyLock<RetainedLog> = LazyLock::new(RetainedLog::default);
    &LOG
}

/// Writes the retained log to `dir`, with a line for this start and for each panic.
pub fn retain_in(dir: &Path) {
    retained()
        .note(Level::INFO, &format!("the process has started release={} pid={}", super::RELEASE, std::process::id()));
    retained().write_to(dir);
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        // A formatted message may contain any value.
        let message = panic.payload().downcast_ref::<&str>().copied().unwrap_or("see standard error");
        let location = panic.location().map(ToString::to_string).unwrap_or_default();
        retained().note(Level::ERROR, &format!("panic at {location}: {message}"));
    }));
}

/// Prints the error with which the process exits, and retains it.
pub fn fatal(message: &str) {
    eprintln!("mainstay: {message}");
    retained().note(Level::ERROR, &format!("the process exits: {message}"));
}

fn setter<S: 'static>(handle: Handle<EnvFilter, S>) -> SetLevel {
    Arc::new(move |level| {
        // It fails only if logging is off for good.
        let _no_subscriber = handle.reload(EnvFilter::new(level));
    })
}
