//! Aligned columns that fit the terminal.
//!
//! A table that is too wide wraps its widest cells, and then leaves out its optional columns. If
//! that is not enough, each row becomes a block of labelled lines. No cell is truncated.

use super::wrap::{columns, phrases, wrap};

const GAP: &str = "  ";
/// Wrapping cells narrower than this would make them hard to read.
const WRAPPED_COLUMNS_MIN: usize = 14;

/// A table with headings, columns two spaces apart and notes below their rows.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    headings: Vec<&'static str>,
    optional: &'static [&'static str],
    rows: Vec<Row>,
}

#[derive(Clone, Debug)]
struct Row {
    cells: Vec<String>,
    notes: Vec<String>,
}

impl Table {
    pub(crate) fn new(headings: &[&'static str]) -> Self {
        Self { headings: headings.to_vec(), optional: &[], rows: Vec::new() }
    }

    /// Names the columns that a narrow terminal may leave out, least useful first.
    pub(crate) fn optional(self, optional: &'static [&'static str]) -> Self {
        Self { optional, ..self }
    }

    /// Adds a row; an empty cell is shown as `–`.
    pub(crate) fn row(&mut self, cells: Vec<String>) {
        debug_assert_eq!(cells.len(), self.headings.len());
        let shown = |c: String| if c.is_empty() { "–".to_owned() } else { one_line(&c) };
        self.rows.push(Row { cells: cells.into_iter().map(shown).collect(), notes: Vec::new() });
    }

    /// Adds an indented note under the last row.
    pub(crate) fn note(&mut self, text: String) {
        if let Some(row) = self.rows.last_mut() {
            row.notes.push(one_line(&text));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn render(&self) -> String {
        self.render_within(crate::output::width())
    }

    fn render_within(&self, limit: Option<usize>) -> String {
        self.columns_within(limit).unwrap_or_else(|| wrap(&self.blocks(), limit))
    }

    fn columns_within(&self, limit: Option<usize>) -> Option<String> {
        let Some(widths) = self.widths(limit) else {
            return self.narrowed()?.columns_within(limit);
        };
        let indent = " ".repeat(widths[0].min(limit.map_or(usize::MAX, |limit| limit / 8)));
        let mut text = row_lines(self.headings.iter().copied(), &widths);
        for row in &self.rows {
            text.push_str(&row_lines(row.cells.iter().map(String::as_str), &widths));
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

    /// Chooses the column widths, or returns `None` if the columns cannot fit.
    fn widths(&self, limit: Option<usize>) -> Option<Vec<usize>> {
        let longest_phrase =
            |text: &str| phrases(text).iter().map(|p| columns(&p.join(" "))).max().unwrap_or(0);
        let mut widths: Vec<_> = self.headings.iter().map(|text| columns(text)).collect();
        let mut minimum: Vec<_> = self.headings.iter().map(|text| longest_phrase(text)).collect();
        for (i, cell) in self.rows.iter().flat_map(|row| row.cells.iter().enumerate()) {
            widths[i] = widths[i].max(columns(cell));
            minimum[i] =
                minimum[i].max(longest_phrase(cell)).max(columns(cell).min(WRAPPED_COLUMNS_MIN));
        }
        let total = widths.iter().sum::<usize>() + GAP.len() * (widths.len() - 1);
        for _ in limit.unwrap_or(total)..total {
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

fn row_lines<'c>(cells: impl Iterator<Item = &'c str>, widths: &[usize]) -> String {
    let cells: Vec<_> = cells.zip(widths).map(|(cell, width)| cell_lines(cell, *width)).collect();
    let line = |n: usize| {
        let parts = cells.iter().map(|lines| lines.get(n).map_or("", String::as_str));
        let padded: Vec<_> = parts.zip(widths).map(|(part, width)| pad(part, *width)).collect();
        format!("{}\n", padded.join(GAP).trim_end())
    };
    (0..cells.iter().map(Vec::len).max().unwrap_or(0)).map(line).collect()
}

fn cell_lines(cell: &str, width: usize) -> Vec<String> {
    if columns(cell) <= width {
        return vec![cell.to_owned()];
    }
    let mut lines: Vec<String> = Vec::new();
    for phrase in phrases(cell).iter().map(|words| words.join(" ")) {
        match lines.last_mut() {
            Some(line) if columns(line) + columns(&phrase) < width => line.extend([" ", &phrase]),
            _ => lines.push(phrase),
        }
    }
    lines
}

/// Formats indented `label  value` lines with the values aligned.
pub(crate) fn fields(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(label, _)| label.chars().count()).max().unwrap_or(0);
    fields_in(width, pairs)
}

/// Formats [`fields`] with a fixed label width, so that several blocks line up.
pub(crate) fn fields_in(width: usize, pairs: &[(&str, String)]) -> String {
    let next_line = format!("\n  {}  ", pad("", width));
    let line = |(label, value): &(&str, String)| {
        format!("  {}  {}\n", pad(label, width), value.replace('\n', &next_line))
    };
    pairs.iter().map(line).collect()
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

    #[test]
    fn columns_are_aligned_and_lines_have_no_trailing_spaces() {
        let mut table = Table::new(&["NAME", "PATH"]);
        table.row(vec!["agent-b".into(), "relay".into()]);
        table.note("why: udp is blocked".into());
        table.row(vec!["é".into(), String::new()]);
        let expected =
            "NAME     PATH\nagent-b  relay\n         └ why: udp is blocked\né        –\n";
        assert_eq!(table.render_within(None), expected);
    }

    #[test]
    fn a_wide_table_wraps_and_then_becomes_blocks() {
        let mut table = Table::new(&["NAME", "REASON"]);
        table.row(vec!["a-long-agent-name".into(), "nightly reports for sales".into()]);
        let wrapped = "NAME               REASON\na-long-agent-name  nightly reports\n                   for sales\n";
        assert_eq!(table.render_within(Some(35)), wrapped);
        let blocks =
            "  NAME    a-long-agent-name\n  REASON  nightly reports for\n          sales\n";
        assert_eq!(table.render_within(Some(30)), blocks);
    }

    #[test]
    fn optional_columns_are_left_out_before_rows_become_blocks() {
        let mut table = Table::new(&["NAME", "RTT", "RX", "VERSION"]).optional(&["RX", "RTT"]);
        table.row(["a", "1", "2", "3"].map(String::from).into());
        let first_line = |limit| table.render_within(Some(limit)).lines().next().map(String::from);
        assert_eq!(first_line(22).unwrap(), "NAME  RTT  RX  VERSION");
        assert_eq!(first_line(21).unwrap(), "NAME  RTT  VERSION");
        assert_eq!(first_line(17).unwrap(), "NAME  VERSION");
        assert_eq!(table.render_within(Some(12)).lines().count(), 4, "a block has every column");
    }

    #[test]
    fn a_cell_cannot_imitate_a_row_or_reorder_its_neighbours() {
        let mut table = Table::new(&["A", "B"]);
        table.row(vec!["x\ny\u{202e}".into(), "z".into()]);
        assert_eq!(table.render_within(None), "A          B\nx y\\u202e  z\n");
    }

    #[test]
    fn field_values_start_in_one_column() {
        let text = fields(&[("name", "a".into()), ("node ID", "b".into())]);
        assert_eq!(text, "  name     a\n  node ID  b\n");
        assert_eq!(fields_in(7, &[("cost", "c".into())]), "  cost     c\n");
    }
}
