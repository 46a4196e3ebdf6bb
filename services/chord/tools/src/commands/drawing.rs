//! Draws the identifier circle as text, to scale, with 0 at the top and ids increasing clockwise.
//!
//! A character is about twice as tall as it is wide, so we use twice as many columns as rows.

use std::f64::consts::TAU;

use command::{Color, paint};

/// The minimum number of columns of a drawing.
pub(super) const MIN_COLUMNS: usize = 60;
/// The maximum number of columns, because a larger circle is no easier to read.
pub(super) const MAX_COLUMNS: usize = 200;
/// The maximum number of nodes of a drawing.
pub(super) const MARKS_LIMIT: usize = 60;
/// The largest circle's radius, in rows.
const MAX_RADIUS: usize = 24;

/// One node.
#[derive(Clone, Debug)]
pub(super) struct Mark {
    /// Where on the circle it is, from 0 to less than 1.
    pub(super) position: f64,
    pub(super) label: String,
    pub(super) color: Color,
    /// Whether the node responds.
    pub(super) solid: bool,
}

/// Draws a circle with these marks, in the order of their positions, and these lines in its middle.
/// Returns `None` if it does not fit.
pub(super) fn draw(marks: &[Mark], columns: usize, middle: &[String]) -> Option<String> {
    if columns < MIN_COLUMNS || marks.len() > MARKS_LIMIT {
        return None;
    }
    let columns = columns.min(MAX_COLUMNS);
    let longest = marks.iter().map(|mark| mark.label.chars().count()).max().unwrap_or(0);
    let largest = (columns - 1).checked_sub(2 * (longest + 2))? / 4;
    let wanted = (4 + marks.len() / 3).max(6);
    let radii = wanted.min(largest)..=largest.min(MAX_RADIUS).max(wanted.min(largest));
    let layout = |radius| Layout::new(marks, radius, columns);
    // The smallest circle in which every label has room.
    let drawn = radii.clone().map(layout).find(|layout| layout.hidden == 0);
    let drawn = drawn.or_else(|| radii.map(layout).min_by_key(|layout| layout.hidden))?;
    let mut canvas = drawn.canvas;
    let top = (canvas.rows.len() / 2).saturating_sub(middle.len() / 2);
    for (line, text) in middle.iter().enumerate() {
        let length = text.chars().count();
        if length + 6 < 4 * drawn.radius {
            canvas.write(top + line, drawn.center - length / 2, text, None);
        }
    }
    Some(canvas.paint())
}

/// A drawing of one size.
struct Layout {
    radius: usize,
    /// The column of the middle.
    center: usize,
    canvas: Canvas,
    /// Labels for which there is no room.
    hidden: usize,
}

impl Layout {
    fn new(marks: &[Mark], radius: usize, columns: usize) -> Self {
        let center = columns / 2;
        let mut canvas = Canvas::new(columns, 2 * radius + 1);
        let steps = 32 * radius;
        for step in 0..steps {
            let (column, row) = cell(step as f64 / steps as f64, radius, center);
            canvas.rows[row][column] = ('·', Some(Color::BrightBlack));
        }
        // Where the circle begins and ends in each row.
        let edges: Vec<(usize, usize)> = canvas.rows.iter().map(|row| edges(row)).collect();
        // The marks of each row, from left to right, to the left of the middle and to the right.
        let mut sides: Vec<[Vec<(usize, &Mark)>; 2]> = vec![Default::default(); canvas.rows.len()];
        for mark in marks {
            let (column, row) = cell(mark.position, radius, center);
            let character = match (canvas.rows[row][column].0, mark.solid) {
                ('·', true) => '●',
                ('·', false) => '○',
                // Another mark is there already.
                _ => '◉',
            };
            canvas.rows[row][column] = (character, Some(mark.color));
            sides[row][usize::from(column >= center)].push((column, mark));
        }
        let mut hidden = 0;
        for (row, [left, right]) in sides.iter_mut().enumerate() {
            let (first, last) = edges[row];
            for side in [&mut *left, &mut *right] {
                side.sort_by_key(|(column, _)| *column);
            }
            hidden += canvas.label(row, first, left, false);
            hidden += canvas.label(row, last, right, true);
        }
        Self { radius, center, canvas, hidden }
    }
}

/// Column and row of a position on the circle.
fn cell(position: f64, radius: usize, center: usize) -> (usize, usize) {
    let (sine, cosine) = (TAU * position).sin_cos();
    let column = center as f64 + (2.0 * radius as f64 * sine).round();
    let row = radius as f64 - (radius as f64 * cosine).round();
    (column as usize, row as usize)
}

/// The first and the last column that is not empty.
fn edges(row: &[(char, Option<Color>)]) -> (usize, usize) {
    let drawn = |cell: &(char, Option<Color>)| cell.0 != ' ';
    let first = row.iter().position(drawn).unwrap_or(0);
    (first, row.iter().rposition(drawn).unwrap_or(0))
}

/// Rows of characters, with their colors.
struct Canvas {
    rows: Vec<Vec<(char, Option<Color>)>>,
}

impl Canvas {
    fn new(columns: usize, rows: usize) -> Self {
        Self { rows: vec![vec![(' ', None); columns]; rows] }
    }

    fn write(&mut self, row: usize, column: usize, text: &str, color: Option<Color>) {
        for (cell, character) in self.rows[row][column..].iter_mut().zip(text.chars()) {
            *cell = (character, color);
        }
    }

    /// Writes the labels of marks beside the circle. Returns how many did not fit.
    fn label(
        &mut self,
        row: usize,
        edge: usize,
        marks: &[(usize, &Mark)],
        to_the_right: bool,
    ) -> usize {
        // One space between the circle and the labels.
        let room = if to_the_right { self.rows[row].len() - edge - 2 } else { edge - 1 };
        let mut shown = marks.len();
        let text = |shown: usize| {
            let mut words: Vec<_> =
                marks[..shown].iter().map(|(_, mark)| mark.label.clone()).collect();
            if shown < marks.len() {
                words.push(format!("+{}", marks.len() - shown));
            }
            words.join(" ")
        };
        let length = |shown| text(shown).chars().count();
        while shown > 0 && length(shown) > room {
            shown -= 1;
        }
        let mut column =
            if to_the_right { edge + 2 } else { edge.saturating_sub(1 + length(shown)) };
        for (_, mark) in &marks[..shown] {
            self.write(row, column, &mark.label, Some(mark.color));
            column += mark.label.chars().count() + 1;
        }
        if shown < marks.len() {
            self.write(row, column, &format!("+{}", marks.len() - shown), None);
        }
        marks.len() - shown
    }

    /// The text, without the empty columns on the left and the spaces at the end of each row.
    fn paint(&self) -> String {
        let drawn = |cell: &(char, Option<Color>)| cell.0 != ' ';
        let left = self.rows.iter().filter_map(|row| row.iter().position(drawn)).min();
        let left = left.unwrap_or(0);
        let mut text = String::new();
        for row in &self.rows {
            let end = row.iter().rposition(drawn).map_or(left, |last| last + 1);
            for run in row[left..end].chunk_by(|one, next| one.1 == next.1) {
                let part: String = run.iter().map(|cell| cell.0).collect();
                match run[0].1 {
                    Some(color) => text += &paint(color, part),
                    None => text += &part,
                }
            }
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use command::strip;

    use super::*;

    fn marks(ids: &[u64], id_count: u64) -> Vec<Mark> {
        let mark = |id: &u64| Mark {
            position: *id as f64 / id_count as f64,
            label: id.to_string(),
            color: Color::Green,
            solid: true,
        };
        ids.iter().map(mark).collect()
    }

    fn drawn(marks: &[Mark], columns: usize) -> String {
        strip(&draw(marks, columns, &[]).expect("it fits"))
    }

    #[test]
    fn ring_of_six_is_drawn_to_scale() {
        let marks = marks(&[2, 16, 24, 25, 26, 31], 32);
        let middle = ["ensemble".to_owned(), "m = 5".to_owned()];
        let text = strip(&draw(&marks, 80, &middle).expect("it fits"));
        let expected = [
            "       31 ···●······● 2",
            "       ····         ····",
            "     ···               ···",
            "    ··                   ··",
            "26 ·●                     ··",
            "25 ●       ensemble        ·",
            "24 ●         m = 5         ·",
            "   ·                       ·",
            "   ··                     ··",
            "    ··                   ··",
            "     ···               ···",
            "       ····         ····",
            "          ·····●····· 16",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn every_node_has_its_mark_and_its_label_at_any_width() {
        for count in 1..=60_u64 {
            for columns in [60, 80, 133, 200, 1000] {
                let ids: Vec<u64> = (0..count).map(|index| index * 1000 / count).collect();
                let text = drawn(&marks(&ids, 1000), columns);
                let widest = text.lines().map(|line| line.chars().count()).max().unwrap_or(0);
                assert!(widest <= columns, "{widest} of {columns} columns:\n{text}");
                let words: Vec<&str> = text.split([' ', '·', '●', '◉', '\n']).collect();
                let labeled = ids.iter().filter(|id| words.contains(&&*id.to_string())).count();
                assert_eq!(labeled, ids.len(), "{columns} columns:\n{text}");
            }
        }
    }

    #[test]
    fn nodes_at_one_position_share_a_mark_and_have_their_labels() {
        let text = drawn(&marks(&[500, 501, 502], 1000), 60);
        assert!(text.contains('◉'), "{text}");
        assert!(
            text.lines().last().is_some_and(|row| row.ends_with("◉····· 500 501 502")),
            "{text}"
        );
        // Labels that do not fit are shown as a count.
        let close: Vec<u64> = (0..60).map(|index| 999_000 + index).collect();
        let text = drawn(&marks(&close, 1_000_000), 60);
        assert!(text.contains('+'), "{text}");
        assert!(text.lines().all(|row| row.chars().count() <= 60), "{text}");
    }

    #[test]
    fn a_drawing_that_does_not_fit_is_left_out() {
        assert!(draw(&marks(&[1], 8), 59, &[]).is_none());
        let many: Vec<u64> = (0..61).collect();
        assert!(draw(&marks(&many, 64), 80, &[]).is_none());
        assert!(draw(&[], 60, &[]).is_some());
    }
}
