//! Writes metrics in the Prometheus text format (0.0.4).

use std::fmt::{Display, Write};

/// The media type of the text.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The text of a scrape. Names, descriptions and label values must not need escaping.
#[derive(Debug, Default)]
pub struct Text {
    /// Precedes the names that are written from now on.
    pub prefix: &'static str,
    /// What has been written.
    pub written: String,
}

impl Text {
    /// Describes a metric whose samples follow.
    pub fn head(&mut self, name: &str, kind: &str, about: &str) {
        let prefix = self.prefix;
        let _ =
            writeln!(self.written, "# HELP {prefix}{name} {about}\n# TYPE {prefix}{name} {kind}");
    }

    /// Writes one sample.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<_> =
            labels.iter().map(|(label, text)| format!("{label}=\"{text}\"")).collect();
        let labels =
            if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.written, "{}{name}{labels} {value}", self.prefix);
    }

    /// Writes a counter.
    pub fn counter(&mut self, name: &str, about: &str, value: u64) {
        self.head(name, "counter", about);
        self.sample(name, &[], value);
    }

    /// Writes a gauge.
    pub fn gauge(&mut self, name: &str, about: &str, value: impl Display) {
        self.head(name, "gauge", about);
        self.sample(name, &[], value);
    }

    /// Writes a counter with one sample for each value of `label`.
    pub fn by(
        &mut self,
        name: &str,
        about: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl Display, impl Display)>,
    ) {
        self.head(name, "counter", about);
        for (key, value) in values {
            self.sample(name, &[(label, &key.to_string())], value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_follow_their_description() {
        let mut text = Text { prefix: "a_", ..Text::default() };
        text.gauge("up", "Is up.", 1);
        text.by("total", "All.", "kind", [("x", 2)]);
        text.sample("total", &[("kind", "y"), ("le", "+Inf")], 0.5);
        let expected = "# HELP a_up Is up.\n# TYPE a_up gauge\na_up 1\n\
            # HELP a_total All.\n# TYPE a_total counter\na_total{kind=\"x\"} 2\n\
            a_total{kind=\"y\",le=\"+Inf\"} 0.5\n";
        assert_eq!(text.written, expected);
    }
}
