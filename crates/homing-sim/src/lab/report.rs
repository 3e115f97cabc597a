//! Builds self-contained HTML reports with light and dark themes. All input text is escaped.

use std::fmt::Write;

use super::table::{COLUMNS, Row, cells};
use crate::dht::plot::{Chart, inline};

const STYLE: &str = include_str!("report.css");

/// An HTML report under construction.
#[derive(Clone, Debug, Default)]
pub struct Page {
    title: String,
    body: String,
}

impl Page {
    /// Starts a page with a title and description.
    #[must_use]
    pub fn new(title: &str, about: &str) -> Self {
        let mut page = Self { title: title.to_owned(), body: String::new() };
        let _ = writeln!(page.body, "<h1>{}</h1>", escaped(title));
        page.soft(about);
        page
    }

    /// Adds a highlighted summary.
    pub fn lead(&mut self, text: &str) {
        let _ = writeln!(self.body, "<p class=\"lead\">{}</p>", escaped(text));
    }

    /// Adds a section heading.
    pub fn heading(&mut self, text: &str) {
        let _ = writeln!(self.body, "<h2>{}</h2>", escaped(text));
    }

    /// Adds a paragraph.
    pub fn text(&mut self, text: &str) {
        let _ = writeln!(self.body, "<p>{}</p>", escaped(text));
    }

    /// Adds a muted note, unless the text is empty.
    pub fn soft(&mut self, text: &str) {
        if !text.is_empty() {
            let _ = writeln!(self.body, "<p class=\"soft\">{}</p>", escaped(text));
        }
    }

    /// Adds preformatted text.
    pub fn code(&mut self, text: &str) {
        let _ = writeln!(self.body, "<pre>{}</pre>", escaped(text));
    }

    /// Adds a table.
    pub fn table<S: AsRef<str>>(&mut self, head: &[S], rows: &[Vec<String>]) {
        let long = rows.iter().flatten().any(|cell| cell.chars().count() > 60);
        let class = if long { " class=\"wrap\"" } else { "" };
        let _ = write!(self.body, "<div class=\"scroll\"><table{class}><thead><tr>");
        for cell in head {
            let _ = write!(self.body, "<th>{}</th>", escaped(cell.as_ref()));
        }
        self.body.push_str("</tr></thead><tbody>\n");
        for row in rows {
            let cells: String = row.iter().map(|c| format!("<td>{}</td>", escaped(c))).collect();
            let _ = writeln!(self.body, "<tr>{cells}</tr>");
        }
        self.body.push_str("</tbody></table></div>\n");
    }

    /// Adds the table of results.
    pub fn results(&mut self, rows: &[Row]) {
        self.table(&COLUMNS, &rows.iter().map(cells).collect::<Vec<_>>());
    }

    /// Adds a responsive grid of charts.
    pub fn charts(&mut self, charts: &[Chart]) {
        self.body.push_str("<div class=\"charts\">\n");
        for chart in charts {
            let title = escaped(&chart.title);
            let drawn = inline(chart);
            let _ =
                writeln!(self.body, "<figure role=\"img\" aria-label=\"{title}\">{drawn}</figure>");
        }
        self.body.push_str("</div>\n");
    }

    /// Renders the complete document.
    #[must_use]
    pub fn html(&self) -> String {
        format!(
            "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
             <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
             <title>{}</title><style>{STYLE}</style></head>\n<body>\n{}</body></html>\n",
            escaped(&self.title),
            self.body
        )
    }
}

/// Escapes text for use in HTML.
fn escaped(text: &str) -> String {
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    entities.iter().fold(text.to_owned(), |text, (c, entity)| text.replace(*c, entity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_text_is_escaped() {
        let evil = "<script>alert(\"1\")</script>&'";
        let mut page = Page::new(evil, evil);
        page.lead(evil);
        page.text(evil);
        page.code(evil);
        page.table(&[evil], &[vec![evil.to_owned()]]);
        let html = page.html();
        assert!(!html.contains("<script") && !html.contains("alert(\""), "{html}");
        assert_eq!(html.matches("&lt;script&gt;").count(), 8, "{html}");
        assert!(!html.contains("http://") && !html.contains("https://") && !html.contains("src="));
    }
}
