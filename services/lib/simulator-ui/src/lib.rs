//! The `simulate` command and its web page, where you can step through an algorithm.
//!
//! This crate doesn't depend on any system. It takes a list of simulations, each with an optional
//! drawing. The console and `ensemble simulate` pass the catalog's list. In your own project, one
//! line is enough:
//!
//! ```text
//! fn main() -> ExitCode { simulator_ui::main(&SIMULATION) }
//! ```
//!
//! | file | content |
//! |---|---|
//! | `entry` | a simulation with its drawing |
//! | `chapter` | a topic's chapter as a web page |
//! | `command` | the arguments; prints a run, runs random tests, or serves the page |
//! | `program` | the `main` of a project with one simulation |
//! | `recording` | the page as one file, for a recorded run of real processes |
//! | `web` | the HTTP interface, with its limits |
//! | `../page` | the page: `main.js` starts it, and `plain.js` is the default drawing |

mod chapter;
mod command;
mod entry;
mod program;
mod recording;
mod web;

pub use page::files;

pub use self::chapter::Chapter;
pub use self::command::{Arguments, Print, SCRIPT_HELP, run};
pub use self::entry::Entry;
pub use self::program::{main, main_with_drawing};
pub use self::recording::recording_page;
pub use self::web::{api, link, link_to_violation, page_files, routes};
