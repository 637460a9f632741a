//! Formats `tracing` events as lines of the retained log.

use std::fmt::{self, Write};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::Context;

use super::RetainedLog;
use crate::text::one_line;

const MESSAGE_BYTES_MAX: usize = 4000;

/// The start of the paths of Mainstay's own sources. Libraries may log headers and frames, which contain tokens.
const OWN_SOURCES: &str = "crates/";

impl<S: Subscriber> Layer<S> for RetainedLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if event.metadata().file().is_some_and(|file| file.starts_with(OWN_SOURCES)) {
            let mut text = EventText::default();
            event.record(&mut text);
            self.note(*event.metadata().level(), &(text.message + &text.fields));
        }
    }
}

/// The time, the level and the cleaned message.
pub(super) fn line(level: Level, message: &str) -> String {
    let mut line = String::new();
    let _infallible = SystemTime.format_time(&mut Writer::new(&mut line));
    format!("{line} {level} {}", one_line(message, MESSAGE_BYTES_MAX))
}

#[derive(Default)]
struct EventText {
    message: String,
    fields: String,
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _infallible = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
