//! Aligned columns that fit the terminal.
//!
//! A table that is too wide leaves out its optional columns, so that each item keeps one line.
//! Only then does it wrap its widest cells, and as a last resort each row becomes a block of
//! labelled lines. No cell is truncated.

use std::borrow::Cow;
use std::fmt::Display;
use std::iter::repeat_n;

use super::listed;
use super::wrap::{columns, phrases, wrap};

const GAP: &str = "  ";
/// Wrapping cells narrower than this would make them hard to read.
const WRAPPED_COLUMNS_MIN: usize = 14;

/// A table with one row per item, columns two spaces apart and notes below their rows.
pub(crate) struct Table<'a, T> {
    items: Vec<&'a T>,
    grid: Grid,
}

impl<'a, T> Table<'a, T> {
    pub(crate) fn of(items: impl IntoIterator<Item = &'a T>) -> Self {
        let items: Vec<_> = items.into_iter().collect();
        let rows = vec![Row::default(); items.len()];
        Self { items, grid: Grid { headings: Vec::new(), optional: &[], rows } }
    }

    /// Adds a column; an empty cell is shown as `–`.
    pub(crate) fn column<C: Display>(
        mut self,
        heading: &'static str,
        cell: impl Fn(&'a T) -> C,
    ) -> Self {
        self.grid.headings.push(heading);
        for (row, item) in self.grid.rows.iter_mut().zip(&self.items) {
            row.cells.push(one_line(or_dash(&cell(item).to_string())));
        }
        self
    }

    /// Adds a column whose cells hold an `Option` or a list.
    pub(crate) fn list<L>(self, heading: &'static str, cell: impl Fn(&'a T) -> L) -> Self
    where
        L: IntoIterator<Item: Display>,
    {
        self.column(heading, |item| listed(cell(item)))
    }

    /// Adds indented notes under each row.
    pub(crate) fn notes<N>(mut self, notes: impl Fn(&'a T) -> N) -> Self
    where
        N: IntoIterator<Item: AsRef<str>>,
    {
        for (row, item) in self.grid.rows.iter_mut().zip(&self.items) {
            row.notes.extend(notes(item).into_iter().map(|note| one_line(note.as_ref())));
        }
        self
    }

    /// Names the columns that a narrow terminal may leave out, least useful first.
    pub(crate) fn optional(mut self, optional: &'static [&'static str]) -> Self {
        self.grid.optional = optional;
        self
    }

    pub(crate) fn render(&self) -> String {
        self.grid.render_within(crate::output::width())
    }

    /// Renders the table, or returns `otherwise` if it has no rows.
    pub(crate) fn render_or(&self, otherwise: &str) -> String {
        if self.items.is_empty() { otherwise.to_owned() } else { self.render() }
    }
}

/// The text of a table.
#[derive(Clone)]
struct Grid {
    headings: Vec<&'static str>,
    optional: &'static [&'static str],
    rows: Vec<Row>,
}

#[derive(Clone, Default)]
struct Row {
    cells: Vec<String>,
    notes: Vec<String>,
}

impl Grid {
    fn render_within(&self, limit: Option<usize>) -> String {
        self.columns_within(limit).unwrap_or_else(|| wrap(&self.blocks(), limit))
    }

    fn columns_within(&self, limit: Option<usize>) -> Option<String> {
        let mut widths = self.widest(columns, columns);
        let total = widths.iter().sum::<usize>() + GAP.len() * (widths.len() - 1);
        let excess = limit.map_or(0, |limit| total.saturating_sub(limit));
        if excess > 0 {
            if let Some(narrowed) = self.narrowed() {
                return narrowed.columns_within(limit);
            }
            widths = self.shrunk(widths, excess)?;
        }

        let indent = " ".repeat(widths[0].min(limit.map_or(usize::MAX, |limit| limit / 8)));
        let mut text = String::new();
        push_row(&mut text, self.headings.iter().copied(), &widths);
        for row in &self.rows {
            push_row(&mut text, row.cells.iter().map(String::as_str), &widths);
            for note in &row.notes {
                text.push_str(&wrap(&format!("{indent}{GAP}└ {note}\n"), limit));
            }
        }
        Some(text)
    }

    /// Returns a copy without the first optional column.
    fn narrowed(&self) -> Option<Self> {
        let (heading, optional) = self.optional.split_first()?;
        let column = self.headings.iter().position(|own| own == heading)?;
        let mut table = Self { optional, ..self.clone() };
        table.headings.remove(column);
        for row in &mut table.rows {
            row.cells.remove(column);
        }
        Some(table)
    }

    /// Returns the largest measure in each column.
    fn widest(&self, of_heading: fn(&str) -> usize, of_cell: fn(&str) -> usize) -> Vec<usize> {
        let mut widths: Vec<_> = self.headings.iter().copied().map(of_heading).collect();
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(&row.cells) {
                *width = of_cell(cell).max(*width);
            }
        }
        widths
    }

    /// Takes `excess` from the columns that can best wrap, or returns `None` if they cannot.
    fn shrunk(&self, mut widths: Vec<usize>, excess: usize) -> Option<Vec<usize>> {
        let minimum = self.widest(longest_phrase, narrowest);
        for _ in 0..excess {
            let loosest = (0..widths.len())
                .filter(|i| widths[*i] > minimum[*i])
                .max_by_key(|i| widths[*i] - minimum[*i])?;
            widths[loosest] -= 1;
        }
        Some(widths)
    }

    fn blocks(&self) -> String {
        let block = |row: &Row| {
            let cells = self.headings.iter().copied().zip(row.cells.iter().cloned());
            let notes = row.notes.iter().map(|note| ("", note.clone()));
            fields(&cells.chain(notes).collect::<Vec<_>>())
        };
        self.rows.iter().map(block).collect::<Vec<_>>().join("\n")
    }
}

/// Returns the least width to which a cell may be wrapped.
fn narrowest(cell: &str) -> usize {
    longest_phrase(cell).max(columns(cell).min(WRAPPED_COLUMNS_MIN))
}

fn longest_phrase(text: &str) -> usize {
    phrases(text).iter().map(|words| columns(&words.join(" "))).max().unwrap_or(0)
}

/// Appends the lines of a row.
fn push_row<'c>(text: &mut String, cells: impl Iterator<Item = &'c str>, widths: &[usize]) {
    let cells: Vec<_> = cells.zip(widths).map(|(cell, width)| cell_lines(cell, *width)).collect();
    for number in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
        let start = text.len();
        for (lines, width) in cells.iter().zip(widths) {
            let part = lines.get(number).map_or("", Cow::as_ref);
            text.push_str(part);
            text.extend(repeat_n(' ', width.saturating_sub(columns(part))));
            text.push_str(GAP);
        }
        text.truncate(start + text[start..].trim_end().len());
        text.push('\n');
    }
}

fn cell_lines(cell: &str, width: usize) -> Vec<Cow<'_, str>> {
    if columns(cell) <= width {
        return vec![cell.into()];
    }
    let mut lines: Vec<String> = Vec::new();
    for phrase in phrases(cell).iter().map(|words| words.join(" ")) {
        match lines.last_mut() {
            Some(line) if columns(line) + columns(&phrase) < width => line.extend([" ", &phrase]),
            _ => lines.push(phrase),
        }
    }
    lines.into_iter().map(Cow::from).collect()
}

/// Formats indented `label  value` lines with the values aligned; an empty one is shown as `–`.
pub(crate) fn fields(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(label, _)| label.chars().count()).max().unwrap_or(0);
    fields_in(width, pairs)
}

/// Formats [`fields`] with a fixed label width, so that several blocks line up.
pub(crate) fn fields_in(width: usize, pairs: &[(&str, String)]) -> String {
    let next_line = format!("\n  {}  ", pad("", width));
    let line = |(label, value): &(&str, String)| {
        format!("  {}  {}\n", pad(label, width), or_dash(value).replace('\n', &next_line))
    };
    pairs.iter().map(line).collect()
}

fn or_dash(text: &str) -> &str {
    if text.is_empty() { "–" } else { text }
}

/// Escapes a cell before it is measured, and keeps it from imitating further rows.
fn one_line(text: &str) -> String {
    crate::output::escape(&text.replace(['\r', '\n', '\t'], " "))
}

fn pad(text: &str, width: usize) -> String {
    format!("{text}{}", " ".repeat(width.saturating_sub(columns(text))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table<'a>(headings: &[&'static str], rows: &'a [Vec<&str>]) -> Table<'a, Vec<&'a str>> {
        let columns = headings.iter().enumerate();
        columns.fold(Table::of(rows), |table, (i, heading)| table.column(heading, |row| row[i]))
    }

    #[test]
    fn columns_are_aligned_and_lines_have_no_trailing_spaces() {
        let rows = [vec!["agent-b", "relay", "why: udp is blocked"], vec!["é", ""]];
        let table = table(&["NAME", "PATH"], &rows).notes(|row| row.get(2)).grid;
        let expected =
            "NAME     PATH\nagent-b  relay\n         └ why: udp is blocked\né        –\n";
        assert_eq!(table.render_within(None), expected);
    }

    #[test]
    fn a_wide_table_wraps_and_then_becomes_blocks() {
        let rows = [vec!["a-long-agent-name", "nightly reports for sales"]];
        let table = table(&["NAME", "REASON"], &rows).grid;
        let wrapped = "NAME               REASON\na-long-agent-name  nightly reports\n                   for sales\n";
        assert_eq!(table.render_within(Some(35)), wrapped);
        let blocks =
            "  NAME    a-long-agent-name\n  REASON  nightly reports for\n          sales\n";
        assert_eq!(table.render_within(Some(30)), blocks);
    }

    #[test]
    fn optional_columns_are_left_out_before_rows_become_blocks() {
        let rows = [vec!["a", "1", "2", "3"]];
        let table = table(&["NAME", "RTT", "RX", "VERSION"], &rows).optional(&["RX", "RTT"]).grid;
        let first_line = |limit| table.render_within(Some(limit)).lines().next().map(String::from);
        assert_eq!(first_line(22).unwrap(), "NAME  RTT  RX  VERSION");
        assert_eq!(first_line(21).unwrap(), "NAME  RTT  VERSION");
        assert_eq!(first_line(17).unwrap(), "NAME  VERSION");
        assert_eq!(table.render_within(Some(12)).lines().count(), 4, "a block has every column");
    }

    #[test]
    fn optional_columns_are_left_out_before_cells_wrap() {
        let rows = [vec!["a", "3 ms", "nightly reports for sales"]];
        let table = table(&["NAME", "RTT", "REASON"], &rows).optional(&["RTT"]).grid;
        assert_eq!(
            table.render_within(Some(35)),
            "NAME  REASON\na     nightly reports for sales\n"
        );
    }

    #[test]
    fn a_cell_cannot_imitate_a_row_or_reorder_its_neighbours() {
        let table = table(&["A", "B"], &[vec!["x\ny\u{202e}", "z"]]).grid;
        assert_eq!(table.render_within(None), "A          B\nx y\\u202e  z\n");
    }

    #[test]
    fn field_values_start_in_one_column() {
        let text = fields(&[("name", "a".into()), ("node ID", "b".into())]);
        assert_eq!(text, "  name     a\n  node ID  b\n");
        assert_eq!(fields_in(7, &[("cost", "c".into())]), "  cost     c\n");
    }
}
