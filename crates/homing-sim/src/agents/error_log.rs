//! Captures `error!` events, each of which fails the simulation. Other levels are filtered out at
//! no cost.

use std::fmt::Write as _;
use std::sync::mpsc::{Sender, channel};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{Layer, Registry};

/// Runs `work` and also returns the errors that it logs.
pub(super) fn capture_errors<T>(work: impl FnOnce() -> T) -> (T, Vec<String>) {
    let (sender, errors) = channel();
    let layer = ErrorLayer(sender).with_filter(LevelFilter::ERROR);
    let result = tracing::subscriber::with_default(Registry::default().with(layer), work);
    (result, errors.try_iter().collect())
}

struct ErrorLayer(Sender<String>);

impl<S: tracing::Subscriber> Layer<S> for ErrorLayer {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut text = event.metadata().target().to_owned();
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            let _ = write!(text, " {}={value:?}", field.name());
        });
        let _ = self.0.send(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_captured_and_warnings_are_not() {
        let ((), heard) = capture_errors(|| {
            tracing::warn!("odd but working");
            tracing::error!(seq = 7, "broken");
        });
        assert_eq!(heard.len(), 1);
        assert!(heard[0].contains("broken") && heard[0].contains("seq=7"), "{heard:?}");
    }
}
