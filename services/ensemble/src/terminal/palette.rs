//! Adapts text to standard output: its colors and its width.

use std::io::IsTerminal as _;

use anstyle_query::windows::enable_ansi_colors;
use chassis::Environment;
use command::{Color, strip};

const SERVICE_COLORS: [Color; 5] =
    [Color::Cyan, Color::Magenta, Color::Green, Color::Yellow, Color::Blue];

pub(crate) fn service_color(position: usize) -> Color {
    SERVICE_COLORS[position % SERVICE_COLORS.len()]
}

/// Whether standard output shows colors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Palette {
    has_colors: bool,
}

impl Palette {
    /// Enables colors if standard output is a terminal and `NO_COLOR` is not set.
    pub(crate) fn of_stdout(environment: &Environment) -> Self {
        let is_disabled = environment.get("NO_COLOR").is_some_and(|value| !value.is_empty());
        // Only Windows needs this.
        let _ = enable_ansi_colors();
        Self { has_colors: std::io::stdout().is_terminal() && !is_disabled }
    }

    /// Breaks a text's lines to fit the terminal, and removes its colors if they are disabled.
    pub(crate) fn apply(self, text: String) -> String {
        self.color(super::wrap::fit(text))
    }

    /// Only removes the colors if they are disabled, for text that must keep its lines.
    pub(crate) fn color(self, text: String) -> String {
        if self.has_colors { text } else { strip(&text) }
    }
}
