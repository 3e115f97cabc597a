//! Captures `error!` events, each of which fails the simulation. Other levels are filtered out at
//! no cost.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{Layer, Registry};

/// The errors logged so far.
#[derive(Clone, Debug, Default)]
pub struct ErrorLog(Arc<Mutex<Vec<String>>>);

impl ErrorLog {
    /// Runs `work` and captures the errors it logs.
    pub fn listen<T>(&self, work: impl FnOnce() -> T) -> T {
        let ear = ErrorLayer(self.clone()).with_filter(LevelFilter::ERROR);
        tracing::subscriber::with_default(Registry::default().with(ear), work)
    }

    /// Drains the captured errors.
    #[must_use]
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().expect("the lock is not poisoned"))
    }
}

struct ErrorLayer(ErrorLog);

impl<S: tracing::Subscriber> Layer<S> for ErrorLayer {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut text = Text(event.metadata().target().to_owned());
        event.record(&mut text);
        self.0.0.lock().expect("the lock is not poisoned").push(text.0);
    }
}

struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        let _ = write!(self.0, " {}={value:?}", field.name());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_captured_and_warnings_are_not() {
        let error_log = ErrorLog::default();
        error_log.listen(|| {
            tracing::warn!("odd but working");
            tracing::error!(seq = 7, "broken");
        });
        let heard = error_log.take();
        assert_eq!(heard.len(), 1);
        assert!(heard[0].contains("broken") && heard[0].contains("seq=7"), "{heard:?}");
    }
}
