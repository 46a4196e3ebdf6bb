//! Tables and colours for terminals. Text always contains colours; a frontend that cannot show them
//! removes them with [`strip`].

use std::fmt::{self, Display};

pub use anstyle::AnsiColor as Colour;

/// The text in a colour.
pub fn paint(colour: Colour, text: impl Display) -> String {
    let style = colour.on_default();
    format!("{style}{text}{style:#}")
}

/// The text without its colours.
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
}

/// A text in a table.
#[derive(Debug)]
pub struct Cell {
    text: String,
    colour: Option<Colour>,
}

impl Cell {
    /// A cell in a colour.
    pub fn painted(text: impl Display, colour: Colour) -> Self {
        Self { text: text.to_string(), colour: Some(colour) }
    }
}

impl<T: Display> From<T> for Cell {
    fn from(text: T) -> Self {
        Self { text: text.to_string(), colour: None }
    }
}

impl Table {
    /// A table with these column names and no rows.
    pub fn new<const N: usize>(heading: [&str; N]) -> Self {
        Self { rows: vec![heading.map(|text| Cell::painted(text, Colour::BrightBlack)).into()] }
    }

    /// Adds a row.
    pub fn row<const N: usize>(&mut self, cells: [Cell; N]) {
        self.rows.push(cells.into());
    }
}

impl Display for Table {
    /// Without a line break after the last row.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.text.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        for (number, row) in self.rows.iter().enumerate() {
            if number > 0 {
                writeln!(f)?;
            }
            for (column, cell) in row.iter().enumerate() {
                match cell.colour {
                    Some(colour) => f.write_str(&paint(colour, &cell.text))?,
                    None => f.write_str(&cell.text)?,
                }
                if row[column + 1..].iter().any(|cell| !cell.text.is_empty()) {
                    let gap = widths[column] - cell.text.chars().count() + 2;
                    write!(f, "{:gap$}", "")?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(["NAME", "X", "Y"]);
        table.row(["a".into(), 1.into(), "".into()]);
        table.row(["longer".into(), Cell::painted("red", Colour::Red), "z".into()]);
        let text = table.to_string();
        assert!(text.contains("\x1b[31mred\x1b[0m  z"), "{text}");
        assert_eq!(strip(&text), "NAME    X    Y\na       1\nlonger  red  z");
    }
}
