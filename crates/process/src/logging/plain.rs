//! Warnings and errors as plain sentences on stderr, for a person who checks a configuration.

use super::{FATAL, Fields};
use serde_json::Value;
use tracing::{Event, Level, Subscriber, level_filters::LevelFilter};
use tracing_subscriber::{Layer, layer::Context, prelude::*};

/// Takes the place of [`super::start`]. No log setting has an effect.
pub fn start_plain() {
    let subscriber = tracing_subscriber::registry().with(Plain.with_filter(LevelFilter::WARN));
    // This fails only if logging has started already.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

struct Plain;

impl<S: Subscriber> Layer<S> for Plain {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        let level = match *metadata.level() {
            Level::ERROR => "error",
            _ => "warning",
        };
        // The message of a fatal error would only say that the start has failed.
        let cause = fields.rest.iter().find(|(name, _)| *name == "error");
        match cause.filter(|_| metadata.target() == FATAL) {
            Some((_, cause)) => eprintln!("{level}: {}", text(cause)),
            None => {
                let details = fields.rest.iter();
                let details: String = details
                    .map(|(name, value)| format!(" ({name}: {})", text(value)))
                    .collect();
                eprintln!("{level}: {}{details}", fields.message);
            }
        }
    }
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
