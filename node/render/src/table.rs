//! Aligned tables with styled cells.

use tasuki_core::internal::bidi;

/// The meaning of a piece of text, shown as a colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    #[default]
    Plain,
    /// Healthy.
    Good,
    /// In transition, or needs attention.
    Warn,
    /// Failed.
    Bad,
    /// Less important.
    Dim,
    /// A heading.
    Bold,
}

impl Style {
    /// Wraps the text in this style's escape codes, if `color` is set.
    #[must_use]
    pub fn paint(self, text: &str, color: bool) -> String {
        let code = match self {
            _ if !color => return text.to_owned(),
            Self::Plain => return text.to_owned(),
            Self::Good => "32",
            Self::Warn => "33",
            Self::Bad => "1;31",
            Self::Dim => "2",
            Self::Bold => "1",
        };
        format!("\u{1b}[{code}m{text}\u{1b}[0m")
    }
}

/// One cell of a table.
#[derive(Clone, Debug, Default)]
pub struct Cell {
    text: String,
    style: Style,
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        Self::new(text, Style::Plain)
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Cell {
    #[must_use]
    pub fn new(text: impl ToString, style: Style) -> Self {
        // Escaped here, so that the column is wide enough for the escapes.
        Self { text: bidi::escaped(&text.to_string()).into_owned(), style }
    }
}

/// Renders aligned columns under a heading. Empty columns are left out.
#[must_use]
pub fn table(heading: &[&str], rows: &[Vec<Cell>], color: bool) -> String {
    let width_of = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.text.chars().count()).max().unwrap_or(0)
    };
    let columns: Vec<(usize, usize)> = (0..heading.len())
        .filter(|column| width_of(*column) > 0)
        .map(|column| (column, width_of(column).max(heading[column].chars().count())))
        .collect();
    let mut text = String::new();
    let mut line = |cell_of: &dyn Fn(usize) -> Cell| {
        let mut out = String::new();
        let mut pending = 0;
        for (column, width) in &columns {
            let cell = cell_of(*column);
            let length = cell.text.chars().count();
            if length > 0 {
                // Padding goes before the next word only, so that no line ends with spaces.
                out.push_str(&" ".repeat(pending));
                out.push_str(&cell.style.paint(&cell.text, color));
                pending = 0;
            }
            pending += width - length + 2;
        }
        text.push_str(&out);
        text.push('\n');
    };
    line(&|column| Cell::new(heading[column], Style::Bold));
    for row in rows {
        line(&|column| row.get(column).cloned().unwrap_or_default());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_and_empty_ones_vanish() {
        let rows = [
            vec!["kiki".into(), "".into(), Cell::new("up", Style::Good)],
            vec!["lala-long".into(), "".into(), "down".into()],
        ];
        assert_eq!(
            table(&["SERVER", "NOTE", "STATE"], &rows, false),
            "SERVER     STATE\nkiki       up\nlala-long  down\n"
        );
        assert!(table(&["SERVER", "NOTE", "STATE"], &rows, true).contains("\u{1b}[32mup\u{1b}[0m"));
    }
}
