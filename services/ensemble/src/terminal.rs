//! Formats output for a terminal: colours, times, log lines and suggestions for misspelled names.

pub(crate) mod log_line;
pub(crate) mod palette;
pub(crate) mod suggest;
pub(crate) mod time;
