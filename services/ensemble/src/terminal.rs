//! Input and output in a terminal: line editing, colors, times, log lines, and suggestions for
//! misspelled names.

pub(crate) mod closed;
pub(crate) mod line_reader;
pub(crate) mod log_line;
pub(crate) mod palette;
pub(crate) mod suggest;
pub(crate) mod time;
pub(crate) mod wrap;

/// Prints a message on standard error, after the program's name, with [`wrap::print_progress`].
macro_rules! notify {
    ($($arguments:tt)*) => {
        $crate::terminal::wrap::print_progress(&format!("ensemble: {}\n", format!($($arguments)*)))
    };
}
pub(crate) use notify;
