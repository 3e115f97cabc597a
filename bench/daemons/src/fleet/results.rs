//! Collects figures and missed limits, and prints them as tables or JSON.

use std::time::Instant;

use serde_json::{Map, Value, json};

/// Named figures. All rows of a table have the same names.
pub type Row = Vec<(&'static str, Value)>;

pub struct Results {
    began: Instant,
    tables: Vec<(&'static str, Vec<Row>)>,
    /// Every figure that has a limit, beside that limit.
    limits: Vec<Row>,
    missed: Vec<String>,
}

impl Results {
    pub fn new() -> Self {
        Self { began: Instant::now(), tables: Vec::new(), limits: Vec::new(), missed: Vec::new() }
    }

    /// Prints a line of progress on standard error.
    pub fn progress(&self, text: &str) {
        eprintln!("[{:>4} s] {text}", self.began.elapsed().as_secs());
    }

    /// Adds a row, and shows it as progress so that an interrupted run leaves its figures.
    pub fn add(&mut self, table: &'static str, row: Row) {
        let cells: Vec<_> =
            row.iter().map(|(name, value)| format!("{name}={}", cell(value))).collect();
        self.progress(&format!("{table}: {}", cells.join(" ")));
        match self.tables.iter_mut().find(|(name, _)| *name == table) {
            Some((_, rows)) => rows.push(row),
            None => self.tables.push((table, vec![row])),
        }
    }

    /// Notes a miss if `value` is above `limit`.
    pub fn limit(&mut self, what: &str, value: f64, limit: f64) {
        self.judge(what, value, "at most", limit, value <= limit);
    }

    /// Notes a miss if `value` is below `limit`.
    pub fn at_least(&mut self, what: &str, value: f64, limit: f64) {
        self.judge(what, value, "at least", limit, value >= limit);
    }

    fn judge(&mut self, what: &str, value: f64, bound: &str, limit: f64, is_kept: bool) {
        if !is_kept {
            self.miss(format!("{what}: {} should be {bound} {}", figure(value), figure(limit)));
        }
        self.limits.push(vec![
            ("figure", json!(what)),
            ("value", figure(value)),
            ("bound", json!(bound)),
            ("limit", figure(limit)),
        ]);
    }

    /// Lists the tables that have rows, with the limits last.
    fn tables(&self) -> impl Iterator<Item = (&str, &Vec<Row>)> {
        let tables = self.tables.iter().map(|(name, rows)| (*name, rows));
        tables.chain([("limits", &self.limits)]).filter(|(_, rows)| !rows.is_empty())
    }

    pub fn miss(&mut self, text: String) {
        self.missed.push(text);
    }

    pub fn are_within_limits(&self) -> bool {
        self.missed.is_empty()
    }

    pub fn json(&self) -> Value {
        let object = |row: &Row| row.iter().cloned().collect::<Value>();
        let tables = self.tables();
        let mut all: Map<_, _> = tables
            .map(|(name, rows)| (name.to_string(), rows.iter().map(object).collect()))
            .collect();
        all.insert("missed".into(), json!(self.missed));
        all.into()
    }

    pub fn text(&self) -> String {
        let mut lines = Vec::new();
        for (name, rows) in self.tables() {
            let mut cells =
                vec![rows[0].iter().map(|(name, _)| name.to_string()).collect::<Vec<_>>()];
            cells.extend(rows.iter().map(|row| row.iter().map(|(_, value)| cell(value)).collect()));
            let width =
                |column: usize| cells.iter().map(|row| row[column].len()).max().unwrap_or(0);
            lines.push(format!("== {name}"));
            for row in &cells {
                let padded =
                    row.iter().enumerate().map(|(i, text)| format!("{text:>0$}", width(i)));
                lines.push(padded.collect::<Vec<_>>().join("  "));
            }
        }
        lines.extend(self.missed.iter().map(|text| format!("MISSED: {text}")));
        lines.join("\n")
    }
}

/// Rounds to three decimal places, or to one from 10 upwards.
pub fn figure(value: f64) -> Value {
    let scale = if value.abs() < 10.0 { 1_000.0 } else { 10.0 };
    json!((value * scale).round() / scale)
}

/// Returns the median, or the higher of the two middle values.
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

pub fn maximum(values: &[f64]) -> f64 {
    values.iter().copied().reduce(f64::max).unwrap_or_default()
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
