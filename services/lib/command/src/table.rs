//! Tables and colors for terminals. Text always contains color codes, and a frontend that cannot
//! show them removes them with [`strip`].

use std::fmt::{self, Display};

pub use anstyle::AnsiColor as Color;
use unicode_width::UnicodeWidthStr as _;

/// The text in a color.
pub fn paint(color: Color, text: impl Display) -> String {
    let style = color.on_default();
    format!("{style}{text}{style:#}")
}

/// The text without its colors.
pub fn strip(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain.push_str(part.split_once('m').map_or("", |(_, rest)| rest));
    }
    plain
}

/// Rows under a heading. Each column is as wide as its widest cell.
#[derive(Debug)]
pub struct Table {
    rows: Vec<Vec<Cell>>,
    /// The columns that a narrow terminal can do without, the least important one first.
    optional: Vec<usize>,
}

/// A text in a table.
#[derive(Debug)]
pub struct Cell {
    text: String,
    color: Option<Color>,
}

impl Cell {
    /// A cell in a color.
    pub fn painted(text: impl Display, color: Color) -> Self {
        Self { text: text.to_string(), color: Some(color) }
    }
}

impl<T: Display> From<T> for Cell {
    fn from(text: T) -> Self {
        Self { text: text.to_string(), color: None }
    }
}

impl Table {
    /// A table with these column names and no rows.
    pub fn new<const N: usize>(heading: [&str; N]) -> Self {
        let heading = heading.map(|text| Cell::painted(text, Color::BrightBlack));
        Self { rows: vec![heading.into()], optional: Vec::new() }
    }

    /// Names the columns to leave out, in this order, while the table is wider than the terminal.
    /// Output to a pipe always has all columns.
    #[must_use]
    pub fn optional<const N: usize>(self, names: [&str; N]) -> Self {
        let position = |name| self.rows[0].iter().position(|cell| cell.text == name);
        let optional = names.map(|name| position(name).expect("the table has this column"));
        Self { optional: optional.into(), ..self }
    }

    /// Adds a row. A line break in a cell becomes a space.
    pub fn row<const N: usize>(&mut self, cells: [Cell; N]) {
        let mut cells = Vec::from(cells);
        for cell in cells.iter_mut().filter(|cell| cell.text.contains('\n')) {
            cell.text = cell.text.replace('\n', " ");
        }
        self.rows.push(cells);
    }

    fn fit(&self, width: usize) -> String {
        let fits = |text: &String| strip(text).lines().all(|line| line.chars().count() <= width);
        let mut layouts =
            (0..self.optional.len()).map(|count| self.without(&self.optional[..count]));
        layouts.find(fits).unwrap_or_else(|| self.without(&self.optional))
    }

    fn without(&self, columns: &[usize]) -> String {
        let rows = self.rows.iter().map(|row| {
            // A short row ends with the reason why its other cells are missing.
            let reason = (row.len() < self.rows[0].len()).then(|| row.len().saturating_sub(1));
            let is_shown = |index: &usize| !columns.contains(index) || reason == Some(*index);
            (0..row.len()).filter(is_shown).map(|index| &row[index]).collect()
        });
        let rows: Vec<Vec<&Cell>> = rows.collect();
        let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or_default()];
        for (column, cell) in rows.iter().flat_map(|row| row.iter().enumerate()) {
            widths[column] = widths[column].max(cell.width());
        }
        let mut text = String::new();
        for row in rows {
            for (cell, width) in row.iter().zip(&widths) {
                match cell.color.filter(|_| !cell.text.is_empty()) {
                    Some(color) => text += &paint(color, &cell.text),
                    None => text += &cell.text,
                }
                text.extend(std::iter::repeat_n(' ', width + 2 - cell.width()));
            }
            text.truncate(text.trim_end_matches(' ').len());
            text.push('\n');
        }
        text.pop();
        text
    }
}

impl Cell {
    fn width(&self) -> usize {
        if self.text.is_ascii() { self.text.len() } else { self.text.width() }
    }
}

impl Display for Table {
    /// Without a line break after the last row.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = chassis::platform::terminal_width(std::io::stdout());
        f.write_str(&width.map_or_else(|| self.without(&[]), |width| self.fit(width)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(["NAME", "X", "Y"]);
        table.row(["a".into(), 1.into(), "".into()]);
        table.row(["longer".into(), Cell::painted("red", Color::Red), "z".into()]);
        let text = table.to_string();
        assert!(text.contains("\x1b[31mred\x1b[0m  z"), "{text}");
        assert_eq!(strip(&text), "NAME    X    Y\na       1\nlonger  red  z");
    }

    #[test]
    fn narrow_terminal_loses_optional_columns_but_no_reason() {
        let mut table = Table::new(["A", "B", "C", "D"]).optional(["C", "B"]);
        table.row([1.into(), 2.into(), 3.into(), 4.into()]);
        assert_eq!(strip(&table.fit(9)), "A  B  D\n1  2  4");
        table.row([5.into(), "down".into()]);
        assert_eq!(strip(&table.fit(1)), "A  D\n1  4\n5  down");
    }

    #[test]
    fn columns_are_aligned_by_the_width_of_their_characters() {
        let mut table = Table::new(["KEY", "X"]);
        table.row(["東京".into(), 1.into()]);
        table.row(["e\u{301}".into(), 2.into()]);
        assert_eq!(strip(&table.to_string()), "KEY   X\n東京  1\ne\u{301}     2");
    }
}
