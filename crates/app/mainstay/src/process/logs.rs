//! Logs: structured, on standard error, one event per change of state.

use std::sync::Arc;

use config::{Settings, keys};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::reload::Handle;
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
        (setter(builder.reload_handle()), builder.try_init())
    } else {
        let builder = builder.with_filter_reloading();
        (setter(builder.reload_handle()), builder.try_init())
    };
    Logs(configured.then_some(set))
}

fn setter<S: 'static>(handle: Handle<EnvFilter, S>) -> SetLevel {
    Arc::new(move |level| {
        // It fails only if logging is off for good.
        let _no_subscriber = handle.reload(EnvFilter::new(level));
    })
}
